//! A server that goes bad, steady clients, and a wait for the problem.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Problem, Severity, Slow, slow_path};
use evenkeel_testkit::{Config, Evenkeel, WAIT_TIMEOUT, wait_until};

use crate::process::helpers::run_cli_on;
use crate::support::start;

/// The headers that a CDN adds.
pub(super) const FORWARDED: &str = "x-forwarded-for: 198.51.100.7\r\nx-forwarded-proto: https\r\n";
const REQUEST_INTERVAL: Duration = Duration::from_millis(150);

/// Gives the response to a request head.
pub(super) type Responder = fn(&str) -> String;

pub(super) fn response(status: u16, headers: &str) -> String {
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n{headers}\r\n")
}

pub(super) fn ok(_: &str) -> String {
    response(200, "")
}

pub(super) fn ok_after(ms: u64) -> String {
    sleep(Duration::from_millis(ms));
    ok("")
}

pub(super) fn request(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n{headers}\r\n")
}

/// The texts that the fix of a problem has in backticks.
pub(super) fn quoted(problem: &Problem) -> impl Iterator<Item = &str> {
    problem.fix.as_ref().unwrap().split('`').skip(1).step_by(2)
}

/// Returns a `line` of the configuration, provided that the fix names exactly its key.
#[track_caller]
pub(super) fn advised<'l>(problem: &Problem, line: &'l str) -> &'l str {
    let (key, _) = line.split_once(" = ").unwrap();
    assert!(quoted(problem).any(|text| text == key), "{key}: {problem:?}");
    line
}

/// Runs the fix's command with this `name` as it is printed, followed by `more` arguments.
#[track_caller]
pub(super) fn run_advised(proxy: &Evenkeel, problem: &Problem, name: &str, more: &[&str]) {
    let mut commands = quoted(problem).filter_map(|text| text.strip_prefix("evenkeel "));
    let command = commands.find(|command| command.starts_with(name));
    let words: Vec<_> =
        command.unwrap_or_else(|| panic!("{name}: {problem:?}")).split(' ').collect();

    let output = run_cli_on(proxy, &[&words, more].concat());
    assert_eq!(output.code, Some(0), "{words:?}: {}", output.stderr);
}

/// An HTTP server that works until it is broken.
pub(super) struct Server {
    pub(super) addr: SocketAddr,
    is_broken: Arc<AtomicBool>,
}

impl Server {
    pub(super) fn working(when_broken: Responder) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { addr: listener.local_addr().unwrap(), is_broken: Arc::default() };

        let flag = Arc::downgrade(&server.is_broken);
        spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(is_broken) = flag.upgrade() else { return };
                let respond = if is_broken.load(Relaxed) { when_broken } else { ok };
                spawn(move || serve(&client, respond));
            }
        });
        server
    }

    pub(super) fn broken(respond: Responder) -> Self {
        let server = Self::working(respond);
        server.set_broken(true);
        server
    }

    pub(super) fn set_broken(&self, is_broken: bool) {
        self.is_broken.store(is_broken, Relaxed);
    }

    pub(super) fn config(&self) -> Config {
        Config::http().target(self.addr)
    }
}

impl Drop for Server {
    /// Wakes the accepting thread, which ends without its flag.
    fn drop(&mut self) {
        self.is_broken = Arc::default();
        let _ = TcpStream::connect(self.addr);
    }
}

/// Responds to the first bytes, whatever their protocol.
fn serve(mut client: &TcpStream, respond: Responder) -> std::io::Result<()> {
    let mut reader = BufReader::new(client);
    let head = String::from_utf8_lossy(reader.fill_buf()?).into_owned();

    client.write_all(respond(&head).as_bytes())?;
    client.shutdown(std::net::Shutdown::Write)?;
    reader.read_to_end(&mut Vec::new()).map(drop)
}

/// A proxy with clients, which stop when this is dropped.
pub(super) struct Incident {
    pub(super) proxy: Evenkeel,
    requests: Vec<String>,
    running: Arc<()>,
}

impl Incident {
    /// Each of the `requests` is sent about seven times per second, on a new connection.
    pub(super) fn start(config: Config, requests: &[String]) -> Self {
        let incident =
            Self { proxy: start(config), requests: requests.to_vec(), running: Arc::default() };

        for request in requests {
            let request = request.clone();
            incident.repeat(move |web| {
                let mut stream = TcpStream::connect(web)?;
                stream.write_all(request.as_bytes())?;
                stream.read_to_end(&mut Vec::new()).map(drop)
            });
        }
        incident
    }

    /// Clients that ask for `/`.
    pub(super) fn simple(config: Config) -> Self {
        Self::start(config, &[request("/", "")])
    }

    pub(super) fn repeat(
        &self,
        visit: impl Fn(SocketAddr) -> std::io::Result<()> + Clone + Send + 'static,
    ) {
        let running = Arc::downgrade(&self.running);
        let web = self.proxy.web();

        spawn(move || {
            while running.strong_count() > 0 {
                let visit = visit.clone();
                spawn(move || visit(web));
                sleep(REQUEST_INTERVAL);
            }
        });
    }

    /// Waits until there is traffic to compare with.
    pub(super) fn warm_up(self) -> Self {
        // The baseline of a change is made of whole seconds.
        sleep(Duration::from_secs(4));
        wait_until("healthy traffic", WAIT_TIMEOUT, || {
            self.slow().outcomes.iter().any(|route| route.requests >= 25)
        });
        self
    }

    pub(super) fn slow(&self) -> Slow {
        self.proxy.admin.read(&slow_path(None))
    }

    /// Runs a command of the fix, and waits for the cure.
    #[track_caller]
    pub(super) fn cure_by_command(&self, problem: &Problem, name: &str, more: &[&str]) {
        run_advised(&self.proxy, problem, name, more);
        self.expect_cure(problem);
    }

    /// Reloads, and waits for the cure.
    #[track_caller]
    pub(super) fn cure_by_reload(&self, problem: &Problem, config: Config) {
        self.proxy.reload(config);
        self.expect_cure(problem);
    }

    /// Waits until the problem has ended, only other notices are left, and all requests succeed.
    #[track_caller]
    pub(super) fn expect_cure(&self, problem: &Problem) {
        let deadline = Instant::now() + 8 * WAIT_TIMEOUT;
        loop {
            let mut left = self.proxy.admin.status().problems;
            left.retain(|one| one.severity != Severity::Notice || one.kind == problem.kind);
            if left.is_empty() && self.requests.iter().all(|request| self.is_served(request)) {
                return;
            }

            assert!(Instant::now() < deadline, "requests fail, or problems are left: {left:?}");
            sleep(Duration::from_millis(500));
        }
    }

    pub(super) fn is_served(&self, request: &str) -> bool {
        let mut stream = TcpStream::connect(self.proxy.web()).unwrap();
        stream.set_read_timeout(Some(2 * WAIT_TIMEOUT)).unwrap();

        let mut start = [0; 12];
        stream.write_all(request.as_bytes()).is_ok()
            && stream.read_exact(&mut start).is_ok()
            && matches!(&start, b"HTTP/1.1 200" | b"HTTP/1.1 101")
    }

    /// Waits for one problem whose texts have all these parts.
    #[track_caller]
    pub(super) fn expect(&self, parts: &[&str]) -> Problem {
        let deadline = Instant::now() + 4 * WAIT_TIMEOUT;
        loop {
            let problems = self.proxy.admin.status().problems;
            let has_parts =
                |one: &&Problem| parts.iter().all(|part| format!("{one:?}").contains(part));
            if let Some(problem) = problems.iter().find(has_parts) {
                return problem.clone();
            }

            assert!(Instant::now() < deadline, "no problem has {parts:?}: {problems:?}");
            sleep(Duration::from_millis(500));
        }
    }
}
