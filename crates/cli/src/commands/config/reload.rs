//! `evenkeel reload`: make the running process read its configuration again; and
//! `evenkeel confirm`.

use evenkeel_admin_api::{FileFaults, PREFIX, Plan};
use evenkeel_config::duration_text;
use evenkeel_telemetry::humanize::{age, plural};

use crate::cli::{GlobalArgs, ReloadArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Prints what changed, with hints on standard error. If the reload is rejected, the error lists
/// every problem. A certificate file that cannot be used is an error too.
pub(crate) fn run(global: &GlobalArgs, args: &ReloadArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let query =
        args.confirm.map(|time| format!("?confirm={}", duration_text(time))).unwrap_or_default();
    let mut plan: Plan = client.submit(ChangeRequest::post(&format!("{PREFIX}/reload{query}")))?;

    let errors = std::mem::take(&mut plan.certificate_errors);
    plan.hints.retain(|hint| !errors.iter().any(|error| hint.contains(error)));
    output::print(&render(&plan))?;
    if errors.is_empty() { Ok(Exit::Ok) } else { Err(unused_files(&errors, plan.file_faults)) }
}

/// A renewal hook must notice that its certificate is not served.
fn unused_files(errors: &[String], faults: Option<FileFaults>) -> CliError {
    errors.iter().for_each(|error| output::eprint(&format!("error: {}\n", sanitize(error))));

    if faults.is_some_and(|faults| faults.permission_denied) {
        output::eprint(
            "hint: a reload reads files as the balancer's user; give that user access. With \
             [privileges], a restart as root is enough\n",
        );
    }

    let has_only_certificates = faults.is_some_and(|faults| !faults.list_or_database);
    let what = if has_only_certificates { "certificate file" } else { "file" };
    CliError::failed(format!(
        "the reload could not use {}; the last valid content stays in use, and all else was applied",
        plural(errors.len(), what)
    ))
}

/// Keeps the configuration that waits for a confirmation.
pub(crate) fn confirm(global: &GlobalArgs) -> Result<Exit, CliError> {
    ApiClient::new(global)?.change(ChangeRequest::post(&format!("{PREFIX}/confirm")))?;
    output::print("confirmed: the configuration stays\n")
}

/// The warning that so many seconds are left for a confirmation.
pub(crate) fn unconfirmed(left_s: u64) -> String {
    format!(
        "this configuration will be rolled back in {}, unless you run: evenkeel confirm",
        age(left_s)
    )
}

/// What changed, a line each. Hints go to standard error.
pub(crate) fn render(plan: &Plan) -> String {
    print_hints(plan);
    let mut lines: Vec<String> = plan.changes.iter().map(|change| sanitize(change)).collect();
    if lines.is_empty() {
        lines.push("nothing changed".to_owned());
    }
    if plan.needs_restart {
        lines.push("some changes take effect only after a restart of evenkeel".to_owned());
    }
    lines.extend(plan.rollback_in_s.map(unconfirmed));
    lines.extend(
        plan.fleet_revision.map(|revision| format!("stored as revision {revision} of the fleet")),
    );
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Writes the hints and warnings to standard error.
pub(crate) fn print_hints(plan: &Plan) {
    plan.hints.iter().for_each(|hint| output::eprint(&format!("hint: {}\n", sanitize(hint))));
    plan.warnings.iter().for_each(|warning| output::warning(&sanitize(warning)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_printed_one_per_line() {
        assert_eq!(render(&Plan::default()), "nothing changed\n");
        let plan = Plan {
            changes: vec!["pool app: weight".into()],
            needs_restart: true,
            ..Plan::default()
        };
        assert_eq!(
            render(&plan),
            "pool app: weight\nsome changes take effect only after a restart of evenkeel\n"
        );
    }
}
