//! Runs commands of the command line to their end.

use std::process::Command;
use std::time::Duration;

use evenkeel_testkit::{ChildProcess, Evenkeel};

use crate::binary;

/// Longer than a command waits for the process it talks to, which may have ten thousand routes to
/// check on a busy machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(130);

/// The output of a command, and its exit code.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    /// Returns stdout; panics unless the command succeeded without warnings or errors. Hints and
    /// progress do not count.
    #[track_caller]
    pub fn expect_success(self) -> String {
        let reports = self
            .stderr
            .lines()
            .any(|line| !line.starts_with("hint: ") && !line.ends_with(" so far"));
        assert!(self.code == Some(0) && !reports, "{self:?}");
        self.stdout
    }

    /// The error that it printed; panics unless it ended with this exit code and without a result.
    #[track_caller]
    pub fn expect_failure(self, code: i32) -> String {
        assert!(self.code == Some(code) && self.stdout.is_empty(), "{self:?}");
        assert!(!self.stderr.is_empty(), "it ended with {code} and said nothing");
        self.stderr
    }
}

/// The warnings and errors of a process on standard error, one line each.
pub fn logged_problems(proxy: &Evenkeel) -> Vec<String> {
    let is_one = |line: &&str| line.contains(" warn: ") || line.contains(" error: ");
    proxy.stderr().lines().filter(is_one).map(str::to_owned).collect()
}

/// Runs a command to its end.
#[track_caller]
pub fn run_cli(args: &[&str]) -> CommandOutput {
    run_cli_with_env(args, &[])
}

/// Runs a command with these variables to its end. The test's own environment cannot direct it to
/// another process.
#[track_caller]
pub fn run_cli_with_env(args: &[&str], env: &[(&str, &str)]) -> CommandOutput {
    let mut command = Command::new(binary());
    command
        .args(args)
        .env_remove("EVENKEEL_ADMIN")
        .env_remove("EVENKEEL_ADMIN_TOKEN")
        .env("NO_COLOR", "1");
    command.envs(env.iter().copied());
    let running = ChildProcess::spawn(command).unwrap();
    let code = running.wait_exit(COMMAND_TIMEOUT).code();
    CommandOutput { code, stdout: running.stdout(), stderr: running.stderr() }
}

/// Runs a command that talks to this process.
#[track_caller]
pub fn run_cli_on(proxy: &Evenkeel, args: &[&str]) -> CommandOutput {
    let api = proxy.admin.addr().to_string();
    run_cli(&[args, &["--api", api.as_str()]].concat())
}

/// Waits until the proxy reports that a target has served its first client, a state change that is
/// published, too.
#[track_caller]
pub fn wait_served(proxy: &Evenkeel) {
    proxy.admin.wait_event("the first client to be told of", |event| event.reason == "served");
}
