//! What users have stored, what the manual names, and working together with the last release. See
//! `README.md`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod behaviour;
mod exit_codes;
mod json;
mod mixed_versions;
mod names;
mod peers;
mod release;
mod stored;
mod upgrade_state;
mod upgrade_versions;

use std::process::Command;

use evenkeel_testkit::Evenkeel;
use evenkeel_tests::binary;
use serde_json::Value;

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

/// The output of a command with `--json`.
fn query(proxy: &Evenkeel, args: &[&str]) -> Value {
    let mut command = command(args);
    command.args(["--json", "--api", &admin_url(proxy)]).current_dir(proxy.dir());
    serde_json::from_str(&stdout(&mut command)).unwrap()
}
