//! Shows another service that this process runs.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::SecretUrl;
use evenkeel_state::Registry;
use tokio::time::sleep;

use crate::delivery;

const INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Fewer failures in a row are no problem.
const MAX_FAILURES: u32 = 3;

/// Runs until it is dropped.
pub(crate) async fn run(url: SecretUrl, registry: Arc<Registry>) {
    let mut failures = 0_u32;
    loop {
        let error = delivery::get(&url, &registry).await.err().map(|error| error.to_string());
        failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
        *registry.notifications().heartbeat_error.lock() =
            if failures >= MAX_FAILURES { error } else { None };

        sleep(if (1..MAX_FAILURES).contains(&failures) { RETRY_INTERVAL } else { INTERVAL }).await;
    }
}
