//! A child process of one test. Its output is captured, and it is killed with its descendants when
//! the handle is dropped.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::wait::{WAIT_TIMEOUT, wait_until};

/// How much output to keep per stream. The rest is read and dropped, so that the process never
/// blocks.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
/// An environment variable that marks every descendant, so that those that outlive the first
/// process are also found and ended.
const MARKER_ENV: &str = "EVENKEEL_TESTKIT_RUN";

/// A running process and its descendants. Killed and reaped on drop.
#[derive(Debug)]
pub struct ChildProcess {
    name: String,
    pid: u32,
    mark: String,
    child: Mutex<Child>,
    stdout: Arc<CapturedOutput>,
    stderr: Arc<CapturedOutput>,
}

impl ChildProcess {
    /// Starts the command in its own process group, with an empty stdin, and captures stdout and
    /// stderr.
    pub fn spawn(mut command: Command) -> std::io::Result<Self> {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        crate::admit_test();
        let mark = format!("{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
        command.env(MARKER_ENV, &mark).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        Ok(Self {
            name: command.get_program().to_string_lossy().into_owned(),
            pid: child.id(),
            mark,
            stdout: CapturedOutput::collect(child.stdout.take().unwrap()),
            stderr: CapturedOutput::collect(child.stderr.take().unwrap()),
            child: Mutex::new(child),
        })
    }

    /// Process id of the first process.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends a signal, such as `signal::SIGHUP`, to the first process, unless it was already
    /// reaped. After `SIGSTOP`, it returns only when the process has stopped.
    pub fn signal(&self, signal: i32) {
        if self.exited().is_some() {
            return;
        }
        send(kill_process, signal, self.pid);

        // The kernel gives the signal to one thread. The others run on until that one is scheduled.
        if signal == libc::SIGSTOP {
            wait_until("all threads to stop", WAIT_TIMEOUT, || has_stopped(self.pid));
        }
    }

    /// Sends a signal to all processes of its group, such as the workers of nginx.
    pub fn signal_group(&self, signal: i32) {
        if self.exited().is_none() {
            send(kill_process_group, signal, self.pid);
        }
    }

    /// The exit status, once it has ended.
    pub fn exited(&self) -> Option<ExitStatus> {
        self.child.lock().unwrap().try_wait().unwrap()
    }

    /// Waits until it ends by itself, and its last output has been read; panics after `timeout`.
    #[track_caller]
    pub fn wait_exit(&self, timeout: Duration) -> ExitStatus {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.exited() {
                // After an upgrade, the new process keeps the pipes open.
                if self.process_tree().is_empty() {
                    self.stdout.wait_for_end();
                    self.stderr.wait_for_end();
                }
                return status;
            }
            assert!(
                Instant::now() < deadline,
                "{} still runs after {timeout:?}\n{}",
                self.name,
                self.stderr()
            );
            thread::sleep(Duration::from_millis(2));
        }
    }

    /// What it wrote to stdout so far.
    pub fn stdout(&self) -> String {
        self.stdout.text.lock().unwrap().0.clone()
    }

    /// What it wrote to stderr so far.
    pub fn stderr(&self) -> String {
        self.stderr.text.lock().unwrap().0.clone()
    }

    /// Waits for a complete line with this text on stderr, and returns it; `None` after `timeout`
    /// or at the end.
    pub fn wait_stderr(&self, text: &str, timeout: Duration) -> Option<String> {
        self.stderr.wait(text, timeout)
    }

    /// Waits for a complete line with this text on stdout, and returns it; `None` after `timeout`
    /// or at the end.
    pub fn wait_stdout(&self, text: &str, timeout: Duration) -> Option<String> {
        self.stdout.wait(text, timeout)
    }

    /// Resident memory in bytes; 0 when it has ended.
    pub fn rss_bytes(&self) -> u64 {
        self.status_field("VmRSS:") * 1024
    }

    /// The highest resident memory so far, in bytes; 0 if it has ended.
    pub fn peak_rss_bytes(&self) -> u64 {
        self.status_field("VmHWM:") * 1024
    }

    /// Resident memory without mapped files, in bytes. How much of the executable is resident
    /// depends on its size and on the page cache, not on what the process allocates.
    pub fn memory_bytes(&self) -> u64 {
        (self.status_field("RssAnon:") + self.status_field("RssShmem:")) * 1024
    }

    /// The highest [`Self::memory_bytes`] so far. The kernel keeps only the peak of the total, so
    /// this is too low by the file pages that were mapped after the peak.
    pub fn peak_memory_bytes(&self) -> u64 {
        let peak = self.peak_rss_bytes().saturating_sub(self.status_field("RssFile:") * 1024);
        peak.max(self.memory_bytes())
    }

    /// Number of threads; 0 when it has ended.
    pub fn threads(&self) -> u64 {
        self.status_field("Threads:")
    }

    /// User and system time in seconds, to a hundredth; 0 when it has ended.
    pub fn cpu_seconds(&self) -> f64 {
        let ticks = stat_field(self.pid, 14).unwrap_or(0) + stat_field(self.pid, 15).unwrap_or(0);
        ticks as f64 / 100.0
    }

    /// Number of open file descriptors; 0 when it has ended.
    pub fn fd_count(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.pid)).map_or(0, Iterator::count)
    }

    /// What its open file descriptors refer to, in any order.
    pub fn descriptors(&self) -> Vec<String> {
        let links = fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten().flatten();
        let lead = |link: fs::DirEntry| fs::read_link(link.path()).ok();
        links.filter_map(lead).map(|to| to.to_string_lossy().into_owned()).collect()
    }

    /// Copies of its TCP connections, whose options can be read. An error if we may not debug it
    /// (`pidfd_getfd(2)`).
    #[cfg(target_os = "linux")]
    pub fn tcp_connections(&self) -> std::io::Result<Vec<TcpStream>> {
        use rustix::io::Errno;
        use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

        let process =
            pidfd_open(Pid::from_child(&self.child.lock().unwrap()), PidfdFlags::empty())?;
        let mut connections = Vec::new();
        for link in fs::read_dir(format!("/proc/{}/fd", self.pid))?.flatten() {
            let number = link.file_name().to_string_lossy().parse::<i32>().unwrap();
            match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                Ok(copy) => connections.push(TcpStream::from(copy)),
                // It was closed in the meantime.
                Err(Errno::BADF) => {}
                Err(error) => return Err(error.into()),
            }
        }
        connections.retain(|copy| copy.peer_addr().is_ok() && copy.nodelay().is_ok());
        Ok(connections)
    }

    /// Only Linux can copy the sockets of another process.
    #[cfg(not(target_os = "linux"))]
    pub fn tcp_connections(&self) -> std::io::Result<Vec<TcpStream>> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// The ids of all its running processes, including descendants that outlived the first.
    pub fn process_tree(&self) -> Vec<u32> {
        let mark = format!("{MARKER_ENV}={}", self.mark);
        // Once the first process is reaped, its id may be reused.
        let group = if self.exited().is_none() { self.pid } else { 0 };
        let ours = |pid: &u32| {
            let environment = environment_of(*pid);
            let marked =
                environment.split(|&byte| byte == 0).any(|variable| variable == mark.as_bytes());
            // Some servers overwrite the mark with their title, but are still in the group.
            let is_related =
                marked || (group != 0 && stat_field(*pid, 5) == Some(u64::from(group)));
            is_related && is_alive(*pid)
        };
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter(ours)
            .collect()
    }

    fn status_field(&self, name: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let family = self.process_tree();
        if self.exited().is_none() {
            // It has not been reaped, so the group's id is still ours.
            send(kill_process_group, libc::SIGKILL, self.pid);
        }
        let mut child = self.child.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let _ = child.kill();
        let _ = child.wait();
        drop(child);
        for pid in self.process_tree() {
            send(kill_process, libc::SIGKILL, pid);
        }
        let deadline = Instant::now() + Duration::from_secs(5);
        while family.iter().any(|&pid| is_alive(pid)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
        if thread::panicking() {
            let stderr = self.stderr();
            let tail: Vec<&str> = stderr.lines().rev().take(40).collect();
            eprintln!("--- the end of what {} wrote to stderr:", self.name);
            tail.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}

/// The environment of a process. While that replaces its program, the kernel shows none or only a
/// part, so this waits for the new one.
fn environment_of(pid: u32) -> Vec<u8> {
    let deadline = Instant::now() + Duration::from_secs(1);
    loop {
        let Ok(bytes) = fs::read(format!("/proc/{pid}/environ")) else { return Vec::new() };

        // Threads of the kernel and processes that have ended have no memory.
        let [memory, start, end] = stat_fields(pid, [23, 50, 51]).map(Option::unwrap_or_default);
        let is_missing = memory > 0 && end == 0 && bytes.is_empty();
        let is_cut = (bytes.len() as u64) < end.saturating_sub(start);

        if !(is_missing || is_cut) || Instant::now() >= deadline {
            return bytes;
        }
        thread::sleep(Duration::from_micros(200));
    }
}

/// Field `n` of `/proc/pid/stat`, counted from 1 as in proc(5). Works only from 4 on, after the
/// name.
fn stat_field(pid: u32, n: usize) -> Option<u64> {
    stat_fields(pid, [n])[0]
}

/// Several such fields, from the same moment.
fn stat_fields<const N: usize>(pid: u32, numbers: [usize; N]) -> [Option<u64>; N] {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();

    // The name in parentheses may contain anything. The state, field 3, follows it.
    numbers.map(|n| stat.rsplit_once(')')?.1.split_whitespace().nth(n - 3)?.parse().ok())
}

/// Whether it is running, and not a zombie waiting for its parent.
fn is_alive(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')')
        .is_some_and(|(_, rest)| !rest.starts_with(" Z") && !rest.starts_with(" X"))
}

/// Whether each of its threads has stopped or ended.
fn has_stopped(pid: u32) -> bool {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.all(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['T', 't', 'Z', 'X']))
    })
}

/// Sends a signal directly, not through a shell: the benchmark sends hundreds per second while it
/// measures. The process may be gone already.
fn send(kill: fn(Pid, Signal) -> rustix::io::Result<()>, signal: i32, pid: u32) {
    let pid = Pid::from_raw(pid.try_into().unwrap()).unwrap();
    let _ = kill(pid, Signal::from_named_raw(signal).unwrap());
}

#[derive(Debug, Default)]
struct CapturedOutput {
    /// The text, and whether the stream has ended.
    text: Mutex<(String, bool)>,
    grown: Condvar,
}

impl CapturedOutput {
    fn collect(from: impl Read + Send + 'static) -> Arc<Self> {
        let output = Arc::new(Self::default());
        let mine = Arc::clone(&output);
        thread::spawn(move || {
            let mut from = BufReader::new(from);
            let mut line = Vec::new();
            while from.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
                let mut text = mine.text.lock().unwrap();
                if text.0.len() < MAX_OUTPUT_BYTES {
                    text.0.push_str(&String::from_utf8_lossy(&line));
                }
                drop(text);
                mine.grown.notify_all();
                line.clear();
            }
            mine.text.lock().unwrap().1 = true;
            mine.grown.notify_all();
        });
        output
    }

    fn wait_for_end(&self) {
        drop(
            self.grown
                .wait_timeout_while(self.text.lock().unwrap(), WAIT_TIMEOUT, |text| !text.1)
                .unwrap(),
        );
    }

    fn wait(&self, wanted: &str, timeout: Duration) -> Option<String> {
        let find = |text: &str| text.lines().find(|line| line.contains(wanted)).map(str::to_owned);
        let waits = |text: &mut (String, bool)| !text.1 && find(&text.0).is_none();
        let text =
            self.grown.wait_timeout_while(self.text.lock().unwrap(), timeout, waits).unwrap().0;
        find(&text.0)
    }
}
