//! Runs git and cargo.

use std::path::Path;
use std::process::Command;
use std::{env, io};

use crate::tidy::TaskResult;

pub(crate) fn git(directory: &Path) -> Command {
    let mut git = Command::new("git");
    git.current_dir(directory);
    git
}

/// The cargo that started us, so that a toolchain override applies.
pub(crate) fn cargo(directory: &Path) -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(directory);
    cargo
}

/// Builds and runs the load benchmark.
pub(crate) fn bench(root: &Path) -> Command {
    let mut cargo = cargo(Path::new("."));
    cargo
        .args(["run", "--quiet", "--release", "--manifest-path"])
        .arg(root.join("bench/load/Cargo.toml"))
        .arg("--");
    cargo
}

/// Runs a command to completion. Returns its standard output, if that is piped.
pub(crate) fn execute(command: &mut Command) -> TaskResult<String> {
    let output = command.spawn().and_then(std::process::Child::wait_with_output);
    let output = output.map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed ({})", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(crate) fn path_error(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}
