//! Pools: targets, and how load is distributed over them.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::Algorithm;
use evenkeel_http1::GrpcStatus;
use evenkeel_tls::{Certificate, TlsClient, TlsConnector, TokenKey};
use evenkeel_types::{PoolName, ProxyVersion, TargetAddr, TargetName, Weight};

use crate::checked::{
    CertificateFiles, CustomAlgorithm, Discovery, HealthCheck, HealthTls, NamedExtension,
    SecretSource, TlsVersion,
};

/// The number of consecutive failures after which a target is reported as failing, if no ejection
/// threshold is set.
pub const DEFAULT_FAILURE_THRESHOLD: u16 = 3;

/// `[pool.NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// The table's name.
    pub name: PoolName,
    /// The contributed object that it comes from; `None`: the file.
    pub origin: Option<crate::Origin>,
    /// How a target is chosen.
    pub algorithm: Algorithm,
    /// Takes precedence if it can pick a target; `algorithm` is then round robin.
    pub custom_algorithm: Option<NamedExtension<dyn CustomAlgorithm>>,
    /// In the order of the configuration. Addresses are unique. May be empty, to be filled by the
    /// API.
    pub targets: Vec<Target>,
    /// Where further targets are listed.
    pub discover: Option<Arc<Discovery>>,
    /// Used if no other target is available.
    pub emergency: Option<TargetAddr>,
    /// The local address to connect from.
    pub source: Option<SourceAddr>,
    /// Begin each connection with a PROXY header of this version.
    pub send_proxy_protocol: Option<ProxyVersion>,
    /// How long one dial may take.
    pub connect_timeout: Duration,
    /// HTTP only: an idle connection to a target is closed after this.
    pub keep_alive_timeout: Duration,
    /// HTTP only: how many idle connections to keep per target and worker.
    pub max_idle: u16,
    /// HTTP only: the maximum size of a response head.
    pub max_head_bytes: u32,
    /// HTTP only: the maximum number of response headers.
    pub max_headers: u16,
    /// HTTP only: tolerate malformed responses that old servers send.
    pub lenient: bool,
    /// HTTP only: the protocol for the targets.
    pub protocol: PoolProtocol,
    /// How long a target that comes back gets less than its share.
    pub slow_start: Duration,
    /// TLS to the targets; `None`: off. Shared, since it contains everything read from its files.
    pub tls: Option<Arc<PoolTls>>,
    /// Client affinity; `None`: off.
    pub affinity: Option<Affinity>,
    /// Probes; `None`: off.
    pub health: Option<HealthCheck>,
    /// Ejection because of real traffic; `None`: off.
    pub passive: Option<PassiveHealth>,
    /// Circuit breakers; `None`: off.
    pub breaker: Option<Breaker>,
    /// Retries.
    pub retry: Retry,
    /// Limits on concurrency.
    pub limits: PoolLimits,
    /// If every target is down only because its probes fail, use them all rather than none (F17).
    pub fail_open: bool,
    /// Also use them if less than this share of the targets is left; 0 without `fail_open`.
    pub fail_open_below_percent: u8,
}

/// Which address connections to targets come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceAddr {
    /// This one.
    Address(IpAddr),
    /// The client's own.
    Client,
}

impl fmt::Display for SourceAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(ip) => ip.fmt(f),
            Self::Client => f.write_str("client"),
        }
    }
}

impl Pool {
    /// The algorithm as the configuration writes it.
    pub fn algorithm_name(&self) -> &str {
        self.custom_algorithm.as_ref().map_or(self.algorithm.as_str(), NamedExtension::word)
    }

    /// The client certificates of the pool and its checks, each with its file.
    pub fn own_certificates(&self) -> impl Iterator<Item = (&str, &Certificate)> {
        let of_checks = self.health.iter().flat_map(HealthCheck::own_tls);
        let of_pool = self.tls.iter().filter_map(|tls| tls.own_certificate());
        of_pool.chain(of_checks.filter_map(HealthTls::own_certificate))
    }

    /// Whether the algorithm may read the smoothed latency of targets.
    pub fn chooses_by_latency(&self) -> bool {
        self.algorithm == Algorithm::PeakEwma || self.custom_algorithm.is_some()
    }

    /// The number of consecutive failures after which a target is ejected, or at least reported as
    /// failing, so that an outage does not go unnoticed.
    pub fn failures_in_a_row(&self) -> u16 {
        let ejecting = self
            .passive
            .as_ref()
            .map(|passive| passive.connect_errors)
            .filter(|errors| *errors > 0);
        ejecting.unwrap_or(DEFAULT_FAILURE_THRESHOLD)
    }

    /// Whether a target connection exposes its client's address, so that it cannot serve another
    /// client.
    pub fn exposes_client_addr(&self) -> bool {
        self.source == Some(SourceAddr::Client) || self.send_proxy_protocol.is_some()
    }

    /// Whether leases are limited over all targets.
    pub fn has_limit(&self) -> bool {
        self.limits.adaptive || self.limits.connections.is_some()
    }

    /// Whether any setting depends on the response latency of targets.
    pub fn uses_latency(&self) -> bool {
        self.passive.as_ref().is_some_and(|passive| passive.slow_factor > 0)
            || self.breaker.as_ref().is_some_and(Breaker::uses_latency)
            || self.limits.adaptive
    }
}

/// The protocol for the targets of an HTTP listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PoolProtocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, with TLS or without.
    Http2,
    /// The target chooses, by ALPN.
    Auto,
}

impl PoolProtocol {
    /// As configurations write it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http1 => "http1",
            Self::Http2 => "http2",
            Self::Auto => "auto",
        }
    }

    /// The ALPN names to offer.
    pub(crate) const fn offered(self) -> &'static [&'static str] {
        match self {
            Self::Http1 => &[],
            Self::Http2 => &["h2"],
            Self::Auto => &["h2", "http/1.1"],
        }
    }
}

/// `[pool.NAME.tls]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolTls {
    /// Whether to verify the targets' certificates.
    pub verify: bool,
    /// Files with the trusted authorities; empty: those that the system trusts.
    pub ca: Vec<String>,
    /// The name that every target's certificate must have; `None`: the target's own.
    pub server_name: Option<String>,
    /// The files of our client certificate.
    pub certificate: Option<CertificateFiles>,
    /// The oldest TLS version allowed.
    pub min_version: TlsVersion,
    /// ALPN names, best first; empty: those of the pool's `protocol`.
    pub alpn: Vec<String>,
    /// The TLS client made from these settings.
    pub client: TlsClient,
}

impl PoolTls {
    /// The client certificate for targets that request one, with its file.
    pub fn own_certificate(&self) -> Option<(&str, &Certificate)> {
        let files = self.certificate.as_ref()?;
        let own = self.client.settings().certificate.as_ref()?;
        Some((files.cert.as_str(), own))
    }

    /// The TLS parameters for the target at this address.
    pub fn tls_connector(&self, address: &TargetAddr) -> TlsConnector {
        self.client.connector(self.server_name.as_deref().unwrap_or(&default_server_name(address)))
    }
}

/// The name that a target's certificate must have by default.
pub(crate) fn default_server_name(address: &TargetAddr) -> String {
    match address {
        TargetAddr::Ip(address) => address.ip().to_string(),
        TargetAddr::Name { host, .. } => host.to_string(),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => "localhost".to_owned(),
    }
}

/// One member of `targets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its address.
    pub address: TargetAddr,
    /// Shown beside its address.
    pub name: Option<TargetName>,
    /// Its share of the traffic.
    pub weight: Weight,
    /// Lower is preferred: a target is used only if all with lower numbers are unavailable.
    /// Default 0.
    pub priority: u16,
    /// The most concurrent leases over all workers; `None`: unlimited.
    pub max_connections: Option<u32>,
}

impl Target {
    /// A target with default settings.
    pub fn new(address: TargetAddr) -> Self {
        Self { address, name: None, weight: Weight::ONE, priority: 0, max_connections: None }
    }
}

/// `[pool.NAME.affinity]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Affinity {
    /// What identifies a client.
    pub by: AffinitySource,
    /// The most entries; when full, the least recently used one is dropped.
    pub table_size: u32,
    /// An entry unused for this long is forgotten.
    pub ttl: Duration,
    /// Return clients to their first target once it is available again.
    pub fail_back: bool,
}

/// What identifies a client for affinity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AffinitySource {
    /// Its address.
    ClientIp,
    /// The value of this header, whose name is in lower case.
    Header(String),
    /// A cookie of ours.
    Cookie(AffinityCookie),
}

/// The cookie that binds clients to targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffinityCookie {
    /// Its name.
    pub name: String,
    /// The first key signs, and all are accepted; empty: this process generates one.
    pub keys: Vec<TokenKey>,
    /// Where their secrets are stored.
    pub from: Option<SecretSource>,
}

/// `[pool.NAME.passive]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PassiveHealth {
    /// The number of consecutive connect errors (connection refused, timed out, closed early) after
    /// which a target is ejected; 0: never.
    pub connect_errors: u16,
    /// The share of 5xx responses within `window` at which to eject a target, in percent; 0: never.
    pub http_5xx_percent: u8,
    /// How many times as slow as the pool's median a target must be to be ejected; 0: never.
    pub slow_factor: u8,
    /// gRPC calls that end with one of these statuses count as 5xx responses.
    pub grpc_status: Vec<GrpcStatus>,
    /// The fewest requests within `window` for which the share counts.
    pub min_requests: u32,
    /// The period for which the share is computed.
    pub window: Duration,
    /// The length of the first ejection; it doubles each time.
    pub eject_for: Duration,
    /// The longest ejection.
    pub max_eject_for: Duration,
    /// The largest share of a pool's targets that may be ejected at the same time (never the last
    /// one), in percent.
    pub max_ejected_percent: u8,
}

/// `[pool.NAME.breaker]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Breaker {
    /// The share of failed requests within `window` that opens it, in percent; 0: never.
    pub error_percent: u8,
    /// How many consecutive failures open it; 0: never.
    pub failures_in_a_row: u16,
    /// Responses that take longer are slow; zero: none is.
    pub slow_after: Duration,
    /// The share of slow responses within `window` that opens it, in percent.
    pub slow_percent: u8,
    /// The fewest requests within `window` for which a share counts.
    pub min_requests: u32,
    /// The period for which shares are computed.
    pub window: Duration,
    /// How long it is open at first; doubles each time.
    pub open_for: Duration,
    /// The longest such time.
    pub max_open_for: Duration,
    /// How many requests then test the target.
    pub trials: u16,
}

impl Breaker {
    /// Whether slow responses can open it.
    pub fn uses_latency(&self) -> bool {
        !self.slow_after.is_zero()
    }

    /// Whether a response that took this long is slow.
    pub fn is_slow(&self, latency_us: u64) -> bool {
        self.uses_latency() && u128::from(latency_us) > self.slow_after.as_micros()
    }
}

/// `[pool.NAME.retry]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retry {
    /// How many attempts may follow the first one.
    pub attempts: u8,
    /// After a failed dial, try another target.
    pub on_connect: bool,
    /// If a reused connection turns out to be closed, try again.
    pub on_stale: bool,
    /// If the target closes before responding, retry an idempotent request on another target.
    pub on_failure: bool,
    /// The same if it does not respond within the response timeout.
    pub on_timeout: bool,
    /// If the response has one of these statuses, retry an idempotent request on another target.
    pub on_status: Vec<u16>,
    /// Repeat other requests, too.
    pub non_idempotent: bool,
    /// HTTP only: how many bytes of a body are kept for a retry.
    pub body_bytes: u32,
    /// The longest pause before the first retry after a status.
    pub backoff: Duration,
    /// HTTP only: also send the request to a second target if the first takes unusually long.
    pub hedge: bool,
    /// How much retries after `failure` or a status may add to the pool's requests, in percent.
    pub budget_percent: u8,
}

/// `[pool.NAME.limits]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolLimits {
    /// The most concurrent leases over all targets; `None`: unlimited.
    pub connections: Option<u32>,
    /// Lower the limit if responses take longer than usual.
    pub adaptive: bool,
    /// The most requests or connections that may wait for a lease.
    pub pending: u32,
    /// How long each of them may wait.
    pub queue_timeout: Duration,
}
