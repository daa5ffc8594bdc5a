//! Chooses the checks that a target must pass before it gets traffic.
//!
//! A pool's own probes may say nothing about the port that clients use: they may run a program, use
//! another transport, or go to a health port on which the old version responds. Further checks then
//! try the traffic port in each way that the pool's listeners use it.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Check, Config, HealthCheck, HttpCheck, Listener, Pool, ProbeSpec, Protocol};
use evenkeel_state::Target;
use evenkeel_types::PoolName;

/// For the checks that a pool does not configure. A first request may have to compile templates.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A UDP check passes after half of this time without an ICMP error.
const DATAGRAM_TIMEOUT: Duration = Duration::from_secs(1);
/// Linux sends a host only one ICMP error a second, so the datagrams must span that time.
const DATAGRAM_COUNT: usize = 3;

/// The checks for the targets of one pool.
#[derive(Clone)]
pub(crate) struct Checks {
    /// The pool's own probes, and the request for a deployment's health path.
    pub(crate) configured: Vec<HealthCheck>,
    /// How traffic reaches the targets: by HTTP, TCP or UDP. Empty if that is unknown.
    protocols: Vec<Protocol>,
}

impl Checks {
    pub(crate) fn new(pool: &Pool, config: &Config, path: Option<&str>) -> Self {
        let mut configured: Vec<_> = pool.health.iter().cloned().collect();
        configured.extend(path.map(|path| http_check(path, 399)));

        let mut protocols = Vec::new();
        for listener in &config.listeners {
            if forwarded_pools(listener).contains(&&pool.name) {
                protocols.push(listener.protocol());
            } else if called_pools(listener).contains(&&pool.name) {
                // A service for subrequests need not respond to `GET /`.
                protocols.push(Protocol::Tcp);
            }
        }
        protocols.dedup();

        Self { configured, protocols }
    }

    /// Whether the pool has only UDP clients and no check, so that no server can prove that it works.
    pub(crate) fn needs_health(&self) -> bool {
        self.configured.is_empty() && self.protocols == [Protocol::Udp]
    }

    /// The checks of the traffic port that the configured checks do not cover for this target.
    pub(crate) fn of_traffic_port(&self, target: &Target) -> Vec<HealthCheck> {
        if self.needs_health() {
            return Vec::new();
        }

        let all = self.configured.iter().flat_map(|check| &check.probes);
        let probes: Vec<_> = all.filter(|probe| has_traffic_port(probe, target)).collect();

        let mut checks = Vec::from_iter(self.stream_check(&probes, target));
        if self.protocols.contains(&Protocol::Udp) {
            checks.extend(datagram_checks(&probes));
        }
        checks
    }

    fn stream_check(&self, probes: &[&ProbeSpec], target: &Target) -> Option<HealthCheck> {
        // This check includes the TLS handshake, if the pool has one.
        let connect = HealthCheck::single(Check::Tcp, PROBE_TIMEOUT);
        if self.protocols.is_empty() {
            return probes.is_empty().then_some(connect);
        }
        if self.protocols == [Protocol::Udp] {
            return None;
        }

        let connecting: Vec<_> = probes.iter().filter(|probe| connects(&probe.check)).collect();
        if connecting.is_empty() && self.protocols.contains(&Protocol::Http) {
            // An open port proves little: Docker accepts connections before its container does. But
            // a server need not have a page at `/`.
            return Some(http_check("/", self.max_root_status()));
        }

        let is_covered = connecting.iter().any(|probe| has_pool_tls(probe, target));
        (!is_covered).then_some(connect)
    }

    /// If a check judges the target itself, as a program does, any response shows that the port works.
    /// On a `health.port`, the old version may be the one that responds.
    fn max_root_status(&self) -> u16 {
        let mut probes = self.configured.iter().flat_map(|check| &check.probes);
        if probes.any(|probe| probe.port.is_none()) { 599 } else { 499 }
    }
}

/// The pools to whose targets a listener connects for its clients. The clients of DNS and DSR
/// listeners reach the targets without such a connection.
pub(crate) fn forwarded_pools(listener: &Listener) -> Vec<&PoolName> {
    if !matches!(listener.protocol(), Protocol::Http | Protocol::Tcp | Protocol::Udp) {
        return Vec::new();
    }

    let of_routes = listener.routes().iter().flat_map(|route| route.action.pools());
    of_routes.chain(listener.pool()).collect()
}

/// The pools of a listener's subrequests and scripts.
fn called_pools(listener: &Listener) -> Vec<&PoolName> {
    let of_routes = listener.routes().iter().map(|route| &route.policies);

    let mut pools = Vec::new();
    for policies in of_routes.chain(listener.http().map(|http| &http.policies)) {
        pools.extend(policies.subrequests.pools());
        pools.extend(policies.scripts.iter().flat_map(|script| script.all_pools()));
    }
    pools
}

fn has_traffic_port(probe: &ProbeSpec, target: &Target) -> bool {
    let Some(port) = target.health_port.or(probe.port.map(NonZeroU16::get)) else { return true };
    target.resolved().first().is_some_and(|address| address.port() == port)
}

/// Whether a probe makes the TLS handshake that traffic to this target needs, if any.
fn has_pool_tls(probe: &ProbeSpec, target: &Target) -> bool {
    target.peer.is_none() || (probe.tls && probe.own_tls.is_none())
}

/// Whether a check is known to open a connection to the target.
fn connects(check: &Check) -> bool {
    !matches!(check, Check::Exec { .. } | Check::Custom(_) | Check::Dns { .. } | Check::Udp { .. })
}

/// Datagrams that a closed port rejects; none if one of the probes needs a reply from that port.
fn datagram_checks(probes: &[&ProbeSpec]) -> Vec<HealthCheck> {
    let mut payload = Arc::default();
    for probe in probes {
        match &probe.check {
            Check::Dns { .. } | Check::Udp { expect: Some(_), .. } => return Vec::new(),
            Check::Udp { send, .. } => payload = Arc::clone(send),
            _ => {}
        }
    }

    let check = Check::Udp { send: payload, expect: None };
    vec![HealthCheck::single(check, DATAGRAM_TIMEOUT); DATAGRAM_COUNT]
}

fn http_check(path: &str, max_status: u16) -> HealthCheck {
    let check = HttpCheck {
        method: "GET".into(),
        path: path.into(),
        host: None,
        headers: Vec::new(),
        secret_headers: Vec::new(),
        status: vec![(200, max_status)],
        body: None,
        regex: None,
    };
    HealthCheck::single(Check::Http(check), PROBE_TIMEOUT)
}
