//! Selects the pools that a virtual router watches, and the method by which each is judged.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Protocol, VirtualRouter};
use evenkeel_state::{Pool, Snapshot, Target, TargetStatus, used_pools};
use evenkeel_types::{DialAddr, PoolName};

use crate::fitness::{ALL_POOLS, named_pools};

/// Covers one connection test and the pause after it.
const MIN_PREEMPT_DELAY: Duration = Duration::from_millis(1900);
const MAX_PREEMPT_DELAY: Duration = Duration::from_secs(15);

/// How the machine learns whether it reaches a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Probes,
    ConnectionTest,
    ClientConnections,
}

/// A pool of which the machine should reach at least one target.
pub(super) struct WatchedPool {
    /// The router names it or its site, rather than `"*"`.
    pub(super) is_named: bool,
    pub(super) method: Method,
    /// Those that are meant to serve.
    pub(super) targets: Vec<Arc<Target>>,
}

impl WatchedPool {
    /// Whether a target has passed a probe or served a client, and still works.
    pub(super) fn has_proven_target(&self) -> bool {
        self.targets.iter().any(|target| target.status() == TargetStatus::Available)
    }

    pub(super) fn fails_all_probes(&self) -> bool {
        let mut statuses = self.targets.iter().map(|target| target.status());
        statuses.all(|status| matches!(status, TargetStatus::Down(_) | TargetStatus::Unresolved))
    }
}

/// The watched pools, except for the named ones that `fitness` judges.
pub(super) fn watched(
    router: &VirtualRouter,
    snapshot: &Snapshot,
) -> BTreeMap<PoolName, WatchedPool> {
    let mut watched = BTreeMap::new();
    if router.pools.is_empty() && router.track.is_empty() {
        return watched;
    }

    let usage = Usage::of(snapshot);
    let mut judged = HashSet::new();
    for pool in named_pools(router, snapshot) {
        // `fitness` counts on the emergency target of a named pool.
        if pool.config.emergency.is_some() {
            continue;
        }

        judged.insert(pool.name());
        if let Some(method) = usage.method(pool).filter(|method| *method != Method::Probes) {
            let targets = serving_targets(pool, is_direct);
            watched.insert(pool.name().clone(), WatchedPool { is_named: true, method, targets });
        }
    }

    for pool in implied_pools(router, snapshot).filter(|pool| !judged.contains(pool.name())) {
        if let Some(method) = usage.method(pool) {
            let targets = serving_targets(pool, is_remote);
            watched.insert(pool.name().clone(), WatchedPool { is_named: false, method, targets });
        }
    }
    watched
}

/// The time within which all machines notice a fault that they share.
pub(super) fn preempt_delay(router: &VirtualRouter, snapshot: &Snapshot) -> Duration {
    let pools = named_pools(router, snapshot).into_iter().chain(implied_pools(router, snapshot));
    let intervals = pools.map(|pool| pool.config.health.as_ref().map(|health| health.interval));
    let of_check = (!router.check.is_empty()).then_some(router.check_interval);
    // The machines of a group may lose an interface together.
    let of_group = router.group.as_ref().map(|_| Duration::ZERO);
    let longest = intervals.map(Option::unwrap_or_default).chain(of_check).chain(of_group).max();

    // The probes and checks of two machines are up to one interval and its jitter apart.
    longest.map_or(Duration::ZERO, |interval| {
        (interval * 7 / 5).clamp(MIN_PREEMPT_DELAY, MAX_PREEMPT_DELAY)
    })
}

/// Which kinds of listeners use the pools.
struct Usage<'s> {
    used: HashSet<&'s PoolName>,
    by_tcp: HashSet<&'s PoolName>,
    /// Their targets need not accept TCP connections from this machine.
    without_connections: HashSet<&'s PoolName>,
}

impl<'s> Usage<'s> {
    fn of(snapshot: &'s Snapshot) -> Self {
        let mut by_tcp = HashSet::new();
        let mut without_connections = HashSet::new();
        for listener in &snapshot.config.listeners {
            let pools = match listener.protocol() {
                Protocol::Tcp => &mut by_tcp,
                Protocol::Udp | Protocol::Dsr | Protocol::Dns => &mut without_connections,
                Protocol::Http | Protocol::Tunnel => continue,
            };

            pools.extend(listener.pool());
            pools.extend(listener.routes().iter().flat_map(|route| route.action.pools()));
            pools.extend(
                listener.dns().into_iter().flat_map(|dns| &dns.names).map(|name| &name.pool),
            );
        }

        Self { used: used_pools(&snapshot.config), by_tcp, without_connections }
    }

    /// `None` if nothing shows whether the pool can be reached.
    fn method(&self, pool: &Pool) -> Option<Method> {
        let name = pool.name();
        if pool.config.health.is_some() {
            Some(Method::Probes)
        } else if self.by_tcp.contains(name) {
            Some(Method::ClientConnections)
        } else if self.used.contains(name) && !self.without_connections.contains(name) {
            Some(Method::ConnectionTest)
        } else {
            None
        }
    }
}

/// The pools for which `"*"` stands.
fn implied_pools<'s>(
    router: &VirtualRouter,
    snapshot: &'s Snapshot,
) -> impl Iterator<Item = &'s Arc<Pool>> + use<'s> {
    let tracks_all = router.track.iter().any(|name| name == ALL_POOLS);
    let used = if tracks_all { used_pools(&snapshot.config) } else { HashSet::new() };

    let pools = used.into_iter().filter_map(|name| snapshot.pools.get(name));
    pools.filter(|pool| pool.targets.iter().any(|target| !target.emergency && is_remote(target)))
}

fn serving_targets(pool: &Pool, is_wanted: fn(&Target) -> bool) -> Vec<Arc<Target>> {
    // Clients need the address to get the maintenance page.
    if pool.admin_state.maintenance {
        return Vec::new();
    }

    let is_serving = |target: &Target| {
        let is_withdrawn = matches!(
            target.status(),
            TargetStatus::Disabled | TargetStatus::Leaving | TargetStatus::Draining
        );
        !is_withdrawn && !target.emergency && !target.is_staged()
    };
    pool.targets.iter().filter(|target| is_wanted(target) && is_serving(target)).cloned().collect()
}

fn is_direct(target: &Target) -> bool {
    !matches!(target.destination.addr(), DialAddr::Agent(_))
}

fn is_remote(target: &Target) -> bool {
    let DialAddr::Addresses(addresses) = target.destination.addr() else { return false };
    !addresses.iter().any(|address| address.ip().is_loopback())
}
