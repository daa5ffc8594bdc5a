//! Runs the commands of the tutorial in one shell, and compares their output with the page.
//!
//! A `toml` block is saved as `evenkeel.toml`. In a `console` block, `$ ` begins a command, and the
//! lines up to the next one are its output. Free ports replace those on the page.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_testkit::{
    AdminClient, ChildProcess, ReservedPort, TempDir, command, need, reserve_port, wait_until,
};

use super::helpers::{STEP_TIMEOUT, code_blocks, repository_path, retry};
use crate::stalls::retry_if_stalled;
use crate::support::binary;

/// The addresses on the page, except that of the admin API, which its commands do not name.
const ADDRESSES: [&str; 4] =
    ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082", "127.0.0.1:8083"];

/// The probe timeout in the tutorial's configuration, which a healthy server must meet.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A shell that reads commands from a named pipe. Dropping it kills everything that it started.
struct Shell {
    process: ChildProcess,
    input: File,
    commands_run: Cell<usize>,
    files: TempDir,
}

impl Shell {
    fn start(admin: &ReservedPort) -> Self {
        let files = TempDir::new();
        let root = files.path();
        fs::create_dir(root.join("work")).unwrap();
        symlink(binary(), root.join("evenkeel")).unwrap();
        assert!(command("mkfifo").arg(root.join("input")).status().unwrap().success());
        // Opening a pipe for writing alone would block until the shell opens it.
        let input = File::options().read(true).write(true).open(root.join("input")).unwrap();
        let mut bash = command("bash");
        bash.arg(root.join("input"))
            .current_dir(root.join("work"))
            .env_clear()
            .env("HOME", root)
            .env("PATH", format!("{}:{}", root.display(), std::env::var("PATH").unwrap()))
            .env("EVENKEEL_ADMIN", format!("http://{admin}"));
        let process = ChildProcess::spawn(bash).unwrap();
        Self { process, input, commands_run: Cell::new(0), files }
    }

    fn config_path(&self) -> PathBuf {
        self.files.path().join("work/evenkeel.toml")
    }

    /// Runs a command, which must succeed and print what the pattern describes.
    fn run(&self, command: &str, pattern: &str) -> Result<(), String> {
        let number = self.commands_run.replace(self.commands_run.get() + 1);
        let file = self.files.path().join(format!("output-{number}"));
        let marker = format!("command {number} exited with ");
        // The page omits the logs of background processes and the shell's messages about jobs.
        let is_job_control = command.ends_with('&') || command.starts_with("wait");
        let redirect = if is_job_control { ">&2" } else { "2>&1" };
        let script =
            format!("{{ {command}\n}} >'{}' {redirect}; echo \"{marker}$?\"\n", file.display());
        (&self.input).write_all(script.as_bytes()).unwrap();
        let result = self.process.wait_stdout(&marker, STEP_TIMEOUT);
        let result = result.unwrap_or_else(|| panic!("`{command}` does not finish"));
        let output = fs::read_to_string(file).unwrap();
        if result.ends_with(" 0") && output_matches(pattern, &output) {
            Ok(())
        } else {
            Err(format!("$ {command}\n{output}({result}), but the tutorial shows:\n{pattern}"))
        }
    }
}

/// In the pattern, a line `…` matches any number of lines, and `…` within a line any text.
fn output_matches(pattern: &str, output: &str) -> bool {
    let line_matches = |pattern: &&str, line: &&str| {
        let [pattern, line] = [pattern, line].map(|text| text.chars().collect::<Vec<_>>());
        wildcard_match(&pattern, &line, &'…', &char::eq)
    };
    let [pattern, output] = [pattern, output].map(|text| text.lines().collect::<Vec<_>>());
    wildcard_match(&pattern, &output, &"…", &line_matches)
}

/// Whether the items match the pattern, in which `wildcard` stands for any number of them.
fn wildcard_match<T: PartialEq>(
    pattern: &[T],
    items: &[T],
    wildcard: &T,
    is_match: &impl Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return items.is_empty() };
    let rest_matches = |from: usize| wildcard_match(rest, &items[from..], wildcard, is_match);
    if first == wildcard {
        (0..=items.len()).any(rest_matches)
    } else {
        items.first().is_some_and(|item| is_match(first, item)) && rest_matches(1)
    }
}

/// Waits for what a reader, who types slowly, can rely on after this command.
fn wait_until_settled(command: &str, admin_port: &ReservedPort) {
    let admin = AdminClient::new(admin_port.addr(), None);
    if let Some(arguments) = command.strip_prefix("evenkeel origin ") {
        let address = arguments.split(' ').next().unwrap();
        wait_until(command, STEP_TIMEOUT, || TcpStream::connect(address).is_ok());
    } else if command.starts_with("evenkeel run ") {
        wait_until(command, STEP_TIMEOUT, || {
            TcpStream::connect(admin_port.addr()).is_ok()
                && admin.request("GET", "/ready", "").status == 200
        });
    } else if command.starts_with("curl ") {
        // curl may exit before the balancer has counted the request as finished.
        admin.assert_idle();
    }
}

#[test]
#[ignore = "needs curl"]
fn the_commands_print_what_the_tutorial_shows() {
    need!("bash", "curl", "mkfifo");
    retry_if_stalled(SHORTEST_TIMEOUT, run_tutorial);
}

fn run_tutorial() {
    let mut page = fs::read_to_string(repository_path("docs/getting-started/tutorial.md")).unwrap();
    let ports = ADDRESSES.map(|_| reserve_port());
    for (address, port) in ADDRESSES.iter().zip(&ports) {
        page = page.replace(address, &port.to_string());
    }
    let site = reserve_port();
    page = page.replace("localhost:8443", &format!("localhost:{}", site.addr().port()));
    let admin = reserve_port();
    let shell = Shell::start(&admin);
    let mut commands = 0;
    for block in code_blocks(&page) {
        for rest in block.text.split("127.0.0.1:").skip(1) {
            let is_replaced =
                ports.iter().any(|port| rest.starts_with(&port.addr().port().to_string()));
            assert!(is_replaced, "line {}: add the block's addresses to ADDRESSES", block.line);
        }
        if block.language == "toml" {
            let config = format!("{}\n[admin]\nbind = '{admin}'\n", block.text);
            fs::write(shell.config_path(), config).unwrap();
            continue;
        }
        assert_eq!(block.language, "console", "line {}: this block cannot be run", block.line);
        for step in format!("\n{}", block.text).split("\n$ ").skip(1) {
            let (command, pattern) = step.split_once('\n').unwrap_or((step, ""));
            // Stats and health states lag behind. Other commands change state, and run once.
            if command.starts_with("evenkeel status") {
                retry(|| shell.run(command, pattern));
            } else {
                shell.run(command, pattern).unwrap_or_else(|error| panic!("{error}"));
            }
            wait_until_settled(command, &admin);
            commands += 1;
        }
    }
    assert!(commands > 15, "only {commands} commands were found");
    // The tutorial's last step must stop everything that it started.
    shell.run("wait", "").unwrap();
    assert_eq!(shell.process.process_tree(), [shell.process.pid()]);
}

#[test]
fn only_an_ellipsis_matches_other_output() {
    assert!(output_matches("one\n…\nb … d\n…", "one\r\nx\ny\nb c d\n"));
    assert!(!output_matches("one\n…", "two\none\n"));
    assert!(!output_matches("one", "one\ntwo\n"));
    assert!(!output_matches("a … c", "a b\nc\n"));
    assert!(!output_matches("", "error\n"));
}
