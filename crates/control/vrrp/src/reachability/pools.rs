//! Selects the pools that a virtual router watches, and the method by which each is judged.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Protocol, VirtualRouter};
use evenkeel_state::{Pool, Snapshot, Target, TargetStatus, used_pools};
use evenkeel_types::{DialAddr, PoolName};

use super::connection_test::TestKind;
use crate::fitness::{ALL_POOLS, named_pools, shortage};
use crate::standing::PoolState;

/// Covers one connection test and the pause after it.
const MIN_PREEMPT_DELAY: Duration = Duration::from_millis(1900);
const MAX_PREEMPT_DELAY: Duration = Duration::from_secs(15);

/// How the machine learns whether it reaches a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Probes,
    Test(TestKind),
    /// By the status of its targets alone, as for agents.
    Availability,
}

/// A pool of which the machine should reach at least one target.
pub(super) struct WatchedPool {
    /// The router names it or its site, rather than `"*"`.
    pub(super) is_named: bool,
    pub(super) method: Method,
    /// Those that are meant to serve.
    pub(super) targets: Vec<Arc<Target>>,
    /// The time within which all machines notice a change of it.
    pub(super) delay: Duration,
    pub(super) has_available_target: bool,
    pub(super) is_down_by_probes: bool,
    /// It is named, and has no available target.
    pub(super) is_short: bool,
    /// Whether it has less than `min_available_percent` of its targets, if that counts.
    pub(super) is_below_share: Option<bool>,
}

impl WatchedPool {
    /// A pool that the router does not name.
    fn new(pool: &Pool, method: Method, targets: Vec<Arc<Target>>) -> Self {
        let is_down_by_probes = method == Method::Probes
            && !targets.is_empty()
            && targets.iter().all(|one| is_down(one));
        Self {
            is_named: false,
            method,
            targets,
            delay: delay_for(probe_interval(pool)),
            has_available_target: pool.available() > 0,
            is_down_by_probes,
            is_short: false,
            is_below_share: None,
        }
    }

    /// Whether a target has passed a probe or served a client, and still works.
    pub(super) fn has_proven_target(&self) -> bool {
        self.targets.iter().any(|target| target.status() == TargetStatus::Available)
    }

    /// What the latest probe of each target shows.
    pub(super) fn state_by_probes(&self) -> PoolState {
        let state = |target: &Arc<Target>| match (target.status(), target.live.has_failed_probe()) {
            (TargetStatus::Unknown, _) => PoolState::Untested,
            (TargetStatus::Unresolved, _) | (TargetStatus::Down(_), true) => PoolState::Lost,
            (TargetStatus::Down(_), false) | (_, true) => PoolState::Failing,
            (_, false) => PoolState::Reached,
        };

        let states: Vec<PoolState> = self.targets.iter().map(state).collect();
        let best_first = [PoolState::Reached, PoolState::Failing, PoolState::Untested];
        best_first.into_iter().find(|state| states.contains(state)).unwrap_or(PoolState::Lost)
    }
}

/// The pools that the router names, and those for which `"*"` stands.
pub(super) fn watched(
    router: &VirtualRouter,
    snapshot: &Snapshot,
) -> BTreeMap<PoolName, WatchedPool> {
    let mut watched = BTreeMap::new();
    if router.pools.is_empty() && router.track.is_empty() {
        return watched;
    }

    let usage = Usage::of(snapshot);
    for pool in implied_pools(router, snapshot) {
        if let Some(method) = usage.method(pool) {
            let targets = serving_targets(pool, is_remote);
            watched.insert(pool.name().clone(), WatchedPool::new(pool, method, targets));
        }
    }

    for pool in named_pools(router, snapshot) {
        // A named pool is served by its emergency target, so only `"*"` can make it count as lost.
        let has_emergency = pool.config.emergency.is_some();
        let mut named = match watched.remove(pool.name()) {
            Some(implied) if has_emergency => implied,
            _ => {
                let method = usage.method(pool).filter(|_| !has_emergency);
                WatchedPool { is_named: true, ..with_all_targets(pool, method) }
            }
        };

        let percent = router.min_available_percent;
        named.is_short = shortage(pool, 0).is_some();
        named.is_below_share = (percent > 0).then(|| shortage(pool, percent).is_some());
        watched.insert(pool.name().clone(), named);
    }
    watched
}

/// The time within which all machines notice a fault of the whole machine that they share.
pub(super) fn preempt_delay(router: &VirtualRouter, snapshot: &Snapshot) -> Duration {
    let pools = named_pools(router, snapshot).into_iter().chain(implied_pools(router, snapshot));
    let of_check = (!router.check.is_empty()).then_some(router.check_interval);
    // The machines of a group may lose an interface together.
    let of_group = router.group.as_ref().map(|_| Duration::ZERO);
    let longest = pools.map(|pool| probe_interval(pool)).chain(of_check).chain(of_group).max();

    longest.map_or(Duration::ZERO, |interval| delay_for(interval).min(MAX_PREEMPT_DELAY))
}

/// The probes and checks of two machines are up to one interval and its jitter apart.
fn delay_for(interval: Duration) -> Duration {
    (interval * 7 / 5).max(MIN_PREEMPT_DELAY)
}

fn probe_interval(pool: &Pool) -> Duration {
    pool.config.health.as_ref().map_or(Duration::ZERO, |health| health.interval)
}

/// A pool with all targets that the method can judge. Agents cannot be tested.
fn with_all_targets(pool: &Pool, method: Option<Method>) -> WatchedPool {
    let targets = serving_targets(pool, |_| true);
    let method = match method {
        Some(Method::Test(_)) if !targets.iter().all(|target| is_direct(target)) => None,
        method => method,
    };
    WatchedPool::new(pool, method.unwrap_or(Method::Availability), targets)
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
            Some(Method::Test(TestKind::Handshake))
        } else if self.used.contains(name) && !self.without_connections.contains(name) {
            Some(Method::Test(TestKind::Connection))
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
    // Clients need the address to get the maintenance page, or to be held.
    if pool.admin_state.maintenance || pool.holds_clients() {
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

fn is_down(target: &Target) -> bool {
    matches!(target.status(), TargetStatus::Down(_) | TargetStatus::Unresolved)
}

fn is_direct(target: &Target) -> bool {
    !matches!(target.destination.addr(), DialAddr::Agent(_))
}

fn is_remote(target: &Target) -> bool {
    let DialAddr::Addresses(addresses) = target.destination.addr() else { return false };
    !addresses.iter().any(|address| address.ip().is_loopback())
}
