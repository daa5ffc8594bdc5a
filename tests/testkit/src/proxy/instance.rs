//! The binary under test.

use std::cell::Cell;
use std::fmt::{self, Display};
use std::fs;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Event, Plan, Status};
use serde_json::Value;

use crate::net::stream::Addr;
use crate::proxy::admin::AdminClient;
use crate::signal;
use crate::system::process::ChildProcess;
use crate::system::programs::command;
use crate::system::temp_dir::TempDir;
use crate::wait::{WAIT_TIMEOUT, wait_until};

/// A running balancer with its own directory and admin socket. Killed and reaped on drop.
///
/// In its configuration, `{dir}` stands for the directory. If there is no `[admin]`, one is added
/// with `unix:{dir}/admin.sock`; otherwise it must bind to a fixed address.
#[derive(Debug)]
pub struct Evenkeel {
    running: ChildProcess,
    /// Its admin API.
    pub admin: AdminClient,
    dir: TempDir,
}

impl Evenkeel {
    /// Starts `bin run -c` with this configuration, and waits until `/ready` returns 200. Panics
    /// with the content of stderr if that does not happen.
    #[track_caller]
    pub fn start(bin: impl AsRef<Path>, config: impl Display) -> Self {
        Launcher::new(bin, config).start()
    }

    /// Its directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The path of its configuration.
    pub fn config_path(&self) -> PathBuf {
        self.dir.path().join("evenkeel.toml")
    }

    /// Replaces the configuration file atomically, without triggering a reload.
    pub fn write_config(&self, config: impl Display) {
        let new = self.dir.write("evenkeel.toml.new", &with_admin(&config.to_string()));
        fs::rename(new, self.config_path()).unwrap();
    }

    /// Replaces its configuration, reloads it, and returns what changed.
    #[track_caller]
    pub fn reload(&self, config: impl Display) -> Plan {
        self.write_config(config);
        self.admin.reload()
    }

    /// Triggers a reload with SIGHUP, and returns the event with the result. Stderr is unreliable
    /// for this, as it may contain the same text from an earlier reload.
    #[track_caller]
    pub fn reload_by_sighup(&self) -> Event {
        let last = self.admin.events().last().map_or(0, |event| event.sequence);
        self.signal(signal::SIGHUP);
        let is_outcome = |event: &Event| event.sequence > last && event.adopted.is_some();
        self.admin.wait_event("the outcome of a SIGHUP", is_outcome)
    }

    /// The first TCP address a listener is bound to.
    #[track_caller]
    pub fn listener_addr(&self, name: &str) -> SocketAddr {
        self.listener_addrs(name)[0]
    }

    /// All TCP addresses of a listener, with the ports chosen by the kernel.
    #[track_caller]
    pub fn listener_addrs(&self, name: &str) -> Vec<SocketAddr> {
        let bound = self.admin.listener(name).bound;
        let addrs: Vec<SocketAddr> = bound.iter().filter_map(|addr| addr.parse().ok()).collect();
        assert!(!addrs.is_empty(), "listener {name} is bound to no TCP address: {bound:?}");
        addrs
    }

    /// The address of the listener `web`.
    #[track_caller]
    pub fn web(&self) -> SocketAddr {
        self.listener_addr("web")
    }

    /// The lines of the access log `{dir}/access.log` so far, except an incomplete one.
    #[track_caller]
    pub fn access_log(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.dir().join("access.log")).unwrap_or_default();
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

/// The process that replaced the original one in an upgrade. Killed on drop.
#[derive(Debug)]
pub struct NewProcess {
    /// Its id.
    pub pid: u32,
}

impl NewProcess {
    /// Waits until the admin API is served by a process whose pid is not `before`.
    #[track_caller]
    pub fn wait(admin: &AdminClient, before: u32) -> Self {
        let pid = Cell::new(before);
        wait_until("a new process to answer", WAIT_TIMEOUT, || {
            let response = admin.try_request("GET", "/api/v1/status", "").ok();
            let status =
                response.and_then(|response| serde_json::from_str::<Status>(&response.text()).ok());
            pid.set(status.map_or(before, |status| status.pid));
            pid.get() != before
        });
        Self { pid: pid.get() }
    }

    /// Sends a signal, such as `signal::SIGTERM`.
    pub fn signal(&self, signal: i32) {
        let _ = command("kill").args([format!("-{signal}"), self.pid.to_string()]).output();
    }

    /// Whether it still runs.
    pub fn is_running(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        // A zombie does not count as running.
        status.rsplit(") ").next().is_some_and(|state| !state.is_empty() && !state.starts_with('Z'))
    }
}

impl Drop for NewProcess {
    fn drop(&mut self) {
        self.signal(libc::SIGKILL);
    }
}

impl Deref for Evenkeel {
    type Target = ChildProcess;

    fn deref(&self) -> &ChildProcess {
        &self.running
    }
}

/// Options for starting the binary, if `Evenkeel::start` is not enough.
#[derive(Debug, Clone)]
pub struct Launcher {
    bin: PathBuf,
    config: String,
    args: Vec<String>,
    wrap: Vec<String>,
    env: Vec<(String, String)>,
    token: Option<String>,
    timeout: Duration,
}

impl Launcher {
    /// `bin run -c` this configuration.
    pub fn new(bin: impl AsRef<Path>, config: impl Display) -> Self {
        Self {
            bin: bin.as_ref().to_owned(),
            config: config.to_string(),
            args: vec!["run".into(), "-c".into(), "{dir}/evenkeel.toml".into()],
            wrap: Vec::new(),
            env: Vec::new(),
            token: None,
            timeout: Duration::from_secs(15),
        }
    }

    /// These arguments instead of `run -c {dir}/evenkeel.toml`; `{dir}` is replaced in them.
    #[must_use]
    pub fn args(mut self, args: &[&str]) -> Self {
        self.args = args.iter().map(|&arg| arg.to_owned()).collect();
        self
    }

    /// Starts it through another program, such as `prlimit --nofile=64`.
    #[must_use]
    pub fn wrap(mut self, words: &[&str]) -> Self {
        self.wrap = words.iter().map(|&word| word.to_owned()).collect();
        self
    }

    /// Sets a variable of its environment.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The token for the admin API.
    #[must_use]
    pub fn admin_token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// How long it may take to become ready; 15 s by default.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts it and waits until it is ready; panics otherwise.
    #[track_caller]
    pub fn start(self) -> Evenkeel {
        match self.try_start() {
            Ok(evenkeel) => evenkeel,
            Err(failed) => panic!("{failed}"),
        }
    }

    /// Starts it and waits until it is ready, has ended, or has timed out.
    pub fn try_start(self) -> Result<Evenkeel, StartError> {
        let dir = TempDir::new();
        let config = with_admin(&self.config);
        dir.write("evenkeel.toml", &config);
        let admin = AdminClient::new(admin_addr(&dir.expand(&config)), self.token);
        let words = self.wrap.into_iter().chain([self.bin.to_string_lossy().into_owned()]);
        let mut words = words.chain(self.args.iter().map(|word| dir.expand(word)));
        let mut command = command(&words.next().unwrap_or_default());
        // Without a `state_dir`, what the proxy stores must not stay on this machine.
        command.env("XDG_STATE_HOME", dir.path().join("default-state"));
        command.args(words).current_dir(dir.path()).envs(self.env);
        let running = match ChildProcess::spawn(command) {
            Ok(running) => running,
            Err(error) => {
                let stderr = format!("{}: {error}", self.bin.display());
                return Err(StartError { status: None, stdout: String::new(), stderr });
            }
        };
        let evenkeel = Evenkeel { running, admin, dir };
        let deadline = Instant::now() + self.timeout;
        // The last of the conditions for readiness is not one of the start.
        while !evenkeel.admin.try_request("GET", "/ready", "").is_ok_and(|response| {
            response.status == 200 || response.text().contains("no certificate can be used")
        }) {
            let status = evenkeel.exited().map(|_| evenkeel.wait_exit(WAIT_TIMEOUT));
            if status.is_some() || Instant::now() >= deadline {
                return Err(StartError {
                    status,
                    stdout: evenkeel.stdout(),
                    stderr: evenkeel.stderr(),
                });
            }
            thread::sleep(Duration::from_millis(3));
        }
        Ok(evenkeel)
    }
}

/// A failed start.
#[derive(Debug)]
pub struct StartError {
    /// The exit status; `None` if it kept running without becoming ready.
    pub status: Option<ExitStatus>,
    /// All it wrote to stdout.
    pub stdout: String,
    /// All it wrote to stderr.
    pub stderr: String,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(f, "ended before it was ready ({status})")?,
            None => f.write_str("did not get ready in time")?,
        }
        write!(f, "\n{}{}", self.stdout, self.stderr)
    }
}

fn with_admin(config: &str) -> String {
    if config.lines().any(|line| line.trim() == "[admin]") {
        config.to_owned()
    } else {
        format!("{config}\n[admin]\nbind = \"unix:{{dir}}/admin.sock\"\n")
    }
}

/// The `bind` of the `[admin]` table; panics if that is not usable as an address.
fn admin_addr(config: &str) -> Addr {
    let section = config.lines().skip_while(|line| line.trim() != "[admin]").skip(1);
    let mut keys = section.take_while(|line| !line.trim_start().starts_with('['));
    let bind = keys.find_map(|line| {
        line.trim().strip_prefix("bind")?.split(['"', '\'']).nth(1).map(str::to_owned)
    });
    let bind = bind.expect("[admin] without bind = \"…\"");
    match bind.strip_prefix("unix:") {
        Some(path) => Addr::Unix(path.into()),
        None => Addr::Tcp(bind.parse().expect("[admin] bind is an address with a fixed port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_address_is_parsed_or_defaulted() {
        let added = with_admin("[listener.web]\nbind = \"127.0.0.1:0\"");
        assert_eq!(admin_addr(&added), Addr::Unix("{dir}/admin.sock".into()));
        let given = "[admin]\n# where\nbind  = \"127.0.0.1:99\"\n[pool.a]\nbind = \"x\"";
        assert_eq!(with_admin(given), given);
        assert_eq!(admin_addr(given).to_string(), "127.0.0.1:99");
        assert_eq!(admin_addr("[admin]\nbind = '127.0.0.1:98'").to_string(), "127.0.0.1:98");
    }
}
