//! `evenkeel notify`: sends a test message, or mutes notifications.

use evenkeel_admin_api::{Mute, NewMute, PREFIX, segment};

use crate::cli::{GlobalArgs, NotifyCommand};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

pub(crate) fn run(global: &GlobalArgs, command: &NotifyCommand) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;

    match command {
        // The running process sends it, because its user and sandbox decide whether that works.
        NotifyCommand::Test => {
            client.change(ChangeRequest::post(&format!("{PREFIX}/notify/test")))?;
            output::print("the receiver has accepted a test message\n")
        }
        NotifyCommand::Mute { site, expires_in } => {
            let path = mute_path(site.as_deref());
            let body = NewMute { expires_in_s: expires_in.as_secs() };
            let mute = client.submit(ChangeRequest::put(&path, String::new()).with_json(&body))?;
            output::print(&mute_line(&mute))
        }
        NotifyCommand::Unmute { site } => {
            client.change(ChangeRequest::delete(&mute_path(site.as_deref())))?;
            output::print("the mute has ended\n")
        }
    }
}

pub(crate) fn mute_line(Mute { site, until }: &Mute) -> String {
    let scope = if site == "*" { String::new() } else { format!(" of {}", sanitize(site)) };
    format!("notifications{scope} are muted until {}\n", sanitize(until))
}

fn mute_path(site: Option<&str>) -> String {
    format!("{PREFIX}/notify/mutes/{}", segment(site.unwrap_or("*")))
}
