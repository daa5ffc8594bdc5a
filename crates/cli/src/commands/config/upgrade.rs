//! `evenkeel upgrade`: replace the running process without refusing connections.

use evenkeel_admin_api::{PREFIX, Plan, Upgrade};
use serde::Deserialize;

use crate::cli::GlobalArgs;
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::progress::Progress;

/// The major and minor version of the oldest process that can hand over to this program.
const OLDEST_VERSION: [u32; 2] = [0, 9];

/// The part of the status that every release has.
#[derive(Deserialize)]
struct Running {
    version: String,
}

/// Waits until the new process serves.
pub(crate) fn run(global: &GlobalArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    // The request for the upgrade reports an API that cannot be used.
    if let Ok(Running { version }) = client.read(&format!("{PREFIX}/status"))
        && is_too_old(&version)
    {
        return Err(CliError::failed(format!(
            "the running process has version {}, and an upgrade needs 0.9.0 or later; restart it instead",
            output::sanitize(&version)
        )));
    }

    let progress = Progress::waiting("waiting for the new process");
    let Upgrade { pid } = client.submit(ChangeRequest::post(&format!("{PREFIX}/upgrade")))?;
    drop(progress);

    // Only the new release knows which lines it treats differently. Without a file, there are none.
    let dry_run = format!("{PREFIX}/reload?dry_run=1");
    if let Ok(plan) = ApiClient::new(global)?.submit::<Plan>(ChangeRequest::post(&dry_run)) {
        super::reload::print_hints(&plan);
    }
    output::print(&format!("process {pid} is now serving; the old one finishes its connections\n"))
}

fn is_too_old(version: &str) -> bool {
    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.lt(OLDEST_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_before_0_9_are_too_old() {
        let versions = ["0.1.0", "0.8.0", "0.9.0", "0.10.0-rc.1", "1.0.0"];
        assert_eq!(versions.map(is_too_old), [true, true, false, false, false]);
    }
}
