//! `evenkeel plan`: what a configuration would change in the running process.

use std::path::Path;

use evenkeel_admin_api::{PREFIX, Plan, Status};

use crate::cli::{self, GlobalArgs};
use crate::client::{ApiClient, ApiError, ChangeRequest};
use crate::commands::config::reload;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Prints the changes and their effects, or why a reload would be rejected.
pub(crate) fn run(global: &GlobalArgs, args: &cli::PlanArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let plan = match args.file.as_deref().map(evenkeel_server::read_config_text) {
        None => client.submit(ChangeRequest::post(&format!("{PREFIX}/reload?dry_run=1")))?,
        Some(Ok((text, path))) => of_text(&mut client, text, &path)?,
        Some(Err(error)) => return output::config_error(error),
    };
    if args.json { output::print_json(&plan) } else { output::print(&render(&plan)) }
}

/// The process treats the text as its own file, so positions in problems and hints are rewritten to
/// name `path`.
fn of_text(client: &mut ApiClient, text: String, path: &Path) -> Result<Plan, ApiError> {
    let status: Status = client.read(&format!("{PREFIX}/status"))?;
    let own = format!("{}:", status.config_file.as_deref().unwrap_or("config"));
    let rename = |line: &mut String| {
        if let Some(rest) = line.strip_prefix(&own) {
            *line = format!("{}:{rest}", path.display());
        }
    };
    // With a line end, even an empty file is a body.
    let mut response = client
        .submit::<Plan>(ChangeRequest::put(&format!("{PREFIX}/config?dry_run=1"), text + "\n"));
    if let Err(ApiError::Rejected(detail)) = &mut response {
        detail.problems.iter_mut().for_each(rename);
    }
    let mut plan = response?;
    plan.hints.iter_mut().for_each(rename);
    Ok(plan)
}

/// The result of a dry run. Hints go to standard error.
pub(crate) fn render(plan: &Plan) -> String {
    reload::print_hints(plan);
    let item = |line: &String| format!("  {}\n", sanitize(line));
    let changes: String = plan.changes.iter().map(item).collect();
    let effects: String = plan.effects.iter().map(|effect| item(&effect.text)).collect();
    let mut text = match (changes.is_empty(), effects.is_empty()) {
        (true, true) => "nothing would change\n".to_owned(),
        (false, true) => format!("This would change:\n{changes}"),
        (_, false) => format!("This would change:\n{changes}\nWith this effect:\n{effects}"),
    };

    if !plan.wider_access.is_empty() {
        text.push_str("\nThis admits more clients:\n");
        text.extend(plan.wider_access.iter().map(item));
    }
    text
}
