//! `evenkeel rollback`: return to an earlier configuration.

use evenkeel_admin_api::{Outlasts, PREFIX, Revision};

use crate::cli::{GlobalArgs, RollbackArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::{config::plan, config::reload};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Prints what has changed, what would, or which configurations there are.
pub(crate) fn run(global: &GlobalArgs, args: &RollbackArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    if args.list {
        let earlier: Vec<Revision> = client.read(&format!("{PREFIX}/revisions"))?;
        let text: String = earlier.iter().map(listed).collect();
        return output::print(if text.is_empty() {
            "there is no earlier configuration\n"
        } else {
            &text
        });
    }
    let path = format!("{PREFIX}/rollback?steps={}&dry_run={}", args.steps, args.dry_run);
    let changes = client.submit(ChangeRequest::post(&path))?;
    if args.dry_run {
        return output::print(&plan::render(&changes));
    }

    let is_unsaved = client.outlasts() == Some(Outlasts::Nothing);
    let lasts = if is_unsaved { "until the next reload; the file was not changed\n" } else { "" };
    output::print(&(reload::render(&changes) + lasts))
}

fn listed(revision: &Revision) -> String {
    let changes: String =
        revision.changes.iter().map(|change| format!("      {}\n", sanitize(change))).collect();
    format!(
        "{:>2}  in use until {}, replaced by these changes:\n{changes}",
        revision.steps,
        sanitize(&revision.until)
    )
}
