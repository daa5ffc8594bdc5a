//! `evenkeel fleet init`: divides the files of a running balancer, and upgrades it into its fleet.

use std::path::Path;

use evenkeel_admin_api::{PREFIX, ProblemKind, Status, Upgrade};
use evenkeel_server::{FleetInit, FleetInitError};

use crate::client::{ApiClient, ApiError, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use crate::progress::Progress;

pub(super) fn run(
    client: &mut ApiClient,
    file: Option<&Path>,
    dry_run: bool,
) -> Result<Exit, CliError> {
    let status: Status = client.read(&format!("{PREFIX}/status"))?;
    check_process(&status)?;

    let file = file.or(status.config_file.as_deref().map(Path::new));
    let file = file.ok_or_else(|| CliError::failed("the balancer has no configuration file"))?;
    let init = match FleetInit::plan(file) {
        Ok(init) => init,
        Err(FleetInitError::Load(error)) => return output::config_error(error),
        Err(error) => return Err(CliError::failed(error.to_string())),
    };
    if dry_run {
        return output::print(&init.shared);
    }

    // A process without a fleet rejects that reload.
    if init.is_watched && status.fleet.is_some() {
        return Err(CliError::failed(
            "with `watch = true`, the node would reload its files without their sites; turn it off first",
        ));
    }

    upgrade(client, &init)?;
    let status: Status = super::read_patiently(client, &format!("{PREFIX}/status"))?;
    let Some(fleet) = status.fleet else {
        return Err(undo(&init, &format!("the balancer does not use {}", file.display())));
    };

    init.finish();
    output::print(&format!(
        "node {} serves revision {} of fleet {}\n\
         `evenkeel fleet show` prints what has moved out of its files, whose backups are in {}\n",
        sanitize(&fleet.node),
        fleet.revision,
        sanitize(&fleet.name),
        sanitize(&init.backup_folder().to_string_lossy()),
    ))
}

fn check_process(status: &Status) -> Result<(), CliError> {
    if status.fleet.as_ref().is_some_and(|fleet| fleet.revision > 0) && status.ready {
        return Err(CliError::failed(
            "this node has joined its fleet already; change the sites with `evenkeel fleet apply`",
        ));
    }

    let unsaved = ProblemKind::UnsavedChanges.to_string();
    if status.problems.iter().any(|problem| problem.kind == unsaved) {
        return Err(CliError::failed(
            "the balancer has changes that its file lacks; without [fleet] in the file, save them \
             or reload",
        ));
    }
    Ok(())
}

fn upgrade(client: &mut ApiClient, init: &FleetInit) -> Result<(), CliError> {
    init.write().map_err(|error| undo(init, &error.to_string()))?;

    let _progress = Progress::waiting("waiting for the new process");
    match client.submit::<Upgrade>(ChangeRequest::post(&format!("{PREFIX}/upgrade"))) {
        Ok(_) => Ok(()),
        Err(error @ ApiError::Rejected(_)) => Err(undo(init, &CliError::from(error).message)),
        // The new process may be serving, and a later start needs the divided files.
        Err(error) => Err(CliError::failed(format!(
            "{error}\nthe files are divided; unless `evenkeel fleet status` lists this node, run `evenkeel upgrade`"
        ))),
    }
}

fn undo(init: &FleetInit, cause: &str) -> CliError {
    CliError::failed(match init.undo() {
        Ok(()) => format!("{cause}\nthe files are as they were, and the balancer keeps serving"),
        Err(error) => {
            format!("{cause}\n{error}; see the backups in {}", init.backup_folder().display())
        }
    })
}
