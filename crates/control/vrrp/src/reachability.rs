//! Whether this machine reaches the targets of pools without probes, and those of `track = "*"`.
//!
//! Failed requests cannot decide that: a backup has none, and a machine that has lost the addresses
//! would never see a recovery. So they only start a connection test, which any machine can run. It
//! also runs while it fails, and before a backup preempts the active machine.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Protocol, VirtualRouter};
use evenkeel_net::connect;
use evenkeel_state::{Pool, Registry, Snapshot, Target, TargetStatus, used_pools};
use evenkeel_types::{Destination, DialAddr, PoolName};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::election::Preemption;
use crate::fitness::{ALL_POOLS, named_pools};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A port forwarder without its server accepts a connection, and closes it within this time.
const MIN_OPEN_TIME: Duration = Duration::from_millis(100);
/// How long the first target is tried alone, so that a test usually needs one connection.
const HEDGE_DELAY: Duration = Duration::from_millis(200);
const MAX_TESTED_TARGETS: usize = 64;
/// After this many failed tests in a row, the targets are unreachable.
const MAX_FAILED_TESTS: u32 = 2;
/// Covers one test and the pause after it.
const MIN_PREEMPT_DELAY: Duration = Duration::from_millis(1900);
const MAX_PREEMPT_DELAY: Duration = Duration::from_secs(15);

/// The result of the latest tests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Reachability {
    /// Which targets cannot be reached.
    pub(crate) error: Option<String>,
    pub(crate) preemption: Preemption,
}

/// Keeps `result` up to date. While `is_challenging`, all groups are tested.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    configs: watch::Receiver<Arc<VirtualRouter>>,
    is_challenging: watch::Receiver<bool>,
    result: watch::Sender<Reachability>,
) -> Infallible {
    let mut histories = BTreeMap::<String, History>::new();
    loop {
        let router = Arc::clone(&configs.borrow());
        let tests_all = *is_challenging.borrow();
        let groups = groups(&router, &registry.snapshot());
        let delay = groups.values().map(Group::preempt_delay).max().unwrap_or_default();

        let mut tests = JoinSet::new();
        for (subject, group) in groups {
            let history = histories.get(&subject).copied().unwrap_or_default();
            tests.spawn(async move { (subject, group.update(history, tests_all).await) });
        }
        histories = tests.join_all().await.into_iter().collect();

        let lost = histories.iter().find(|(_, history)| history.failed_tests >= MAX_FAILED_TESTS);
        let error = lost.map(|(subject, _)| format!("it cannot reach any target {subject}"));
        let is_blocked = histories.values().any(|history| !history.has_just_passed);
        let latest = Reachability { error, preemption: Preemption { is_blocked, delay } };
        if *result.borrow() != latest {
            result.send_replace(latest);
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Targets of which the machine must reach at least one.
#[derive(Default)]
struct Group {
    /// Those without probes.
    tested: Vec<Arc<Target>>,
    /// How many pass their probes.
    up: u64,
    /// How many fail them.
    down: u64,
    longest_probe_interval: Duration,
}

/// What is known about a group.
#[derive(Clone, Copy, Default)]
struct History {
    /// The sum of its targets' failures. A change starts a test.
    failures: u64,
    failed_tests: u32,
    has_just_passed: bool,
}

impl Group {
    fn add(&mut self, pool: &Pool, is_tcp: bool, is_wanted: fn(&Target) -> bool) {
        // Clients need the address to get the maintenance page.
        if pool.admin_state.maintenance {
            return;
        }
        if let Some(health) = &pool.config.health {
            self.longest_probe_interval = self.longest_probe_interval.max(health.interval);
        }

        for target in pool.targets.iter().filter(|target| is_wanted(target) && !target.is_staged())
        {
            let is_probed = pool.config.health.is_some() && !target.emergency;
            let is_direct = !matches!(target.destination.addr(), DialAddr::Agent(_));
            match target.status() {
                TargetStatus::Disabled | TargetStatus::Leaving | TargetStatus::Draining => {}
                _ if !is_probed && is_tcp && is_direct => self.tested.push(Arc::clone(target)),
                _ if !is_probed => {}
                TargetStatus::Unknown => {}
                TargetStatus::Down(_) | TargetStatus::Unresolved => self.down += 1,
                _ => self.up += 1,
            }
        }
    }

    /// The probes of two machines are up to one interval and its jitter apart.
    fn preempt_delay(&self) -> Duration {
        (self.longest_probe_interval * 7 / 5).clamp(MIN_PREEMPT_DELAY, MAX_PREEMPT_DELAY)
    }

    async fn update(self, before: History, must_test: bool) -> History {
        if self.up > 0 || self.down == 0 && self.tested.is_empty() {
            return History { has_just_passed: true, ..History::default() };
        }

        let failures = self.down + self.tested.iter().map(|target| failures(target)).sum::<u64>();
        let has_new_failures = failures > 0 && failures != before.failures;
        if !must_test && !has_new_failures && before.failed_tests == 0 {
            return History { failures, ..History::default() };
        }

        let has_just_passed = self.test().await;
        let failed_tests = if has_just_passed { 0 } else { before.failed_tests.saturating_add(1) };
        History { failures, failed_tests, has_just_passed }
    }

    /// Whether any target accepts a connection. The most promising ones are tried.
    async fn test(mut self) -> bool {
        self.tested.sort_by_cached_key(|target| {
            (failures(target), target.status() != TargetStatus::Available)
        });

        let mut attempts = JoinSet::new();
        let mut addresses = HashSet::new();
        for target in &self.tested {
            if attempts.len() < MAX_TESTED_TARGETS && addresses.insert(&target.address) {
                let delay = if attempts.is_empty() { Duration::ZERO } else { HEDGE_DELAY };
                attempts.spawn(accepts(target.destination.for_probe(None, CONNECT_TIMEOUT), delay));
            }
        }

        while let Some(attempt) = attempts.join_next().await {
            if matches!(attempt, Ok(true)) {
                return true;
            }
        }
        false
    }
}

/// The groups of a router, by the words that describe their targets.
fn groups(router: &VirtualRouter, snapshot: &Snapshot) -> BTreeMap<String, Group> {
    let mut groups = BTreeMap::<String, Group>::new();
    if router.pools.is_empty() && router.track.is_empty() {
        return groups;
    }

    let used = used_pools(&snapshot.config);
    let without_tcp = pools_without_tcp(snapshot);
    let is_tcp = |pool: &Pool| used.contains(pool.name()) && !without_tcp.contains(pool.name());

    for pool in named_pools(router, snapshot) {
        let group = groups.entry(format!("of pool {}", pool.name())).or_default();
        // `fitness` judges a named pool by its probes, and counts on its emergency target.
        let is_judged = pool.config.health.is_some() || pool.config.emergency.is_some();
        group.add(pool, is_tcp(pool), if is_judged { |_| false } else { |_| true });
    }

    if router.track.iter().any(|name| name == ALL_POOLS) {
        let group = groups.entry("on another machine".to_owned()).or_default();
        for pool in used.iter().filter_map(|name| snapshot.pools.get(*name)) {
            group.add(pool, is_tcp(pool), is_remote);
        }
    }
    groups
}

/// The pools whose targets need not accept TCP connections from this machine.
fn pools_without_tcp(snapshot: &Snapshot) -> HashSet<&PoolName> {
    let mut pools = HashSet::new();
    for listener in &snapshot.config.listeners {
        if matches!(listener.protocol(), Protocol::Udp | Protocol::Dsr | Protocol::Dns) {
            pools.extend(listener.pool());
            pools.extend(listener.routes().iter().flat_map(|route| route.action.pools()));
            pools.extend(
                listener.dns().into_iter().flat_map(|dns| &dns.names).map(|name| &name.pool),
            );
        }
    }
    pools
}

fn is_remote(target: &Target) -> bool {
    let DialAddr::Addresses(addresses) = target.destination.addr() else { return false };
    !addresses.iter().any(|address| address.ip().is_loopback())
}

fn failures(target: &Target) -> u64 {
    let is_unresolved = target.status() == TargetStatus::Unresolved;
    u64::from(target.live.failures_in_a_row()) + u64::from(is_unresolved)
}

/// Whether a connection that is opened after `delay` stays open, or gets a greeting.
async fn accepts(destination: Destination, delay: Duration) -> bool {
    sleep(delay).await;
    let Ok(mut socket) = connect(&destination).await else { return false };

    !matches!(timeout(MIN_OPEN_TIME, socket.read_u8()).await, Ok(Err(_)))
}
