//! `evenkeel pool` and `evenkeel maintenance`: change the admin state of a whole pool.

pub(crate) mod deploy;
mod drain_deadline;
mod old_targets;
mod pause;
mod wake;

use std::io::IsTerminal;

use evenkeel_admin_api::{EditPool, Pool, pool_path};
use evenkeel_types::PoolName;

use crate::cli::{DrainAction, GlobalArgs, MaintenanceCommand, PoolCommand};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::drain::{Drain, WaitOptions, drain_report};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::table::pool_state;

/// Begins or ends a drain or a pause, and prints the result.
pub(crate) fn run(global: &GlobalArgs, command: &PoolCommand) -> Result<Exit, CliError> {
    let client = &mut ApiClient::new(global)?;
    let (PoolCommand::Drain { place, .. }
    | PoolCommand::Enable(place)
    | PoolCommand::Wake(place)
    | PoolCommand::Pause { place, .. }
    | PoolCommand::Resume { place, .. }) = command;
    let name = match command {
        PoolCommand::Enable(_) => resolve_or_absent(client, &place.pool)?,
        _ => resolve(client, &place.pool)?,
    };

    match command {
        PoolCommand::Drain { .. } | PoolCommand::Enable(_) => {}
        PoolCommand::Wake(_) => return wake::wake(client, &name),
        PoolCommand::Pause { max_wait, drain_timeout, .. } => {
            return pause::pause(client, &name, *max_wait, *drain_timeout);
        }
        PoolCommand::Resume { timeout, .. } => {
            return pause::resume(client, &name, *timeout);
        }
    }

    let draining = Some(matches!(command, PoolCommand::Drain { .. }));
    let state = edit(client, &name, EditPool { draining, maintenance: None })?;
    output::print(&match command {
        PoolCommand::Drain { wait: true, timeout, idle, then, .. } => {
            let options = WaitOptions { timeout: *timeout, idle: *idle, then: *then };
            let mut report = drain_report(std::io::stdout().is_terminal(), output::print_more);
            Drain::Pool(&name).wait(client, options, &mut report)?
        }
        PoolCommand::Drain { then: Some(DrainAction::Close), .. } => {
            state + &Drain::Pool(&name).close(client)?
        }
        _ => state,
    })
}

/// Begins or ends maintenance, and prints the result.
pub(crate) fn maintenance(
    global: &GlobalArgs,
    command: &MaintenanceCommand,
) -> Result<Exit, CliError> {
    let client = &mut ApiClient::new(global)?;
    let (MaintenanceCommand::On(place) | MaintenanceCommand::Off(place)) = command;
    let name = match command {
        MaintenanceCommand::On(_) => resolve(client, &place.pool)?,
        MaintenanceCommand::Off(_) => resolve_or_absent(client, &place.pool)?,
    };
    let maintenance = Some(matches!(command, MaintenanceCommand::On(_)));
    output::print(&edit(client, &name, EditPool { draining: None, maintenance })?)
}

/// Asks the balancer which pool is meant.
fn resolve(client: &mut ApiClient, pool_or_site: &str) -> Result<PoolName, CliError> {
    let pool: Pool = client.read(&pool_path(pool_or_site))?;
    PoolName::parse_pool_or_endpoint(&pool.name)
        .map_err(|error| CliError::failed(error.to_string()))
}

/// Like [`resolve`], for a change that ends an order. Such an order may wait for a pool that is away.
fn resolve_or_absent(client: &mut ApiClient, pool_or_site: &str) -> Result<PoolName, CliError> {
    resolve(client, pool_or_site)
        .or_else(|error| PoolName::parse_pool_or_endpoint(pool_or_site).or(Err(error)))
}

fn edit(client: &mut ApiClient, name: &PoolName, edit: EditPool) -> Result<String, CliError> {
    let pool: Pool =
        client.submit(ChangeRequest::patch(&pool_path(name.as_str())).with_json(&edit))?;
    super::fleet::warn_of_other_nodes(client);
    Ok(format!("{}\n", output::sanitize(&pool_state(&pool))))
}
