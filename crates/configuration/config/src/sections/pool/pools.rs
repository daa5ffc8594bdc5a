//! `[pool.NAME]`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::{Algorithm, HashKey};
use evenkeel_tls::ClientCertificate;
use evenkeel_types::{CongestionControl, PoolName, ProxyVersion, TargetAddr};

use super::affinity::Affinity;
use super::breaker::Breaker;
use super::discovery::{Discovery, DiscoverySource};
use super::hash_input::HashInput;
use super::health::reader::{self as health_checks, ProbeContext};
use super::limits::PoolLimits;
use super::passive::PassiveHealth;
use super::protocol::PoolProtocol;
use super::retry::{RETRY, Retry};
use super::sleep::Sleep;
use super::targets::{self as target_list, ADDRESS, ENTRY};
use super::targets::{Schemes, Target};
use super::tls::PoolTls;
use crate::sections::pool::health::checks::{Check, HealthTls};
use crate::sections::pool::health::settings::HealthCheck;
use crate::{CustomAlgorithm, NamedExtension};
use evenkeel_policy::origin::Origin;
use evenkeel_schema::extension;
use evenkeel_schema::prelude::*;
use evenkeel_schema::read::{TableCache, TableKey};
use evenkeel_schema::values::address;
use evenkeel_schema::values::networks::hint_unless_local_address;

/// The number of consecutive failures after which a target is reported as failing, if no ejection
/// threshold is set.
pub const DEFAULT_FAILURE_THRESHOLD: u16 = 3;

const HTTPS: &str = "write tls = true in the pool, or https:// in front of its targets' addresses";

/// The default of `connect_timeout`.
pub const DEFAULT_CONNECT_TIMEOUT: Duration = seconds(2);

section! {
    /// A named set of targets, and how to balance over them.
    POOL: PoolKeys = "pool.NAME";
    pub struct Pool, read(reader, name: Option<PoolName>);

    /// The table's name.
    pub name: PoolName => name?;
    /// The contributed object that it comes from; `None`: the file.
    pub origin: Option<Origin> => None;
    let mut schemes = Schemes::default();
    let custom = extension::custom_value(reader, POOL.algorithm);
    let custom_algorithm = custom.as_ref().and_then(|item| extension::find(item, "algorithm", |all| &all.algorithms));
    /// Takes precedence if it can pick a target; `algorithm` is then round robin.
    pub custom_algorithm: Option<NamedExtension<dyn CustomAlgorithm>> => custom_algorithm;
    /// How a target is chosen. Programs that use [the library](../guides/library.md) can add
    /// `custom:NAME`.
    /// Why this default: It is exact and reproducible. `auto` is better if requests or targets
    /// differ in speed.
    pub algorithm?: Algorithm = word().or_text("round-robin"),
        read if custom.is_some() { Some(Algorithm::RoundRobin) } else { reader.try_get(POOL.algorithm) },
        print |pool, out| out.text(POOL.algorithm, pool.algorithm_name());
    /// The targets, as addresses or tables. The list may be empty and be filled through the API. It
    /// may only be left out if the pool has `discover`.
    pub targets: Vec<Target> = list(&ENTRY, MAX_TARGETS),
        read read_targets(reader, &mut schemes),
        // Targets are printed and compared one by one.
        print |_, _| {};
    pub discover: Option<Arc<Discovery>> = one(),
        read reader.table(POOL.discover).and_then(|table| Discovery::read(&table, &reader.key_position(POOL.discover))).map(Arc::new);
    /// A target that is used only if no other is available.
    pub emergency: Option<TargetAddr> = form(ADDRESS),
        read read_emergency(reader, &targets, &mut schemes);
    /// The protocol for targets of HTTP listeners. `http2` works with and without TLS. `auto` lets
    /// the target choose between HTTP/2 and HTTP/1.1, and requires TLS. `fastcgi` is for
    /// [php-fpm and the like](../guides/php.md).
    /// Why this default: Every server supports it, and it is fastest when each request has its own
    /// connection.
    pub protocol: PoolProtocol = word().or_text("http1").later(&[("https", HTTPS)]);
    /// The local address for connections to targets. `client`: the address of the client itself, so
    /// that targets see it without any protocol (transparent mode). That requires privileges and
    /// routes; `evenkeel doctor` checks them.
    pub source: Option<SourceAddr> = form("an address of this machine such as \"192.168.0.5\", or \"client\""),
        read read_source(reader, &targets),
        print |pool, out| out.maybe_text(POOL.source, pool.source);
    /// Begin each connection to a target with a PROXY header of this version, which passes the
    /// client's address. Targets must expect it. Version 2 also passes the host name that the
    /// client requested by TLS, an id of its connection, and the TLVs of a proxy in front. Health
    /// checks send it, too, except to another `port`. An HTTP target connection then serves only
    /// one client connection.
    pub send_proxy_protocol: Option<ProxyVersion> = word();
    /// TCP and UDP: use the port that the client has used, as passive FTP, RTP and games need it with a
    /// range in `bind`. Probes use the port in a target's address. If the target refuses another port,
    /// that neither counts against it nor is retried, since the client has chosen the port. An agent
    /// needs `agent.ports`.
    /// Why this default: Targets usually listen on another port than the balancer.
    pub keep_port: bool = flag(false);
    /// The TCP [congestion control](../operations/tuning.md#congestion-control) for what is sent to
    /// targets. For clients, set the listener's key. Without this key, the system's choice.
    pub congestion_control: Option<CongestionControl> = form("an algorithm such as \"bbr\" or \"cubic\", or \"system\"");
    /// The longest time to connect to a target, including any TLS handshake. Without this key, the
    /// remaining attempts [dial the last target again](../guides/retries.md#retries).
    /// Why this default: It allows one retransmission of a lost SYN, after 1 s. A longer timeout
    /// slows every failover.
    pub connect_timeout: Duration = wait(DEFAULT_CONNECT_TIMEOUT),
        print |pool, out| {
            out.put(POOL.connect_timeout, &pool.connect_timeout);
            out.keep_written(POOL.connect_timeout, pool.has_written_connect_timeout);
        };
    /// `connect_timeout` is written, and so also ends the attempts at an only target.
    pub has_written_connect_timeout: bool => reader.has(POOL.connect_timeout);
    /// HTTP: idle connections to targets are closed after this time.
    /// Why this default: It is below the 60 to 75 s of many servers, so the balancer closes first.
    /// If a server closes earlier (Node.js and Apache after 5 s), the `stale` retry applies.
    pub keep_alive_timeout: Duration = keep(seconds(30));
    /// HTTP: a connection to a target gets no further requests after this time, like nginx's
    /// `keepalive_time`. Use it if the target is itself a balancer, whose new servers would otherwise
    /// get no traffic. Without this key, a busy connection stays open.
    pub max_connection_age: Option<Duration> = inherited_wait();
    /// HTTP: the most idle connections per target and worker.
    /// Why this default: Idle connections never outnumber recent concurrent requests, so targets
    /// can handle them. A limit below that concurrency causes constant reconnecting.
    pub max_idle: u16 = count(0, MAX_IDLE).or(1024);
    /// HTTP: the maximum size of a response head. Larger ones cause `answer-head-too-large` (502).
    /// Why this default: It is twice the limit for requests, since servers send many cookies and
    /// long security policies.
    pub max_head_bytes: u32 = size(MIN_HEAD_BYTES, MAX_HEAD_BYTES).or(32 << 10);
    /// HTTP: the maximum number of response header fields. More cause `answer-too-many-headers`
    /// (502).
    /// Why this default: It is twice the limit for requests, since servers may set many cookies.
    pub max_headers: u16 = count(1, MAX_HEADER_FIELDS).or(200);
    /// HTTP: repair responses with bare line feeds, folded header fields or padded chunk sizes, as
    /// old and embedded servers send them. With `false`, they cause 502. Applies to probes, too.
    /// Why this default: Clients get only the repaired response, and its connection to the target
    /// is not reused, so nothing can be smuggled.
    pub lenient: bool = flag(true);
    /// If no target is available, use those that are down according to probes.
    /// Why this default: Probes are rarely wrong about every target, and sending traffic to dead
    /// servers is the worse surprise.
    pub fail_open: bool = flag(false);
    /// With `fail_open`: use them as soon as less than this share of the targets is left, so that
    /// the rest is not overloaded (a panic threshold). Only targets with the priority that is
    /// serving count.
    /// Why this default: Only you know how few targets can carry the whole load.
    pub fail_open_below_percent: u8 = count(0, 100).or(0);
    /// A target that comes back, or joins a pool that is already serving, gets its full share of
    /// the traffic only after this time, so that its caches can fill: at first a tenth, then a
    /// tenth more with each tenth of the time.
    /// Why this default: Most servers run at full speed from the start.
    pub slow_start: Duration = keep(seconds(0)).zero_is("at once");
    pub tls: Option<Arc<PoolTls>> = switch(false),
        read read_tls(reader, &schemes, protocol).map(Arc::new);
    pub affinity: Option<Affinity> = switch(false),
        read reader.switched(POOL.affinity).and_then(|table| Affinity::read(&table, name.as_ref().map_or("", PoolName::as_str)));
    /// HTTP: what `ip-hash`, `consistent-hash`, `maglev` or `rendezvous` hashes: `client-ip`, `host`,
    /// `path`, `query`, `query:NAME`, `header:NAME` or `cookie:NAME`. Without this key, or for a request
    /// with none of them, the client's address.
    pub hash_by: Vec<HashInput> = one_or_list(&ValueKind::CustomSyntax { what: "a part of a request such as \"path\"" }, 8),
        read hash_inputs(reader, algorithm, affinity.is_some());
    pub health: Option<HealthCheck> = switch(false).or_form("a path such as \"/healthz\"").or_several(),
        read health_checks::health(reader, POOL.health, &ProbeContext {
            uses_tls: tls.is_some(),
            is_discovered: reader.has(POOL.discover),
            position: reader.key_position(POOL.health),
        }),
        print |pool, out| pool.health.iter().for_each(|health| health.print_as(POOL.health, out));
    pub passive: Option<PassiveHealth> = switch(true);
    pub breaker: Option<Breaker> = switch(false);
    pub retry: Retry = one(),
        read read_retry(reader, exposes_client_addr(source, send_proxy_protocol));
    pub limits: PoolLimits = one();
    pub sleep: Option<Arc<Sleep>> = one();
    let () = check_fair_queue(reader, &limits, &targets, affinity.as_ref());

    let () = hint_of_mysql(reader, &targets, health.as_ref());
    let () = if discover.as_ref().is_some_and(|it| matches!(it.discovery_source, DiscoverySource::Agents(_))) {
        check_agents(reader, health.as_ref());
    };
    let () = if retry.hedge && protocol.is_cgi() {
        reader.conflict(POOL.retry, "FastCGI requests cannot be hedged", "remove `hedge`");
    };
    let () = if fail_open_below_percent > 0 && !fail_open {
        let message = "`fail_open_below_percent` has no effect without `fail_open`";
        reader.conflict(POOL.fail_open_below_percent, message, "add fail_open = true, or remove it");
    };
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
    /// An empty pool with all defaults, including ejection by real traffic.
    pub fn new(name: PoolName) -> Self {
        with_defaults(|reader| Self::read(reader, Some(name)))
    }

    /// Takes a pool from the previous load if its table is unchanged, and otherwise reads it.
    pub(crate) fn reuse_or_read(named: &NamedTable<'_, PoolKeys>) -> Option<Arc<Self>> {
        let cx = named.reader.cx;
        let cache = cx.shared::<TableCache<Self>>();
        let key = TableKey::new(named.name, named.reader.table?);

        let uses = cx.uses();
        let pool = match cache.get(&key) {
            Some(pool) => pool,
            None => Arc::new(Self::read(&named.reader, named.name(PoolName::new))?),
        };

        check_sleep(&named.reader, &pool);
        if cx.uses() == uses {
            cache.insert(key, &pool);
        }
        Some(pool)
    }

    /// Its own table, then its inner tables, to print or to compare. Targets are left out.
    pub(crate) fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["pool", self.name.as_str()], |out| self.print(out))
    }

    /// The algorithm as the configuration writes it.
    pub fn algorithm_name(&self) -> &str {
        self.custom_algorithm.as_ref().map_or(self.algorithm.as_str(), NamedExtension::word)
    }

    /// The client certificates of the pool and its checks, each with its files.
    pub fn own_certificates(
        &self,
    ) -> impl Iterator<Item = (&crate::CertificateFiles, &Arc<ClientCertificate>)> {
        let of_pool = self.tls.iter().map(|tls| (&tls.certificate, &tls.client));
        let of_checks = self.check_tls().map(|tls| (&tls.certificate, &tls.client));
        of_pool
            .chain(of_checks)
            .filter_map(|(files, client)| files.as_ref().zip(client.certificate()))
    }

    /// The TLS settings of the checks that have their own.
    pub(crate) fn check_tls(&self) -> impl Iterator<Item = &HealthTls> {
        self.health.iter().flat_map(HealthCheck::own_tls)
    }

    /// Whether the algorithm may read the smoothed latency of targets.
    pub fn chooses_by_latency(&self) -> bool {
        matches!(self.algorithm, Algorithm::PeakEwma | Algorithm::Auto)
            || self.custom_algorithm.is_some()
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
        exposes_client_addr(self.source, self.send_proxy_protocol)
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

type PoolReader<'a> = Reader<'a, PoolKeys>;

fn exposes_client_addr(source: Option<SourceAddr>, proxy_header: Option<ProxyVersion>) -> bool {
    source == Some(SourceAddr::Client) || proxy_header.is_some()
}

fn read_targets<'a>(reader: &PoolReader<'a>, schemes: &mut Schemes<'a>) -> Vec<Target> {
    let list = if reader.has(POOL.discover) {
        reader.item(POOL.targets)
    } else {
        reader.required(POOL.targets)
    };
    let title = reader.title_of(POOL.targets.name());
    list.map(|list| target_list::read_list(&list, &title, schemes)).unwrap_or_default()
}

fn read_emergency<'a>(
    reader: &PoolReader<'a>,
    targets: &[Target],
    schemes: &mut Schemes<'a>,
) -> Option<TargetAddr> {
    let address = schemes.address(&reader.item(POOL.emergency)?)?;
    if targets
        .iter()
        .any(|target| address::normalized_key(&target.address) == address::normalized_key(&address))
    {
        let message = format!("the emergency target {address} is one of `targets`");
        let advice = "use another server, or replace `emergency` with a `priority` for this target";
        reader.conflict(POOL.emergency, message, advice);
    }
    Some(address)
}

fn read_source(reader: &PoolReader<'_>, targets: &[Target]) -> Option<SourceAddr> {
    let item = reader.item(POOL.source)?;
    let text = item.text()?;
    if text == "client" {
        return Some(SourceAddr::Client);
    }
    let is_usable = |ip: &IpAddr| {
        !ip.is_unspecified() && !ip.is_multicast() && *ip != IpAddr::V4(Ipv4Addr::BROADCAST)
    };
    let Some(source) = text.parse::<IpAddr>().ok().filter(is_usable) else {
        let advice = "write an IP address of this machine, without a port, or \"client\"";
        item.problem(format!("{text:?} is not a usable source address"), Some(advice.into()));
        return None;
    };
    let other_family = |target: &&Target| matches!(target.address, TargetAddr::Ip(a) if a.is_ipv4() != source.is_ipv4());
    if let Some(target) = targets.iter().find(other_family) {
        let message = format!("the target {} cannot be reached from {source}", target.address);
        item.problem(message, Some("use only IPv4 or only IPv6 for `source` and `targets`".into()));
    }
    let elsewhere = |target: &&Target| matches!(target.address, TargetAddr::Ip(a) if source.is_loopback() && !reader.cx.source().has_address(a.ip()));
    if let Some(target) = targets.iter().find(elsewhere) {
        let message = format!("the target {} cannot be reached from {source}", target.address);
        let advice = "a loopback address only reaches this machine; remove `source`, or write another address";
        reader.cx.hint(&item.position, message, advice);
    }
    let until_then = "no target of this pool can be reached until this address is added";
    hint_unless_local_address(reader.cx, &item.position, source, until_then);
    Some(SourceAddr::Address(source))
}

/// Whether and how to use TLS with the targets.
fn read_tls(
    pool: &Reader<'_, PoolKeys>,
    schemes: &Schemes<'_>,
    protocol: PoolProtocol,
) -> Option<PoolTls> {
    if let Some(reader) = pool.switched(POOL.tls) {
        if let Some(address) = &schemes.http {
            let advice = "remove http://, or move this target to another pool";
            address.problem("http:// means no TLS, but this pool uses TLS", Some(advice.into()));
        }
        return PoolTls::read(&reader, &pool.key_position(POOL.tls), protocol);
    }
    let Some(address) = &schemes.https else {
        if protocol.is_negotiated() {
            let message = "`protocol = \"auto\"` requires TLS, which this pool does not use";
            pool.conflict(POOL.protocol, message, "write \"http1\" or \"http2\", or `tls = true`");
        }
        return None;
    };
    if let Some(other) = &schemes.http {
        let message = "some targets of this pool use https://, and others http://";
        let advice = "write the same scheme for all, or use two pools";
        address.add(
            PendingDiagnostic::new(&address.position, message)
                .with_advice(advice)
                .with_related(&other.position),
        );
    }
    if pool.has(POOL.tls) {
        let message = "https:// means TLS, but this pool has `tls = false`";
        address.problem(message, Some("remove one of them".into()));
        return None;
    }
    PoolTls::read(&Reader::absent(pool.cx), &address.position, protocol)
}

fn read_retry(pool: &PoolReader<'_>, exposes_client_addr: bool) -> Retry {
    let reader = pool.table_or_defaults(POOL.retry);
    let retry = Retry::read(&reader).unwrap_or_default();
    if retry.hedge && exposes_client_addr {
        let advice = "remove it, or rely on X-Forwarded-For instead of `send_proxy_protocol` and `source = \"client\"`";
        reader.conflict(
            RETRY.hedge,
            "with `hedge`, the second target would not get the client's address",
            advice,
        );
    }
    retry
}

/// MySQL and MariaDB count a connection without a login against the client's host.
fn hint_of_mysql(reader: &PoolReader<'_>, targets: &[Target], health: Option<&HealthCheck>) {
    const MYSQL_PORT: u16 = 3306;
    let port_of = |target: &Target| match &target.address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    };
    let probes = health.into_iter().flat_map(|health| &health.probes);
    let connects_only = probes.filter(|probe| probe.check == Check::Tcp).any(|probe| {
        let port = probe.port.map(u16::from);
        let is_mysql =
            |target: &Target| target.health_port.or(port).or(port_of(target)) == Some(MYSQL_PORT);
        port == Some(MYSQL_PORT) || targets.iter().any(is_mysql)
    });
    if connects_only {
        reader.cx.hint(
            &reader.key_position(POOL.health),
            "MySQL and MariaDB block this machine after `max_connect_errors` TCP probes in a row",
            "write check = \"mysql\", which needs no account",
        );
    }
}

/// Rejects a fair queue that could not work.
fn check_fair_queue(
    reader: &PoolReader<'_>,
    limits: &PoolLimits,
    targets: &[Target],
    affinity: Option<&Affinity>,
) {
    if !limits.fair {
        return;
    }

    let is_limited = limits.adaptive
        || limits.connections.is_some()
        || targets.iter().any(|target| target.max_connections.is_some());
    if !is_limited && !targets.is_empty() {
        let message = "`limits.fair` orders the queue, but without a limit no request waits there";
        let advice =
            "set the targets' `max_connections`, `limits.connections`, or `limits.adaptive = true`";
        reader.conflict(POOL.limits, message, advice);
    } else if limits.pending == 0 {
        let message = "`limits.fair` orders the queue, but with `limits.pending = 0` there is none";
        reader.conflict(POOL.limits, message, "remove one of them");
    } else if affinity.is_some_and(|affinity| affinity.wait == Some(true)) {
        let message =
            "with `affinity.wait`, the first request of a fair queue could hold up all others";
        reader.conflict(POOL.limits, message, "remove `affinity.wait` or `limits.fair`");
    }
}

/// Only the pool of a container needs no programs, and the file has none.
fn check_sleep(reader: &PoolReader<'_>, pool: &Pool) {
    let Some(sleep) = &pool.sleep else { return };
    if !sleep.has_programs() {
        let advice = r#"write start = ["systemctl", "start", "app"], and stop likewise"#;
        reader.conflict(POOL.sleep, "`sleep` needs the programs `start` and `stop`", advice);
    }
    if pool.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint()) {
        let message = "one pair of programs cannot start and stop every endpoint";
        reader.conflict(POOL.sleep, message, "add a pool for each endpoint that sleeps");
    }
}

/// Rejects settings that agents do not support.
fn check_agents(reader: &PoolReader<'_>, health: Option<&HealthCheck>) {
    let advice = "move this check to the agent's own pool: the agent then withdraws while its servers are down";
    for probe in health.into_iter().flat_map(|health| &health.probes) {
        let check = &probe.check;
        if matches!(
            check,
            Check::Udp { .. } | Check::Dns { .. } | Check::Exec { .. } | Check::Custom(_)
        ) {
            let message =
                format!("the check {:?} cannot go through the tunnel of an agent", check.as_str());
            reader.conflict(POOL.health, message, advice);
        } else if probe.port.is_some() {
            reader.conflict(
                POOL.health,
                "a check cannot choose the `port` behind an agent",
                advice,
            );
        }
    }
    if reader.has(POOL.congestion_control) {
        let message = "a pool's `congestion_control` has no effect on agents";
        reader.conflict(POOL.congestion_control, message, "move it to the tunnel listener");
    }
    if reader.has(POOL.source) {
        reader.conflict(
            POOL.source,
            "`source` has no effect on agents, which connect themselves",
            "remove it",
        );
    }
}

fn hash_inputs(
    reader: &Reader<'_, PoolKeys>,
    algorithm: Option<Algorithm>,
    has_affinity: bool,
) -> Vec<HashInput> {
    let inputs: Vec<_> = reader.get(POOL.hash_by);
    let is_unused = algorithm.is_some_and(|algorithm| algorithm.key() != HashKey::ClientIp);
    if !inputs.is_empty() && (is_unused || has_affinity) {
        let message = "`hash_by` is only for an algorithm that hashes, without `affinity`";
        reader.conflict(
            POOL.hash_by,
            message,
            "set algorithm = \"rendezvous\", and remove `affinity`",
        );
    }
    inputs
}

#[cfg(test)]
mod tests {
    use crate::{EmptySource, load};

    #[test]
    fn agents_can_have_the_checks_that_go_through_a_tunnel() {
        let problems = |health: &str| {
            let text = format!(
                "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\n\
                 [pool.app]\ndiscover.agents = '*'\nhealth = {health}\n"
            );
            load(&text, "test", &EmptySource)
                .err()
                .map(|problems| problems.render(false))
                .unwrap_or_default()
        };
        for health in ["'/healthz'", "{ check = 'tcp' }", "{ check = 'redis' }"] {
            assert_eq!(problems(health), "");
        }
        assert!(problems("{ check = 'dns' }").contains("cannot go through the tunnel"));
        assert!(problems("{ check = 'tcp', port = 9000 }").contains("cannot choose the `port`"));
    }
}
