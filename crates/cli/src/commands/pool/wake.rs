//! `evenkeel pool wake`.

use std::thread;

use evenkeel_admin_api::{Pool, SleepStatus, pool_path};
use evenkeel_types::PoolName;

use super::deploy::POLL_INTERVAL;
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::progress::Progress;

/// Wakes the pool's application, and waits for the result. `sleep.timeout` limits that wait.
pub(super) fn wake(client: &mut ApiClient, name: &PoolName) -> Result<Exit, CliError> {
    let path = pool_path(name.as_str());
    client.change(ChangeRequest::post(&format!("{path}/wake")))?;

    let progress = Progress::waiting("waiting for the application");
    let is_awake = loop {
        // First, because the pool may still show the failure of an earlier start.
        thread::sleep(POLL_INTERVAL);
        match client.read::<Pool>(&path)?.sleep {
            Some(SleepStatus::Awake) | None => break true,
            Some(SleepStatus::Failed) => break false,
            Some(SleepStatus::Stopping | SleepStatus::Asleep | SleepStatus::Starting) => {}
        }
    };
    drop(progress);

    if !is_awake {
        let message =
            format!("the application of pool {name} does not start; `evenkeel status` says why");
        return Err(CliError::failed(message));
    }
    output::print(&format!("pool {name} is awake\n"))
}
