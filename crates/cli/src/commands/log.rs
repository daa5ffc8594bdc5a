//! `evenkeel log`: show or change the filter of the process log.

use evenkeel_admin_api::{LogStatus, PREFIX, SetLogFilter};
use evenkeel_telemetry::humanize::age;

use crate::cli::{GlobalArgs, LogArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Prints the filter that is in use afterwards.
pub(crate) fn run(global: &GlobalArgs, args: &LogArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let path = format!("{PREFIX}/log");
    let change = match &args.filter {
        Some(filter) => Some(ChangeRequest::put(&path, String::new()).with_json(&SetLogFilter {
            filter: filter.to_string(),
            expires_in_s: args.expires_in.map(|time| time.as_secs()),
        })),
        None => args.reset.then(|| ChangeRequest::delete(&path)),
    };
    let status: LogStatus = match change {
        Some(change) => client.submit(change)?,
        None => client.read(&path)?,
    };
    status.hints.iter().for_each(|hint| output::warning(&sanitize(hint)));
    let filter = sanitize(&status.filter);
    let configured = sanitize(&status.configured);
    output::print(&match status.expires_in_s {
        Some(seconds) => format!("{filter} (back to {configured} in {})\n", age(seconds)),
        None if filter != configured => format!("{filter} (configured: {configured})\n"),
        None => format!("{filter}\n"),
    })
}
