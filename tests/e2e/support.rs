//! Shared by all tests: the binary under test.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use evenkeel_testkit::{Evenkeel, Launcher};
pub(crate) use evenkeel_tests::binary;

/// Skips the current test in the portable build, which lacks this mechanism of Linux.
macro_rules! need_linux {
    ($mechanism:literal) => {
        if $crate::support::is_portable() {
            evenkeel_testkit::skip!("the portable build has no {}", $mechanism);
        }
    };
}
pub(crate) use need_linux;

/// Whether the binary is the portable build, as `.ci/portable` declares.
pub(crate) fn is_portable() -> bool {
    std::env::var_os("EVENKEEL_PORTABLE").is_some()
}

/// Starts the balancer with this configuration.
#[track_caller]
pub(crate) fn start(config: impl Display) -> Evenkeel {
    launch(config).start()
}

/// Runs a command that needs no running process in a folder. Returns whether it succeeded, and all
/// that it printed.
pub(crate) fn run_in(folder: &Path, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(binary());
    let output = command.args(args).current_dir(folder).env("NO_COLOR", "1").output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&printed).into_owned())
}

/// Prepares its start with this configuration, if `start` is not enough.
pub(crate) fn launch(config: impl Display) -> Launcher {
    Launcher::new(binary(), config)
}
