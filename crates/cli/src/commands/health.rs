//! `evenkeel health`: the health check of a container.

use evenkeel_admin_api::Health;

use crate::cli::GlobalArgs;
use crate::client::ApiClient;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Asks the health socket if one is named, and otherwise the admin API.
pub(crate) fn run(global: &GlobalArgs) -> Result<Exit, CliError> {
    match global.api.is_empty().then(evenkeel_server::query_health).flatten() {
        Some(health) => health.map_err(|error| CliError::failed(sanitize(&error.to_string())))?,
        None => drop(ApiClient::new(global)?.read::<Health>("/ready")?),
    }
    output::print("healthy\n")
}
