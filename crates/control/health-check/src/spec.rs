//! Which checks to run against one target, and at which addresses.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use evenkeel_config::{Check, HealthCheck, HttpCheck, PoolProtocol, ProbeSpec, Route};
use evenkeel_http1::HeadLimits;
use evenkeel_route::HostPattern;
use evenkeel_state::{ErrorDetail, Pool, Target, TargetLive, TargetStatus};
use evenkeel_tls::TlsConnector;
use evenkeel_types::{AgentId, Destination, DialAddr, PoolName, Reason, TargetId};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::checks::starttls::StartTls;
use crate::error::ProbeError;
use crate::server_identity::ServerIdentity;
use crate::transcript::Transcript;
use crate::unanswered::UnansweredConnections;

/// Everything that a probe needs to know.
#[derive(Debug, Clone)]
pub(crate) struct TargetProbeSpec {
    pub(crate) pool: PoolName,
    pub(crate) target: TargetId,
    /// The protocol of the pool's traffic.
    pub(crate) protocol: PoolProtocol,
    /// Whether the pool's traffic uses TLS.
    pub(crate) pool_uses_tls: bool,
    /// Whether only UDP listeners use the pool.
    pub(crate) is_for_udp: bool,
    /// Where errors are recorded.
    pub(crate) live: Arc<TargetLive>,
    /// The same for the other targets that get the result of this probe.
    pub(crate) followers: Vec<Arc<TargetLive>>,
    pub(crate) health: HealthCheck,
    /// The parsing rules for HTTP responses.
    pub(crate) form: ResponseRules,
    /// Where to describe an HTTP response that fails the probe, if that is wanted.
    pub(crate) transcript: Option<Transcript>,
    pub(crate) report_flags: Arc<ReportFlags>,
    /// The running agent check, which may outlast the probe that has begun it.
    pub(crate) agent_task: Arc<tokio::sync::Mutex<JoinSet<()>>>,
    /// The destination of each check in `health`.
    pub(crate) destinations: Vec<CheckDestination>,
}

/// The size limits and leniency that the proxy applies to responses from this pool's targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResponseRules {
    pub(crate) limits: HeadLimits,
    pub(crate) lenient: bool,
}

/// What the probes of one target have seen.
#[derive(Debug, Default)]
pub(crate) struct ReportFlags {
    /// A check of the running probe has got the `drain_status`.
    pub(crate) has_drain_status: AtomicBool,
    /// The last agent check has failed, and that is logged.
    pub(crate) has_agent_failed: AtomicBool,
    /// A check of the running probe has connected.
    pub(crate) has_connected: AtomicBool,
    /// The target of a UDP pool has accepted a TCP connection, so it must go on doing so.
    pub(crate) has_accepted_tcp: AtomicBool,
    /// The target's machine has refused a TCP connection, so silence means that the machine is off.
    pub(crate) has_refused_tcp: AtomicBool,
    pub(crate) server: ServerIdentity,
}

/// The server that a probe loads: the first address of its first check.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ProbeAddr {
    Socket(Option<SocketAddr>),
    Unix(Arc<Path>),
    Agent(AgentId),
}

/// What identical probes have in common, to find them quickly: the address and the requested host.
pub(crate) type ProbeKey = (ProbeAddr, Option<Arc<str>>);

/// Where and how to connect for one check.
#[derive(Debug, Clone)]
pub(crate) struct CheckDestination {
    /// The destination used for real traffic, with the probe's port and timeout.
    pub(crate) destination: Destination,
    /// The TLS parameters, if the probe begins with a handshake.
    pub(crate) tls: Option<Arc<TlsConnector>>,
    /// The TLS parameters, if the check negotiates TLS within its protocol.
    pub(crate) starttls: Option<Arc<StartTls>>,
    /// The Host header of an HTTP probe, or the authority of a gRPC one. Empty for other checks.
    pub(crate) host: Arc<str>,
    /// The route whose scripts a FastCGI probe runs.
    pub(crate) script_route: Option<Arc<Route>>,
    /// For a `mysql` check that dials its server directly, and begins in plain text.
    pub(crate) unanswered: Option<Arc<UnansweredConnections>>,
    timeout_error: Arc<Mutex<Option<ProbeError>>>,
}

/// All that a check sends and verifies beyond its configuration and its address.
#[derive(PartialEq)]
struct CheckSettings<'c> {
    connection: u64,
    /// Covers the server name, the authorities, our certificate and ALPN.
    tls: Option<u64>,
    starttls: Option<u64>,
    host: &'c str,
    script_route: Option<&'c Arc<Route>>,
}

impl CheckDestination {
    fn settings(&self) -> CheckSettings<'_> {
        // This pattern has no `..`, so that a new field does not compile until it is compared.
        let Self {
            destination,
            tls,
            starttls,
            host,
            script_route,
            unanswered: _,
            timeout_error: _,
        } = self;

        CheckSettings {
            connection: destination.settings_hash(),
            tls: tls.as_deref().map(TlsConnector::config_id),
            starttls: starttls.as_deref().map(StartTls::config_id),
            host,
            script_route: script_route.as_ref(),
        }
    }

    /// Sets what to report if the probe times out in its current step, and returns the previous
    /// value.
    pub(crate) fn fail_on_timeout(&self, error: Option<ProbeError>) -> Option<ProbeError> {
        let mut current = self.timeout_error.lock();
        std::mem::replace(&mut current, error)
    }
}

impl TargetProbeSpec {
    /// How to probe this target; `None` if it is not to be probed.
    pub(crate) fn of(pool: &Pool, target: &Target) -> Option<Self> {
        let health = pool.config.health.as_ref()?;
        // Probes continue during maintenance, so that health is known when it ends.
        let is_past = matches!(target.status(), TargetStatus::Disabled | TargetStatus::Leaving)
            && !target.is_in_maintenance();
        if target.emergency || is_past || (pool.is_asleep() && !target.is_staged()) {
            return None;
        }
        Self::with_checks(pool, target, health)
    }

    /// How to run these checks against a target; `None` if its name has no address.
    pub(crate) fn with_checks(pool: &Pool, target: &Target, health: &HealthCheck) -> Option<Self> {
        if target.resolved().is_empty()
            && matches!(target.destination.addr(), DialAddr::Addresses(_))
        {
            return None;
        }

        let call = |probe: &ProbeSpec| CheckDestination {
            destination: target.destination.for_probe(
                target.health_port.or(probe.port.map(NonZeroU16::get)),
                health.connect_timeout(),
            ),
            tls: tls_connector(target, probe, pool.config.protocol),
            host: host(pool, target, probe),
            script_route: script_route(pool, &probe.check).cloned(),
            starttls: probe
                .own_tls
                .as_ref()
                .filter(|_| negotiates_tls(&probe.check))
                .map(|own| Arc::new(StartTls::new(own, &target.address))),
            unanswered: (matches!(probe.check, Check::Mysql { .. })
                && target.peer.is_none()
                && !matches!(target.destination.addr(), DialAddr::Agent(_)))
            .then(Arc::default),
            timeout_error: Arc::default(),
        };
        Some(Self {
            pool: pool.name().clone(),
            target: target.id,
            protocol: pool.config.protocol,
            pool_uses_tls: target.peer.is_some(),
            is_for_udp: pool.is_for_udp,
            live: Arc::clone(&target.live),
            followers: Vec::new(),
            health: health.clone(),
            form: ResponseRules {
                limits: HeadLimits {
                    head_bytes: pool.config.max_head_bytes as usize,
                    headers: usize::from(pool.config.max_headers),
                    target_bytes: 0,
                },
                lenient: pool.config.lenient,
            },
            transcript: None,
            report_flags: Arc::default(),
            agent_task: Arc::default(),
            destinations: health.probes.iter().map(call).collect(),
        })
    }

    /// The longest time for one probe.
    pub(crate) fn timeout(&self) -> Duration {
        self.health.probe_timeout(self.is_for_udp)
    }

    pub(crate) fn address(&self) -> ProbeAddr {
        match self.destinations.first().map(|call| call.destination.addr()) {
            Some(DialAddr::Addresses(all)) => ProbeAddr::Socket(all.first().copied()),
            Some(DialAddr::Unix(path)) => ProbeAddr::Unix(Arc::clone(path)),
            Some(DialAddr::Agent(agent)) => ProbeAddr::Agent(*agent),
            None => ProbeAddr::Socket(None),
        }
    }

    pub(crate) fn key(&self) -> ProbeKey {
        let mut hosts = self.destinations.iter().map(|call| &call.host);
        (self.address(), hosts.find(|host| !host.is_empty()).cloned())
    }

    /// Whether both send the same to the same server, and judge the response alike. The intervals
    /// and the thresholds may differ.
    pub(crate) fn is_same_probe(&self, other: &Self) -> bool {
        // This pattern has no `..` either. The ignored fields only say who gets the result.
        let Self {
            protocol,
            pool_uses_tls,
            is_for_udp,
            health,
            form,
            destinations,
            pool: _,
            target: _,
            live: _,
            followers: _,
            transcript: _,
            report_flags: _,
            agent_task: _,
        } = self;
        let dialled = destinations.iter().map(|call| &call.destination);

        health.probes == other.health.probes
            && health.timeout == other.health.timeout
            && health.drain_status == other.health.drain_status
            && health.agent_check == other.health.agent_check
            && *protocol == other.protocol
            && *pool_uses_tls == other.pool_uses_tls
            && *is_for_udp == other.is_for_udp
            && *form == other.form
            && dialled.eq(other.destinations.iter().map(|call| &call.destination))
            && self.settings().eq(other.settings())
    }

    fn settings(&self) -> impl Iterator<Item = CheckSettings<'_>> {
        self.destinations.iter().map(CheckDestination::settings)
    }

    /// The live state of each target that gets the result.
    pub(crate) fn lives(&self) -> impl Iterator<Item = &TargetLive> {
        std::iter::once(&self.live).chain(&self.followers).map(|live| &**live)
    }

    /// Records or clears the error of each target that gets the result.
    pub(crate) fn set_error(&self, error: Option<&ErrorDetail>) {
        for live in self.lives() {
            live.set_error(error.cloned());
        }
    }

    /// Whether the target is an agent.
    pub(crate) fn is_agent(&self) -> bool {
        self.destinations.iter().any(|call| matches!(call.destination.addr(), DialAddr::Agent(_)))
    }

    /// Each check with its destination.
    pub(crate) fn checks(&self) -> impl Iterator<Item = (&ProbeSpec, &CheckDestination)> {
        self.health.probes.iter().zip(&self.destinations)
    }

    /// The error for a timeout of the probe that has just ended.
    pub(crate) fn take_timeout_error(&self) -> ProbeError {
        let errors = self.destinations.iter().map(|call| call.fail_on_timeout(None));
        errors.fold(None, Option::or).unwrap_or_else(|| Reason::ProbeTimeout.into())
    }

    /// Whether a check of the probe that has just ended will make another choice of TLS next time.
    pub(crate) fn take_switched_tls(&self) -> bool {
        let all = self.destinations.iter().filter_map(|call| call.starttls.as_ref());
        all.filter(|tls| tls.take_switched()).count() > 0
    }

    /// Whether `other` has the same checks and connection settings, though perhaps other addresses.
    pub(crate) fn has_same_checks(&self, other: &Self) -> bool {
        self.health == other.health
            && self.is_for_udp == other.is_for_udp
            && self.form == other.form
            && self.settings().eq(other.settings())
    }

    /// Whether `other` probes the same addresses.
    pub(crate) fn has_same_addresses(&self, other: &Self) -> bool {
        self.destinations
            .iter()
            .map(|call| call.destination.addr())
            .eq(other.destinations.iter().map(|call| call.destination.addr()))
    }
}

fn negotiates_tls(check: &Check) -> bool {
    matches!(check, Check::Postgres { .. } | Check::Mysql { .. })
}

/// The TLS parameters of the probe, if it begins with a handshake.
fn tls_connector(
    target: &Target,
    probe: &ProbeSpec,
    protocol: PoolProtocol,
) -> Option<Arc<TlsConnector>> {
    if let Some(tls) = probe.own_tls.as_ref().filter(|_| !negotiates_tls(&probe.check)) {
        let own = tls.tls_connector(&target.address);
        let is_http2 = match probe.check {
            Check::Grpc { .. } => true,
            Check::Http(_) => protocol.requires_http2(),
            _ => false,
        };
        return Some(Arc::new(if is_http2 { own.with_alpn("h2") } else { own }));
    }
    let own = target.peer.as_ref().filter(|_| probe.tls);
    match &probe.check {
        // HTTP/2 over TLS must be negotiated (RFC 9113 §3.2), and gRPC servers insist on it.
        Check::Grpc { .. } => own.map(|peer| Arc::new(peer.with_alpn("h2"))),
        _ => own.cloned(),
    }
}

fn host(pool: &Pool, target: &Target, probe: &ProbeSpec) -> Arc<str> {
    let check = &probe.check;
    let has_tls = probe.own_tls.is_some() || probe.tls && target.peer.is_some();
    let of_scripts = || {
        let hosts = script_route(pool, check)?.when.host.as_ref()?;
        hosts.entries().iter().find_map(HostPattern::exact).map(Arc::from)
    };

    match check {
        Check::Http(HttpCheck { host: Some(host), .. }) | Check::Grpc { host: Some(host), .. } => {
            Arc::clone(host)
        }
        Check::Http(_) | Check::Grpc { .. } => pool
            .site_host
            .clone()
            .or_else(of_scripts)
            .unwrap_or_else(|| target.address.host_header(has_tls).into()),
        _ => Arc::default(),
    }
}

/// The first of those routes to a FastCGI pool that suit the host and the path of a check best.
fn script_route<'p>(pool: &'p Pool, check: &Check) -> Option<&'p Arc<Route>> {
    let Check::Http(check) = check else { return None };
    let path = check.path.split('?').next()?;
    let rank = |is_match| match is_match {
        Some(true) => 0,
        None => 1,
        Some(false) => 2,
    };

    pool.script_routes.iter().min_by_key(|route| {
        let hosts = route.when.host.as_ref().zip(check.host.as_ref());
        let has_host = hosts.map(|(pattern, host)| pattern.matches(host));
        let has_path = route.when.path.as_ref().map(|pattern| pattern.matches(path));
        [has_host, has_path].map(rank)
    })
}
