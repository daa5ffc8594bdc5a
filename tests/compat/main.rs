//! Compatibility with released versions: what a release offered must keep working. See `README.md`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin_api;
mod cli;
mod config;
mod library;
mod logs;
mod metrics;
mod mixed_versions;
mod restored;
mod saved_files;
mod sdk;
mod stored_state;
mod surface;
mod traffic;

use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_tests::binary;

/// The path of a file that was frozen at release 0.1.0.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/v0.1.0").join(name)
}

/// A command for the binary, with an empty environment.
fn command(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args).env_clear();
    command
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
