//! `evenkeel cache`: purge stored responses.

use evenkeel_admin_api::{CachePurge, PREFIX, Purged};

use crate::cli::{CacheCommand, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Fails if a node may still have the responses.
pub(crate) fn run(global: &GlobalArgs, command: CacheCommand) -> Result<Exit, CliError> {
    let CacheCommand::Purge(scope) = command;
    let prefix = if scope.all { Some("/".to_owned()) } else { scope.prefix };
    let body = CachePurge { url: scope.url, prefix, tag: scope.tag };

    let mut client = ApiClient::new(global)?;
    let purged: Purged =
        client.submit(ChangeRequest::post(&format!("{PREFIX}/cache/purge")).with_json(&body))?;

    let noun = if purged.removed == 1 { "response" } else { "responses" };
    let others = match &purged.confirmed_nodes[..] {
        [] => String::new(),
        nodes => format!(" here; also purged on {}", sanitize(&nodes.join(", "))),
    };
    let on_disk =
        if purged.also_on_disk { " from memory, and all that match from the disk" } else { "" };
    let exit = output::print(&format!("removed {} {noun}{on_disk}{others}\n", purged.removed))?;

    match purged.unconfirmed_nodes {
        0 => Ok(exit),
        count => Err(CliError::failed(format!(
            "{count} of the other nodes did not confirm the purge; each applies it when it reaches this process again"
        ))),
    }
}
