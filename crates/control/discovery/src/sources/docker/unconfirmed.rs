//! Removes the containers that stop while their daemon cannot be reached.
//!
//! A daemon that restarts stops its containers, and starts them in any order before its API responds. An
//! address that has failed meanwhile may therefore return as that of another container. With `live-restore`
//! none fails, and all stay in use.

use std::collections::HashMap;
use std::time::Duration;

use evenkeel_state::{Registry, Target, has_containers};
use evenkeel_types::Reason;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Passes the IDs of the containers that cannot be reached to `remove`, until that returns true. `ids` has
/// the ID of each container by its name.
pub(super) async fn remove_unreachable(
    registry: &Registry,
    ids: &HashMap<String, String>,
    mut remove: impl FnMut(&[String]) -> bool,
) {
    loop {
        let snapshot = registry.snapshot();
        let pools = snapshot.pools.values().filter(|pool| has_containers(&pool.config));
        let failed = pools.flat_map(|pool| &pool.targets).filter(|target| is_unreachable(target));
        let failed: Vec<_> =
            failed.filter_map(|target| ids.get(target.name.as_ref()?.as_str())).cloned().collect();
        if !failed.is_empty() && remove(&failed) {
            return;
        }

        drop(snapshot);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_unreachable(target: &Target) -> bool {
    use Reason::{ConnectRefused, ConnectTimeout, ProbeRefused, ProbeTimeout, Unreachable};

    let live = &target.live;
    let has_failed_dial = live.failures_in_a_row() > 0
        && matches!(live.last_failure(), Some(ConnectRefused | ConnectTimeout | Unreachable));
    has_failed_dial
        || matches!(target.status().reason(), Some(ProbeRefused | ProbeTimeout | Unreachable))
}
