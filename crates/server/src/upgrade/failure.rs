//! Finds out why the new process of an upgrade does not serve.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use evenkeel_net::FdChannel;
use evenkeel_net::process::DetachableChild;

use crate::upgrade::protocol::MAX_ERROR_BYTES;

/// How long a process that has failed may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// In every release, part of the error of a program that has started, but has no old process.
const NO_OLD_PROCESS: &str = "cannot use the sockets that were passed";

/// Why this process keeps serving. It is displayed as one line.
#[derive(Debug, thiserror::Error)]
#[error("{}", [std::slice::from_ref(summary), problems].concat().join("; "))]
pub(crate) struct UpgradeError {
    pub(crate) summary: String,
    /// The lines of the error that the new process has reported.
    pub(crate) problems: Vec<String>,
}

impl UpgradeError {
    pub(super) fn new(summary: impl Display) -> Self {
        Self { summary: summary.to_string(), problems: Vec::new() }
    }
}

/// Ends the process, and describes its failure. `rerun` starts it again, in case it has reported no
/// error.
pub(super) fn describe(
    child: &mut DetachableChild,
    error: &io::Error,
    rerun: Option<Command>,
) -> UpgradeError {
    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
        child.kill();
        return UpgradeError::new("the new process did not start serving in time, and was stopped");
    }
    let status = wait(child);
    let has_failed = status.is_some_and(|status| status.code().is_some_and(|code| code != 0));
    let reported = error.get_ref().map(ToString::to_string);
    let own = reported.or_else(|| capture_error(rerun.filter(|_| has_failed)?, status));
    let status = status.map(|status| format!(" ({status})")).unwrap_or_default();
    match own {
        Some(own) => UpgradeError {
            summary: format!("the new process has ended{status}"),
            problems: own.trim().lines().map(str::to_owned).collect(),
        },
        None => UpgradeError::new(format!("the new process has ended{status}; see the log")),
    }
}

/// The dynamic linker writes its errors only to standard error. That cannot be
/// captured in the first run, since a process that succeeds keeps it. The second run gets no
/// sockets, so it cannot start serving.
fn capture_error(mut command: Command, expected: Option<ExitStatus>) -> Option<String> {
    let (ours, theirs) = FdChannel::pair().ok()?;
    ours.set_timeout(EXIT_TIMEOUT).ok()?;
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(OwnedFd::from(theirs));
    let mut child = DetachableChild::spawn(command, false).ok()?;
    let mut output = Vec::new();
    let begun = Instant::now();
    while output.len() < MAX_ERROR_BYTES
        && begun.elapsed() < EXIT_TIMEOUT
        && let Ok(Some((more, _))) = ours.receive()
    {
        output.extend(more);
    }
    drop(ours);
    let text = String::from_utf8_lossy(&output).into_owned();
    (wait(&mut child) == expected && !text.is_empty() && !text.contains(NO_OLD_PROCESS))
        .then_some(text)
}

/// Kills the process unless it exits in time.
fn wait(child: &mut DetachableChild) -> Option<ExitStatus> {
    let begun = Instant::now();
    while matches!(child.try_wait(), Ok(None)) && begun.elapsed() < EXIT_TIMEOUT {
        std::thread::sleep(Duration::from_millis(2));
    }
    child.kill();
    child.try_wait().ok()?
}
