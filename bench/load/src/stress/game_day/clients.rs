//! Paced clients of the virtual address, which record their gaps between responses.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use evenkeel_testkit::{Stream, WebSocket, read_response};

pub(super) const VIRTUAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 94, 0, 100);
pub(super) const HTTP_PORT: u16 = 80;
/// For TCP and UDP.
pub(super) const ECHO_PORT: u16 = 7;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: test.example\r\n\r\n";
const INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// A client with a lasting connection reconnects after this time without an echo.
const ECHO_TIMEOUT: Duration = Duration::from_millis(500);
/// An outage has ended once no client has failed for this long.
const STEADY_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Http,
    WebSocket,
    Tcp,
    Udp,
}

impl Protocol {
    pub(super) const ALL: [Self; 4] = [Self::Http, Self::WebSocket, Self::Tcp, Self::Udp];
}

/// What the clients have seen of one event.
#[derive(Debug)]
pub(super) struct Outages {
    pub(super) longest_gaps: BTreeMap<Protocol, Duration>,
    pub(super) lost_requests: u32,
    pub(super) has_ended: bool,
}

impl Outages {
    pub(super) fn cell(&self, protocol: Protocol) -> String {
        let Some(gap) = self.longest_gaps.get(&protocol) else { return "–".to_owned() };
        format!("{:.1}{}", gap.as_secs_f64(), if self.has_ended { "" } else { "+" })
    }
}

/// One client for each protocol. They stop when this is dropped.
pub(super) struct Clients(BTreeMap<Protocol, Arc<Mutex<Record>>>);

impl Clients {
    pub(super) fn start(has_udp: bool) -> Self {
        let mut records = BTreeMap::new();
        for protocol in
            Protocol::ALL.into_iter().filter(|protocol| has_udp || *protocol != Protocol::Udp)
        {
            let now = Instant::now();
            let record = Arc::new(Mutex::new(Record {
                last_success: now,
                last_failure: now,
                longest_gap: Duration::ZERO,
                failures: 0,
            }));
            let recorder = Recorder(Arc::downgrade(&record));
            records.insert(protocol, record);

            spawn(move || match protocol {
                Protocol::Http => send_requests(&recorder),
                Protocol::WebSocket => reconnect(&recorder, websocket_session),
                Protocol::Tcp => reconnect(&recorder, tcp_session),
                Protocol::Udp => reconnect(&recorder, udp_session),
            });
        }
        Self(records)
    }

    pub(super) fn are_steady(&self) -> bool {
        self.0.values().all(|record| {
            let record = lock(record);
            record.last_failure.elapsed() > STEADY_TIME
                && record.last_success.elapsed() < ECHO_TIMEOUT
        })
    }

    pub(super) fn reset(&self) {
        for record in self.0.values() {
            let mut record = lock(record);
            record.longest_gap = Duration::ZERO;
            record.failures = 0;
        }
    }

    pub(super) fn outages(&self) -> Outages {
        let has_ended = self.are_steady();
        let longest_gaps =
            self.0.iter().map(|(protocol, record)| (*protocol, lock(record).gap())).collect();
        Outages { longest_gaps, lost_requests: lock(&self.0[&Protocol::Http]).failures, has_ended }
    }
}

struct Record {
    last_success: Instant,
    last_failure: Instant,
    longest_gap: Duration,
    failures: u32,
}

impl Record {
    /// The longest gap, including the current one.
    fn gap(&self) -> Duration {
        self.longest_gap.max(self.last_success.elapsed())
    }
}

#[derive(Clone)]
struct Recorder(Weak<Mutex<Record>>);

impl Recorder {
    fn add(&self, is_success: bool) {
        let Some(record) = self.0.upgrade() else { return };
        let mut record = lock(&record);

        if is_success {
            record.longest_gap = record.gap();
            record.last_success = Instant::now();
        } else {
            record.failures += 1;
            record.last_failure = Instant::now();
        }
    }

    /// Waits for the next turn, and returns whether the client should continue.
    fn pause(&self) -> bool {
        sleep(INTERVAL);
        self.0.strong_count() > 0
    }
}

/// Begins requests at a fixed rate, on idle connections or new ones, and repeats none.
fn send_requests(recorder: &Recorder) {
    let idle = Arc::new(Mutex::new(Vec::new()));
    while recorder.pause() {
        let idle = Arc::clone(&idle);
        let recorder = recorder.clone();
        spawn(move || recorder.add(request(&idle) == Some(200)));
    }
}

fn request(idle: &Mutex<Vec<Stream>>) -> Option<u16> {
    lock(idle).retain(|stream| !stream.readable());
    let reused = lock(idle).pop();
    let mut stream =
        reused.or_else(|| Stream::connect(&at(HTTP_PORT).into(), REQUEST_TIMEOUT).ok())?;

    stream.set_deadline(Some(Instant::now() + REQUEST_TIMEOUT));
    stream.write_all(REQUEST).ok()?;
    let response = read_response(&mut stream, "GET").ok()?;

    if response.header("connection") != Some("close") {
        lock(idle).push(stream);
    }
    Some(response.status)
}

fn reconnect(recorder: &Recorder, session: fn(&Recorder) -> Option<()>) {
    while recorder.pause() && session(recorder).is_none() {
        recorder.add(false);
    }
}

fn websocket_session(recorder: &Recorder) -> Option<()> {
    let mut socket = WebSocket::connect(at(HTTP_PORT), "/", ECHO_TIMEOUT).ok()?;
    repeat_echo(recorder, || {
        socket.renew_timeout(ECHO_TIMEOUT);
        socket.send("x").is_ok() && socket.receive().is_ok()
    })
}

fn tcp_session(recorder: &Recorder) -> Option<()> {
    let mut socket = TcpStream::connect_timeout(&at(ECHO_PORT), ECHO_TIMEOUT).ok()?;
    socket.set_read_timeout(Some(ECHO_TIMEOUT)).ok()?;
    repeat_echo(recorder, || socket.write_all(b"x").is_ok() && socket.read_exact(&mut [0]).is_ok())
}

fn udp_session(recorder: &Recorder) -> Option<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(at(ECHO_PORT)).ok()?;
    socket.set_read_timeout(Some(ECHO_TIMEOUT)).ok()?;
    repeat_echo(recorder, || socket.send(b"x").is_ok() && socket.recv(&mut [0]).is_ok())
}

/// Returns `None` once an echo fails.
fn repeat_echo(recorder: &Recorder, mut echo: impl FnMut() -> bool) -> Option<()> {
    while echo() {
        recorder.add(true);
        if !recorder.pause() {
            return Some(());
        }
    }
    None
}

fn at(port: u16) -> SocketAddr {
    (VIRTUAL_ADDRESS, port).into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
