//! Whether this machine reaches the targets of pools without probes, and those of `track = "*"`.
//!
//! A pool is judged by its probes. Without them, a pool of HTTP listeners gets a connection test
//! (`connection_test`), and a pool of a TCP listener is judged by the connections of its clients
//! (`client_connections`), because an unknown server may punish a connection without a login.

mod client_connections;
mod connection_test;
mod pools;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{Registry, uptime};
use evenkeel_types::PoolName;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::client_connections::{ClientHistory, ClientSample};
use self::connection_test::TestHistory;
use self::pools::{Method, WatchedPool};
use crate::election::{Preemption, Rank};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What is known about the watched pools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Reachability {
    /// Which targets cannot be reached, if that is a named pool or all of `"*"`.
    pub(crate) error: Option<String>,
    /// Whether each pool is reached, as far as is known.
    pub(crate) pools: BTreeMap<PoolName, bool>,
    pub(crate) preemption: Preemption,
}

/// Keeps `result` up to date.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    configs: watch::Receiver<Arc<VirtualRouter>>,
    rank: watch::Receiver<Rank>,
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

        // Machines can be compared only if each also knows about the pools that have no clients.
        let rank = *rank.borrow();
        let must_test = has_new_loss || rank == Rank::Challenging;
        let lost_before = count_lost(&histories);

        let newcomer = History { is_added: !histories.is_empty(), ..History::default() };
        let mut updates = JoinSet::new();
        for (name, pool) in watched {
            let history = histories.get(&name).copied().unwrap_or(newcomer);
            updates.spawn(async move { (name, history.update(pool, rank, must_test).await) });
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
    /// pool at different times, and its server may not run yet, so it cannot be lost.
    is_added: bool,
    is_lost: bool,
    /// Neither reachable nor lost, as far as the latest test shows.
    is_undecided: bool,
    tests: TestHistory,
    clients: ClientHistory,
}

impl History {
    async fn update(self, pool: WatchedPool, rank: Rank, must_test: bool) -> Self {
        let is_added = self.is_added && !pool.is_named && !pool.has_proven_target();
        let mut next = Self { is_named: pool.is_named, is_added, ..Self::default() };
        if pool.targets.is_empty() {
            return next;
        }

        match pool.method {
            Method::Probes => next.is_lost = pool.fails_all_probes(),
            Method::ConnectionTest => {
                next.tests = self.tests.update(pool.targets, must_test).await;
                next.is_lost = next.tests.is_lost();
                next.is_undecided = !next.is_lost && !next.tests.has_just_passed();
            }
            Method::ClientConnections => {
                next.clients = self.clients;
                next.clients.handle_sample(ClientSample::of(&pool.targets), rank, uptime());
                next.is_lost = next.clients.is_lost();
            }
        }

        next.is_added &= !next.tests.has_just_passed();
        next.is_lost &= !next.is_added;
        next
    }
}

fn count_lost(histories: &BTreeMap<PoolName, History>) -> usize {
    histories.values().filter(|history| history.is_lost).count()
}

fn summarize(histories: &BTreeMap<PoolName, History>, delay: Duration) -> Reachability {
    let named = histories.iter().find(|(_, history)| history.is_named && history.is_lost);
    let mut implied = histories.values().filter(|history| !history.is_named).peekable();
    let has_lost_all = implied.peek().is_some() && implied.all(|history| history.is_lost);

    let error = match named {
        Some((name, _)) => Some(format!("it cannot reach any target of pool {name}")),
        None => has_lost_all.then(|| "it cannot reach any target on another machine".to_owned()),
    };

    let is_blocked = histories.values().any(|history| history.is_undecided);
    let is_unproven = histories.values().any(|history| history.clients.is_unproven());
    let pools = histories.iter().map(|(name, history)| (name.clone(), !history.is_lost)).collect();
    Reachability { error, pools, preemption: Preemption { is_blocked, is_unproven, delay } }
}
