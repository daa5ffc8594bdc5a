//! Health checks that run an external program.

use std::fs::File;
use std::io::pipe;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Duration;

use evenkeel_config::{duration_text, is_script_argument, is_shell_safe};
use evenkeel_types::{Destination, DialAddr, Reason};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::ProbeError;

/// How much of the program's output is kept for the error message. The rest is read and discarded.
const MAX_OUTPUT_BYTES: usize = 512;

/// Why a program has not succeeded.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// It cannot be run, or has failed. The message has the first line of its output.
    #[error("{0}")]
    Failed(String),
    /// This process lacks descriptors, processes or memory.
    #[error("no process can be started")]
    NoResources,
}

/// Kills a program and everything that it started, unless it has ended.
struct ProcessGroupGuard(Option<Pid>);

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // The process has not been reaped yet, so its PID cannot have been reused.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Runs a program until it ends. Dropping this kills it, with everything that it started.
pub(crate) async fn run(command: &[String], target: &Destination) -> Result<(), ProbeError> {
    let words = substitute_placeholders(command, target)?;
    execute(&words, &mut Vec::new()).await
}

/// Runs a program with its arguments, as a probe would. Dropping this kills it, with everything
/// that it started.
///
/// # Errors
/// See [`ProgramError`].
pub async fn run_program(words: Vec<String>) -> Result<(), ProgramError> {
    execute(&words, &mut Vec::new()).await.map_err(program_error)
}

/// Like [`run_program`], but it is killed after this time, and an error has all of the output that is kept.
///
/// # Errors
/// See [`ProgramError`].
pub async fn run_program_within(words: &[String], time: Duration) -> Result<(), ProgramError> {
    let mut output = Vec::new();
    let ended = timeout(time, execute(words, &mut output)).await;
    let output = String::from_utf8_lossy(&output);
    let mut lines = output.lines().map(str::trim).filter(|line| !line.is_empty());

    let mut message = match ended.map(|result| result.map_err(program_error)) {
        Ok(Err(ProgramError::Failed(message))) => {
            // The message has the first line already.
            lines.next();
            message
        }
        Ok(other) => return other,
        Err(_) => {
            let program = words.first().map_or("", String::as_str);
            format!("{program:?} has not ended within {}", duration_text(time))
        }
    };
    for line in lines {
        message.push_str("; ");
        message.push_str(line);
    }
    Err(ProgramError::Failed(message))
}

fn program_error(error: ProbeError) -> ProgramError {
    match error {
        ProbeError::Target { reason, detail } => {
            ProgramError::Failed(detail.unwrap_or_else(|| reason.to_string()))
        }
        ProbeError::Full { detail } => ProgramError::Failed(detail),
        ProbeError::Local => ProgramError::NoResources,
    }
}

async fn execute(words: &[String], output_bytes: &mut Vec<u8>) -> Result<(), ProbeError> {
    let Some((program, arguments)) = words.split_first() else { return Err(ProbeError::Local) };
    let failed = |error: std::io::Error| match Errno::from_io_error(&error) {
        // Running out of descriptors, processes or memory does not count against the target.
        Some(Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::NOMEM) => ProbeError::Local,
        _ => ProbeError::with_detail(
            Reason::ProbeCommand,
            format!("{program:?} cannot be run: {error}"),
        ),
    };
    let (reader, writer) = pipe().map_err(failed)?;
    let mut child = {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        // systemd logs a warning for each `systemctl` that reports to it in our place.
        command.env_remove("NOTIFY_SOCKET");
        command.stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        // This drops our ends of the pipe.
        command.spawn().map_err(failed)?
    };
    let mut group =
        ProcessGroupGuard(child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)));
    let mut output = Receiver::from_file(File::from(OwnedFd::from(reader))).map_err(failed)?;
    let mut piece = [0; 1024];
    let mut is_open = true;
    let status = loop {
        tokio::select! {
            read = output.read(&mut piece), if is_open => match read {
                Ok(0) | Err(_) => is_open = false,
                Ok(length) => append_output(output_bytes, &piece[..length]),
            },
            status = child.wait() => break status.map_err(failed)?,
        }
    };
    group.0 = None;
    // Drain the remaining output. A leftover child process may still hold the pipe open, so do not
    // wait for EOF.
    while let Ok(length @ 1..) = output.try_read(&mut piece)
        && output_bytes.len() < MAX_OUTPUT_BYTES
    {
        append_output(output_bytes, &piece[..length]);
    }
    if status.success() {
        return Ok(());
    }
    let output_bytes = String::from_utf8_lossy(output_bytes);
    let output_bytes = output_bytes
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty())
        .map_or(String::new(), |line| format!(": {line}"));
    Err(ProbeError::with_detail(
        Reason::ProbeCommand,
        format!("{program:?} ended with {status}{output_bytes}"),
    ))
}

fn append_output(output_bytes: &mut Vec<u8>, piece: &[u8]) {
    let room = MAX_OUTPUT_BYTES.saturating_sub(output_bytes.len());
    output_bytes.extend_from_slice(&piece[..piece.len().min(room)]);
}

/// Fails instead of putting shell syntax into a script: socket paths can come from the admin API.
fn substitute_placeholders(
    command: &[String],
    target: &Destination,
) -> Result<Vec<String>, ProbeError> {
    let (host, port) = match target.addr() {
        DialAddr::Addresses(addresses) => {
            addresses.first().map_or_else(Default::default, |address| {
                (address.ip().to_string(), address.port().to_string())
            })
        }
        DialAddr::Unix(path) => (path.display().to_string(), String::new()),
        DialAddr::Agent(agent) => (agent.to_string(), String::new()),
    };
    let is_code = |(index, word): (usize, &String)| {
        is_script_argument(command, index) && !is_literal_in(word, &host)
    };
    if command.iter().enumerate().any(is_code) {
        let detail = format!("{host:?} is not safe in a script; pass {{host}} as an argument");
        return Err(ProbeError::with_detail(Reason::ProbeCommand, detail));
    }
    Ok(command.iter().map(|word| word.replace("{port}", &port).replace("{host}", &host)).collect())
}

/// Whether `host` stays one literal word wherever the script has `{host}`.
fn is_literal_in(script: &str, host: &str) -> bool {
    script.match_indices("{host}").all(|(at, _)| {
        let is_quoted = script[..at].ends_with(['\'', '"']);
        if is_quoted { host.split(' ').all(is_shell_safe) } else { is_shell_safe(host) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn target() -> Destination {
        Destination::new(
            DialAddr::Addresses(Arc::new(["[2001:db8::1]:80".parse().unwrap()])),
            None,
            Duration::ZERO,
        )
    }

    async fn shell(script: &str) -> Result<(), ProbeError> {
        let words = ["sh", "-c", script, "{host}", "{port}"].map(str::to_owned);
        timeout(Duration::from_secs(20), run(&words, &target())).await.expect("it ends")
    }

    fn error_detail(result: Result<(), ProbeError>) -> String {
        match result {
            Err(ProbeError::Target { reason: Reason::ProbeCommand, detail: Some(what) }) => what,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn exit_status_decides_and_first_line_is_reported() {
        assert_eq!(shell("test $0 = 2001:db8::1 && test $1 = 80").await, Ok(()));
        assert_eq!(
            error_detail(shell("echo; echo no disk >&2; exit 3").await),
            "\"sh\" ended with exit status: 3: no disk"
        );
        assert!(
            error_detail(run(&["/nonexistent".to_owned()], &target()).await)
                .contains("cannot be run")
        );
        // More than fits into a pipe.
        let flood = error_detail(shell("head -c 1000000 /dev/zero | tr '\\0' x; exit 1").await);
        assert!(flood.len() < MAX_OUTPUT_BYTES + 100, "{}", flood.len());
    }

    #[test]
    fn shell_syntax_reaches_arguments_but_not_scripts() {
        for (path, command, is_allowed) in [
            ("/run/a.sock", &["sh", "-c", "test -S {host}"][..], true),
            ("/run/$(id)", &["sh", "-c", "test -S {host}"], false),
            ("/run/a';id;'", &["env", "bash", "-ec", "test -S '{host}'"], false),
            ("/run/a b", &["sh", "-c", "test -S {host}"], false),
            ("/run/a b", &["sh", "-c", "test -S '{host}'"], true),
            ("/run/$(id)", &["sh", "-c", "test -S \"$1\"", "sh", "{host}"], true),
            ("/run/$(id)", &["test", "-e", "{host}"], true),
        ] {
            let address = DialAddr::Unix(Arc::from(std::path::Path::new(path)));
            let target = Destination::new(address, None, Duration::ZERO);
            let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
            let words = substitute_placeholders(&command, &target);
            assert_eq!(words.is_ok(), is_allowed, "{path} in {command:?}");
        }
    }

    #[tokio::test]
    async fn leftover_child_process_is_ignored() {
        assert_eq!(shell("sleep 30 & exit 0").await, Ok(()));
    }

    #[tokio::test]
    async fn a_program_that_takes_too_long_is_killed_with_all_that_it_started() {
        let dir = evenkeel_testkit::TempDir::new();
        let file = dir.path().join("pids");
        let script =
            format!("sleep 60 & echo $! $$ > {0}.new; mv {0}.new {0}; wait", file.display());
        let words = ["sh".to_owned(), "-c".to_owned(), script];
        let target = target();
        let begun = async {
            while !file.exists() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            ended = run(&words, &target) => panic!("{ended:?}"),
            () = begun => {}
        }
        for pid in std::fs::read_to_string(file).unwrap().split_whitespace() {
            let gone = async {
                // A process that is killed, but not yet waited for by its parent, has no command
                // line.
                while std::fs::read(format!("/proc/{pid}/cmdline"))
                    .is_ok_and(|line| !line.is_empty())
                {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            timeout(Duration::from_secs(20), gone)
                .await
                .unwrap_or_else(|_| panic!("{pid} is still there"));
        }
    }
}
