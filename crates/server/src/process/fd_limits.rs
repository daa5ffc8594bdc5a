//! Budgets this process's file descriptors. When they run out, new clients wait, while the admin
//! API, reloads and logs keep working.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::{descriptor_limit, reserve_descriptors, wait_for_descriptor_shortage};
use evenkeel_state::{Limit, Registry};
use tracing::warn;

/// A shortage is reported at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Reserves descriptors for the control plane that workers may not use.
pub(crate) fn reserve_for_control_plane() {
    let limit = descriptor_limit();
    // For reloads, new listeners, probes and look-ups.
    let others = (limit / 16).clamp(16, 64);
    reserve_descriptors(api_connections(limit) + others);
}

/// Maximum number of concurrent admin API connections. It is low when descriptors are scarce, so
/// that idle API connections cannot starve clients.
pub(crate) fn max_api_connections() -> usize {
    usize::try_from(api_connections(descriptor_limit())).unwrap_or(usize::MAX)
}

fn api_connections(limit: u64) -> u64 {
    (limit / 16).clamp(8, 256)
}

/// Reports when clients have to wait for descriptors.
pub(crate) async fn report_shortage(registry: Arc<Registry>) {
    loop {
        wait_for_descriptor_shortage().await;
        registry.limits().report(Limit::Descriptors, "");

        let limit = descriptor_limit();
        warn!(
            "the limit of {limit} descriptors is reached: new connections wait; raise LimitNOFILE= of the \
             service, or `ulimit -n`"
        );
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}
