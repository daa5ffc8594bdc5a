//! `evenkeel pool` and `evenkeel maintenance`: change the admin state of a whole pool.

use std::io::IsTerminal;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{EditPool, PREFIX, Pool, pool_path};
use evenkeel_types::PoolName;

use crate::cli::{DrainAction, GlobalArgs, MaintenanceCommand, PoolCommand};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::connection::close_served;
use crate::commands::target::{POLL_INTERVAL, drain_report};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::table::pool_state;

/// Begins or ends a drain, and prints the result.
pub(crate) fn run(global: &GlobalArgs, command: &PoolCommand) -> Result<Exit, CliError> {
    let client = &mut ApiClient::new(global)?;
    let (PoolCommand::Drain { place, .. } | PoolCommand::Enable(place)) = command;
    let draining = Some(matches!(command, PoolCommand::Drain { .. }));
    let state = edit(client, &place.pool, EditPool { draining, maintenance: None })?;
    output::print(&match command {
        PoolCommand::Drain { wait: true, timeout, then, .. } => {
            wait_for_drain(client, &place.pool, *timeout, *then)?
        }
        PoolCommand::Drain { then: Some(DrainAction::Close), .. } => {
            state + &close(client, &place.pool)?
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

fn wait_for_drain(
    client: &mut ApiClient,
    name: &PoolName,
    timeout: Option<Duration>,
    then: Option<DrainAction>,
) -> Result<String, CliError> {
    let mut report = drain_report(std::io::stdout().is_terminal(), output::print_more);
    let begun = Instant::now();
    loop {
        let pools = fetch_pools(client, name)?;
        if pools.is_empty() {
            return Ok(format!("pool {name} no longer exists\n"));
        }
        let in_flight: u64 = pools.iter().map(|pool| pool.in_flight + pool.waiting).sum();
        if pools.iter().any(|pool| !pool.draining) {
            return Err(CliError::failed(format!(
                "pool {name} is no longer draining: it was enabled; {in_flight} in flight"
            )));
        }
        let left = timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
        report(in_flight, left)?;
        if in_flight == 0 {
            return Ok(format!("drained pool {name}\n"));
        }
        if left.is_some_and(|left| left.is_zero()) {
            if then == Some(DrainAction::Close) {
                return close(client, name);
            }
            return Err(CliError::failed(format!(
                "pool {name} still has {in_flight} in flight, and continues to drain; wait longer, or add --then close"
            )));
        }
        thread::sleep(left.map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL)));
    }
}

fn close(client: &mut ApiClient, name: &PoolName) -> Result<String, CliError> {
    let pools = fetch_pools(client, name)?;
    pools.iter().map(|pool| close_served(client, Some(&pool.name), None)).collect()
}

/// The pool and, if it is a wildcard pool, the pools of its endpoints.
fn fetch_pools(client: &mut ApiClient, name: &PoolName) -> Result<Vec<Pool>, CliError> {
    let mut pools: Vec<Pool> = client.read(&format!("{PREFIX}/pools"))?;
    pools.retain(|pool| {
        PoolName::parse_pool_or_endpoint(&pool.name)
            .is_ok_and(|own| own == *name || own.is_endpoint_of(name))
    });
    Ok(pools)
}
