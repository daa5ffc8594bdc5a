//! `evenkeel pool` and `evenkeel maintenance`: change the admin state of a whole pool.

pub(crate) mod deploy;
mod pause;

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
    let place = match command {
        PoolCommand::Drain { place, .. } | PoolCommand::Enable(place) => place,
        PoolCommand::Pause { place, max_wait, drain_timeout } => {
            return pause::pause(client, &place.pool, *max_wait, *drain_timeout);
        }
        PoolCommand::Resume { place, timeout } => {
            return pause::resume(client, &place.pool, *timeout);
        }
    };

    let draining = Some(matches!(command, PoolCommand::Drain { .. }));
    let state = edit(client, &place.pool, EditPool { draining, maintenance: None })?;
    output::print(&match command {
        PoolCommand::Drain { wait: true, timeout, idle, then, .. } => {
            let options = WaitOptions { timeout: *timeout, idle: *idle, then: *then };
            let mut report = drain_report(std::io::stdout().is_terminal(), output::print_more);
            Drain::Pool(&place.pool).wait(client, options, &mut report)?
        }
        PoolCommand::Drain { then: Some(DrainAction::Close), .. } => {
            state + &Drain::Pool(&place.pool).close(client)?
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
    let maintenance = Some(matches!(command, MaintenanceCommand::On(_)));
    output::print(&edit(client, &place.pool, EditPool { draining: None, maintenance })?)
}

fn edit(client: &mut ApiClient, name: &PoolName, edit: EditPool) -> Result<String, CliError> {
    let pool: Pool =
        client.submit(ChangeRequest::patch(&pool_path(name.as_str())).with_json(&edit))?;
    Ok(format!("{}\n", output::sanitize(&pool_state(&pool))))
}
