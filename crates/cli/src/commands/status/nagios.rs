//! `evenkeel status --nagios`: the problems, with the output and the exit codes of a Nagios plugin.

use std::process::ExitCode;

use evenkeel_admin_api::{PREFIX, Problem, Severity, Status};

use crate::cli::{self, GlobalArgs};
use crate::client::ApiClient;
use crate::output::{self, CliError, sanitize};

pub(crate) fn run(global: &GlobalArgs, args: &cli::Status) -> ExitCode {
    let problems = match read_problems(global, args) {
        Ok(problems) => problems,
        Err(error) => return finish(3, "UNKNOWN", &[&error.message]),
    };

    let messages: Vec<_> = problems.iter().map(|problem| problem.message.as_str()).collect();
    match problems.first().map(|worst| worst.severity) {
        Some(Severity::Critical) => finish(2, "CRITICAL", &messages),
        Some(Severity::Warning) => finish(1, "WARNING", &messages),
        Some(Severity::Notice) => finish(0, "OK", &messages),
        None => finish(0, "OK", &["There are no problems."]),
    }
}

fn read_problems(global: &GlobalArgs, args: &cli::Status) -> Result<Vec<Problem>, CliError> {
    let mut client = ApiClient::new(global)?;
    client.set_node(args.node.as_ref());

    let status: Status = client.read(&format!("{PREFIX}/status"))?;
    Ok(status.problems)
}

fn finish(code: u8, word: &str, messages: &[&str]) -> ExitCode {
    // Nagios takes what follows a bar for performance data.
    let lines = messages.iter().flat_map(|message| message.lines());
    let lines: Vec<_> = lines.map(|line| sanitize(line).replace('|', "/")).collect();

    let _ = output::print(&format!("EVENKEEL {word}: {}\n", lines.join("\n")));
    ExitCode::from(code)
}
