//! `evenkeel pool pause` and `evenkeel pool resume`.

use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{PausePool, Pool, ResumePool, Resumed, pool_path};
use evenkeel_types::PoolName;

use super::deploy::{POLL_INTERVAL, probe_lines};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::fleet::warn_of_other_nodes;
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::progress::Progress;

/// Pauses the pool, and waits for the work in flight.
pub(super) fn pause(
    client: &mut ApiClient,
    name: &PoolName,
    max_wait_ms: Option<u32>,
    drain_timeout: Duration,
) -> Result<Exit, CliError> {
    let path = pool_path(name.as_str());
    let max_wait_s = max_wait_ms.map(|ms| u16::try_from(ms.div_ceil(1_000)).unwrap_or(u16::MAX));
    client.change(
        ChangeRequest::post(&format!("{path}/pause")).with_json(&PausePool { max_wait_s }),
    )?;
    warn_of_other_nodes(client);

    let deadline = Instant::now() + drain_timeout;
    loop {
        // First, because a worker may have been selecting a target as the pause began.
        thread::sleep(POLL_INTERVAL);
        let in_flight = client.read::<Pool>(&path)?.in_flight;
        if in_flight == 0 {
            break;
        }
        if Instant::now() >= deadline {
            output::warning(&format!("{in_flight} still in flight, which a restart will cut"));
            break;
        }
    }
    output::print(&format!("pool {name} is paused\n"))
}

/// Resumes the pool, and fails if no target was healthy.
pub(super) fn resume(
    client: &mut ApiClient,
    name: &PoolName,
    timeout_ms: Option<u32>,
) -> Result<Exit, CliError> {
    let path = format!("{}/resume", pool_path(name.as_str()));
    let progress = Progress::waiting("waiting for a healthy target");
    let Resumed { released, probes } =
        client.submit(ChangeRequest::post(&path).with_json(&ResumePool { timeout_ms }))?;
    drop(progress);
    warn_of_other_nodes(client);

    if !probes.is_empty() {
        let probes = probe_lines(&probes);
        return Err(CliError::failed(format!(
            "pool {name} has resumed, but no target is healthy{probes}"
        )));
    }
    output::print(&format!("pool {name} has resumed, with {released} waiting\n"))
}
