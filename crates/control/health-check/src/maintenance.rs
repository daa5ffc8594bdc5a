//! Timer-driven maintenance tasks.

use std::time::Duration;

use evenkeel_state::{Registry, uptime};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// How often affinity tables are checked for expired entries.
const AFFINITY_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The most entries removed per shard each time, which locks the shard for some microseconds.
/// Leftover entries do no harm: a look-up recognises expired ones, and a full table evicts its
/// oldest.
const MAX_EXPIRED_PER_SHARD: usize = 256;
/// The shortest pause between two polls of the registry, in case a deadline is in the past.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How often to look for parts of earlier snapshots that the workers have let go of.
const RETIRED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the registry at its next deadline, and after every change.
pub(crate) async fn poll(registry: &Registry) {
    let mut changes = registry.subscribe();
    loop {
        drop(changes.borrow_and_update());
        let pause = registry.poll().map(|at| at.saturating_sub(uptime()).max(MIN_POLL_INTERVAL));
        let has_retired = registry.published().free_retired();
        tokio::select! {
            () = sleep(RETIRED_POLL_INTERVAL), if has_retired => {}
            _ = changes.changed() => {}
            () = registry.deferred() => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Removes clients that have not been seen for too long.
pub(crate) async fn expire_affinity(registry: &Registry) {
    let mut ticks = interval(AFFINITY_EXPIRY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let snapshot = registry.snapshot();
        let pools = snapshot.pools_with_affinity_table();
        for clients in pools.iter().filter_map(|pool| pool.clients.as_ref()) {
            clients.expire(uptime(), MAX_EXPIRED_PER_SHARD);
        }
    }
}
