//! `evenkeel ban`: add or lift a ban.

use evenkeel_admin_api::{Ban, NewBan, PREFIX, segment};
use evenkeel_telemetry::humanize::age;

use crate::cli::{BanCommand, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Prints one line for each ban.
pub(crate) fn run(global: &GlobalArgs, command: &BanCommand) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let (BanCommand::Add { scope, .. } | BanCommand::Remove(scope)) = command;
    let listener = scope.listener.as_ref().map(ToString::to_string);
    let line = |ban: &Ban, state: &str| {
        let place = ban.listener.as_deref().unwrap_or("all listeners");
        format!("{}\n", sanitize(&format!("{} is {state} on {place}", ban.network)))
    };
    output::print(&if let BanCommand::Add { duration, .. } = command {
        let new =
            NewBan { network: scope.network.clone(), listener, expires_in_s: duration.as_secs() };
        let ban: Ban =
            client.submit(ChangeRequest::post(&format!("{PREFIX}/bans")).with_json(&new))?;
        line(&ban, &format!("banned for {}", age(ban.expires_in_s)))
    } else {
        let filter =
            listener.map(|name| format!("&listener={}", segment(&name))).unwrap_or_default();
        let path = format!("{PREFIX}/bans?network={}{filter}", segment(&scope.network));
        let lifted: Vec<Ban> = client.submit(ChangeRequest::delete(&path))?;
        lifted.iter().map(|ban| line(ban, "no longer banned")).collect()
    })
}
