//! Compatibility with released versions: what a release offered must keep working. See `README.md`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin_api;
mod behaviour;
mod cli;
mod config;
mod docker_labels;
mod json_output;
mod library;
mod logs;
mod metrics;
mod mixed_versions;
mod peers;
mod release;
mod restored;
mod scripts;
mod sdk;
mod stored;
mod stored_state;
mod surface;
mod traffic;
mod upgrade_state;

use std::process::Command;

use evenkeel_testkit::Evenkeel;
use evenkeel_tests::binary;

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

/// The value of `--api` for this proxy.
fn admin_url(proxy: &Evenkeel) -> String {
    format!("unix:{}/admin.sock", proxy.dir().display())
}
