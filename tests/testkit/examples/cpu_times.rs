//! A runner for cargo that prints the CPU time of each test, with all the processes that it starts.
//! `.ci/cpu-times` calls it. It needs Linux.
//!
//! Each test runs in a process of its own, below a second copy of this program, which adopts the
//! test's orphans and reads the time of its children.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "a test tool")]

use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use rustix::process::{WaitOptions, wait};

const ONE_TEST: &str = "--one-test";
const MAX_PARALLEL_TESTS: usize = 16;
/// How long the processes that a test has killed may take to end.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let has_passed = match &arguments[..] {
        [mode, executable, test] if mode == ONE_TEST => run_one(executable, test),
        [executable, filters @ ..] => run_all(executable, filters),
        [] => false,
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_all(executable: &str, filters: &[String]) -> bool {
    let list = Command::new(executable).args(filters).arg("--list").output().unwrap();
    let has_passed = AtomicBool::new(list.status.success());

    let list = String::from_utf8(list.stdout).unwrap();
    let tests = Mutex::new(list.lines().filter_map(|line| line.strip_suffix(": test")));
    let next_test = || tests.lock().unwrap().next().map(str::to_owned);

    thread::scope(|scope| {
        for _ in 0..MAX_PARALLEL_TESTS {
            scope.spawn(|| {
                while let Some(test) = next_test() {
                    has_passed.fetch_and(run_when_admitted(executable, &test), Relaxed);
                }
            });
        }
    });
    has_passed.into_inner()
}

/// The test kit admits threads that are named like tests, until they end.
fn run_when_admitted(executable: &str, test: &str) -> bool {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([ONE_TEST, executable, test]);

    let thread = thread::Builder::new().name(format!("::{test}")).spawn(move || {
        evenkeel_testkit::admit_test();
        command.status().unwrap().success()
    });
    thread.unwrap().join().unwrap()
}

fn run_one(executable: &str, test: &str) -> bool {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap();

    let started = Instant::now();
    let output =
        Command::new(executable).args(["--include-ignored", "--exact", test]).output().unwrap();
    let elapsed = started.elapsed().as_secs_f64();
    wait_for_orphans();

    let file_name = Path::new(executable).file_name().unwrap().to_string_lossy();
    let suite = file_name.split('-').next().unwrap();
    println!("{:7.2} {elapsed:7.2} {suite} {test}", cpu_seconds_of_children());

    if !output.status.success() {
        eprintln!("{}", String::from_utf8_lossy(&output.stdout));
    }
    output.status.success()
}

fn wait_for_orphans() {
    let deadline = Instant::now() + ORPHAN_TIMEOUT;
    while let Ok(ended) = wait(WaitOptions::NOHANG)
        && Instant::now() < deadline
    {
        if ended.is_none() {
            thread::sleep(Duration::from_millis(5));
        }
    }
}

/// The fields `cutime` and `cstime` of `proc_pid_stat(5)`.
fn cpu_seconds_of_children() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    fields.skip(13).take(2).map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}
