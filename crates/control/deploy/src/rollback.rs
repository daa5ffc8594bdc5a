//! Ends the connections of a canary that was rolled back.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{FlowCommand, Registry, TargetOrigin};
use evenkeel_types::TargetId;
use tokio::time::{Instant, sleep};

/// It also gives every worker time to see the rollback.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Lets the targets finish their work until the timeout, and closes what is left.
pub(crate) async fn drain(
    registry: &Registry,
    pool: &str,
    mut targets: HashSet<TargetId>,
    timeout: Duration,
) {
    let deadline = Instant::now() + timeout;

    while !targets.is_empty() {
        sleep(POLL_INTERVAL).await;

        // One that has been deployed or added again keeps its connections.
        let snapshot = registry.snapshot();
        let members = snapshot.listed_pool(pool).map_or(&[][..], |pool| &pool.targets);
        targets.retain(|id| {
            members.iter().any(|one| one.id == *id && one.listing == TargetOrigin::Delisted)
        });

        if Instant::now() >= deadline {
            let connections = registry.connections();
            connections.close_served(&targets);
            connections.flows.execute(FlowCommand::CloseServed(Arc::new(targets))).await;
            return;
        }
    }
}
