//! `evenkeel vrrp`: control virtual routers.

use std::thread::sleep;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{PREFIX, VirtualRouter, give_up_path};

use crate::cli::{GlobalArgs, Vrrp};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Exceeds the longest drain, and the wait for a backup at the usual intervals.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes the running process give the addresses up, and waits for the result. A script may stop
/// the machine next.
pub(crate) fn run(global: &GlobalArgs, args: &Vrrp) -> Result<Exit, CliError> {
    let Vrrp::GiveUp { name } = args;
    let mut client = ApiClient::new(global)?;
    let before = status(&mut client, name.as_str());
    client.change(ChangeRequest::post(&give_up_path(name.as_str())))?;

    let began = Instant::now();
    while began.elapsed() < HANDOVER_TIMEOUT
        && let Some(before) = &before
        && let Some(latest) = status(&mut client, name.as_str())
    {
        if latest.role != "active" {
            return output::print(&format!("{name}: this machine has given up the addresses\n"));
        }
        if latest.since != before.since {
            output::warning(&format!(
                "{name}: no other machine has taken the addresses over, so this one keeps them"
            ));
            return Ok(Exit::Ok);
        }
        sleep(POLL_INTERVAL);
    }

    output::print(&format!(
        "{name}: the addresses are being handed over to another machine; see `evenkeel status vrrp`\n"
    ))
}

/// `None` if it cannot be read, which does not affect the give-up.
fn status(client: &mut ApiClient, name: &str) -> Option<VirtualRouter> {
    let routers: Vec<VirtualRouter> = client.read(&format!("{PREFIX}/vrrp")).ok()?;
    routers.into_iter().find(|router| router.name == name)
}
