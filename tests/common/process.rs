//! Starts the binary under test.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use evenkeel_testkit::{Evenkeel, Launcher};

use crate::binary;

/// Starts the balancer with this configuration.
#[track_caller]
pub fn start(config: impl Display) -> Evenkeel {
    launch(config).start()
}

/// Runs a command that needs no running process in a folder. Returns whether it succeeded, and all
/// that it printed.
pub fn run_in(folder: &Path, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(binary());
    let output = command.args(args).current_dir(folder).env("NO_COLOR", "1").output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&printed).into_owned())
}

/// Prepares its start with this configuration, if `start` is not enough.
pub fn launch(config: impl Display) -> Launcher {
    Launcher::new(binary(), config)
}
