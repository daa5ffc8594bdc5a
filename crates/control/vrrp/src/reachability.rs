//! Whether this machine reaches the targets of the pools that it tracks.
//!
//! A pool is judged by its probes. Without them, it gets a connection test (`connection_test`).

mod connection_test;
mod pools;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{Registry, uptime};
use evenkeel_types::PoolName;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::connection_test::{TestHistory, TestKind};
use self::pools::{Method, WatchedPool};
use crate::standing::{PoolId, PoolRecord, PoolRecords, PoolState};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What is known about the watched pools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Reachability {
    /// Which targets cannot be reached, if that is a named pool or all of `"*"`.
    pub(crate) error: Option<String>,
    /// Whether each pool that counts for the priority is reached, as far as is known.
    pub(crate) pools: BTreeMap<PoolName, bool>,
    pub(crate) records: Arc<PoolRecords>,
    /// A pool is neither reached nor lost, as far as the latest test shows.
    pub(crate) is_testing: bool,
    /// The time within which all machines notice a fault that they share.
    pub(crate) delay: Duration,
}

/// Why pools without probes must be tested although no request has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TestDemand {
    /// This machine is about to preempt the active one.
    pub(crate) is_challenging: bool,
    pub(crate) failing_elsewhere: BTreeSet<PoolId>,
}

/// Keeps `result` up to date.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    configs: watch::Receiver<Arc<VirtualRouter>>,
    demands: watch::Receiver<TestDemand>,
    result: watch::Sender<Reachability>,
) -> Infallible {
    let mut histories = BTreeMap::<PoolName, History>::new();
    let mut has_new_loss = false;
    loop {
        let router = Arc::clone(&configs.borrow());
        let snapshot = registry.snapshot();
        let watched = pools::watched(&router, &snapshot);
        let delay = pools::preempt_delay(&router, &snapshot);
        drop(snapshot);

        // The loss of every pool shows only if the pools without clients are tested too.
        let demand = demands.borrow().clone();
        let tests_all = has_new_loss || demand.is_challenging;
        let lost_before = count_lost(&histories);

        let newcomer = History { is_added: !histories.is_empty(), ..History::default() };
        let mut updates = JoinSet::new();
        for (name, pool) in watched {
            let history = histories.get(&name).copied().unwrap_or(newcomer);
            let ids = [PoolId::of(&name), PoolId::of_share(&name)];
            let must_test = ids.iter().any(|id| demand.failing_elsewhere.contains(id))
                || tests_all && pool.method == Method::Test(TestKind::Connection);
            updates.spawn(async move { (name, history.update(pool, must_test).await) });
        }
        histories = updates.join_all().await.into_iter().collect();
        has_new_loss = count_lost(&histories) > lost_before;

        let latest = summarize(&histories, delay);
        if *result.borrow() != latest {
            result.send_replace(latest);
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// What is known about one pool.
#[derive(Clone, Copy, Default)]
struct History {
    is_named: bool,
    /// `"*"` has gained it after the start, and it has not been reached since. Machines get a new
    /// pool at different times, and its server may not run yet, so it does not count for the priority.
    is_added: bool,
    /// Its probes or tests reach none of its targets.
    is_lost: bool,
    is_testing: bool,
    tests: TestHistory,
    record: PoolRecord,
    /// Whether it has `min_available_percent` of its targets, if that counts.
    share_record: Option<PoolRecord>,
}

impl History {
    async fn update(mut self, pool: WatchedPool, must_test: bool) -> Self {
        let has_proven_target = pool.has_proven_target();
        let tests = std::mem::take(&mut self.tests);
        self.is_testing = false;

        let state = match pool.method {
            _ if pool.targets.is_empty() => PoolState::Untested,
            Method::Probes => pool.state_by_probes(),
            Method::Availability if pool.has_available_target => PoolState::Reached,
            Method::Availability => PoolState::Untested,
            Method::Test(kind) => {
                self.tests = tests.update(pool.targets, kind, must_test).await;
                self.is_testing = match self.tests.state() {
                    PoolState::Untested => kind == TestKind::Connection,
                    state => state == PoolState::Failing,
                };
                self.tests.state()
            }
        };

        self.is_named = pool.is_named;
        self.is_added &= !pool.is_named && !has_proven_target && state != PoolState::Reached;
        self.is_lost =
            state == PoolState::Lost && pool.method != Method::Probes || pool.is_down_by_probes;

        let observe = |mut record: PoolRecord, is_short: bool| {
            // A target that is down stays so for a while after its probes pass again.
            let state = match state {
                PoolState::Failing if pool.is_down_by_probes => state,
                _ if is_short => PoolState::Lost,
                _ => state,
            };
            record.delay = pool.delay;
            record.observe(state, uptime());
            record
        };
        self.record = observe(self.record, pool.is_short);
        self.share_record = pool
            .is_below_share
            .map(|is_short| observe(self.share_record.unwrap_or_default(), is_short));
        self
    }
}

fn count_lost(histories: &BTreeMap<PoolName, History>) -> usize {
    histories.values().filter(|history| history.is_lost).count()
}

fn summarize(histories: &BTreeMap<PoolName, History>, delay: Duration) -> Reachability {
    let counted = || histories.iter().filter(|(_, history)| !history.is_added);
    let named = counted().find(|(_, history)| history.is_named && history.is_lost);
    let mut implied = counted().filter(|(_, history)| !history.is_named).peekable();
    let has_lost_all = implied.peek().is_some() && implied.all(|(_, history)| history.is_lost);

    let error = match named {
        Some((name, _)) => Some(format!("it cannot reach any target of pool {name}")),
        None => has_lost_all.then(|| "it cannot reach any target on another machine".to_owned()),
    };

    let mut records = PoolRecords::new();
    for (name, history) in histories {
        records.insert(PoolId::of(name), history.record);
        records.extend(history.share_record.map(|record| (PoolId::of_share(name), record)));
    }

    Reachability {
        error,
        pools: counted().map(|(name, history)| (name.clone(), !history.is_lost)).collect(),
        records: Arc::new(records),
        is_testing: histories.values().any(|history| history.is_testing),
        delay,
    }
}
