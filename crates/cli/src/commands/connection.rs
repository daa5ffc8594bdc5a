//! `evenkeel connection`: act on open client connections.

use evenkeel_admin_api::{Closed, connection_path, connections_path};
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::PoolName;

use crate::cli::{Connection, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Cuts the connection, or those that a pool or a target serves.
pub(crate) fn run(global: &GlobalArgs, connection: &Connection) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let Connection::Close { id, pool, target } = connection;
    let message = match id {
        Some(id) => {
            client.change(ChangeRequest::delete(&connection_path(id)))?;
            format!("closed {id}\n")
        }
        None => {
            let address = target.as_ref().map(ToString::to_string);
            close_served(&mut client, pool.as_ref().map(PoolName::as_str), address.as_deref())?
        }
    };
    output::print(&message)
}

/// Cuts all connections served by the pool, the target or both, and returns how many there were.
pub(crate) fn close_served(
    client: &mut ApiClient,
    pool: Option<&str>,
    target: Option<&str>,
) -> Result<String, CliError> {
    let Closed { closed } =
        client.submit(ChangeRequest::delete(&connections_path(pool, target)))?;
    let of = target.map_or_else(String::new, |target| format!(" of {target}"));
    let within = pool.map_or_else(String::new, |pool| format!(" in {pool}"));
    Ok(format!("closed {}{of}{within}\n", plural(closed, "connection")))
}
