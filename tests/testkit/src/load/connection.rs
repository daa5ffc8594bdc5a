//! Generates load on one connection, and reconnects whenever it closes.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::journal::{RequestOutcome, RequestRecord};
use super::plan::LoadPlan;
use crate::http::body::{BodyCheck, BodyVerifier, hash, request_body};
use crate::http::message::{ReadError, ReadErrorKind, Response};
use crate::http::reader::MessageReader;
use crate::net::stream::{Addr, Stream};

/// How often a blocked write checks for an early response.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after a failed connect, so as not to overwhelm a dead server.
const RECONNECT_DELAY: Duration = Duration::from_millis(5);

/// What a load's threads share.
#[derive(Debug)]
pub(super) struct LoadShared {
    pub(super) addr: Addr,
    pub(super) prefix: String,
    pub(super) plan: LoadPlan,
    pub(super) started: Instant,
    pub(super) requests_left: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) responses: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) connections: AtomicU64,
    pub(super) stop: AtomicBool,
}

impl LoadShared {
    /// The number of the next request; `None` if the load is over.
    fn next(&self) -> Option<u64> {
        if self.stop.load(Ordering::SeqCst) {
            return None;
        }
        let one_less = |left: u64| left.checked_sub(1);
        self.requests_left.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less).ok()?;
        Some(self.sent.fetch_add(1, Ordering::Relaxed))
    }

    /// Waits until this time, or until the load is stopped.
    fn wait_until(&self, due: Instant) {
        while !self.stop.load(Ordering::SeqCst) {
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            thread::sleep(left.min(Duration::from_millis(20)));
        }
    }
}

/// Sends until the load is over. `thread` selects the first method to use.
pub(super) fn run(shared: &LoadShared, thread: usize) -> Vec<RequestRecord> {
    let mut sender = Sender { shared, records: Vec::new(), next_method: thread, open: None };
    while let Some(batch) = sender.next_batch() {
        if sender.connect(&batch) {
            sender.exchange(&batch);
        }
        if !shared.plan.pause.is_zero() {
            shared.wait_until(Instant::now() + shared.plan.pause);
        }
    }
    sender.records
}

struct Sender<'a> {
    shared: &'a LoadShared,
    records: Vec<RequestRecord>,
    /// The index of the next method.
    next_method: usize,
    open: Option<OpenConnection>,
}

struct OpenConnection {
    wire: MessageReader<Stream>,
    number: u64,
    requests: u64,
}

struct Request {
    id: String,
    method: &'static str,
    body: Vec<u8>,
    at: Instant,
}

/// Whether the connection can carry another request.
#[derive(PartialEq)]
enum ReuseState {
    Reusable,
    /// The server announced that it closes.
    CloseAnnounced,
    Broken,
}

impl Sender<'_> {
    fn next_batch(&mut self) -> Option<Vec<Request>> {
        let plan = &self.shared.plan;
        let mut batch = Vec::new();
        while batch.len() < plan.pipelining.max(1) {
            let Some(number) = self.shared.next() else { break };
            let mut at = Instant::now();
            if plan.rate > 0 {
                at = self.shared.started
                    + Duration::from_secs(1).mul_f64(number as f64 / f64::from(plan.rate));
                self.shared.wait_until(at);
            }
            let method = plan.methods[self.next_method % plan.methods.len()];
            self.next_method += 1;
            let id = format!("{}-{number:x}", self.shared.prefix);
            let body_bytes = if has_body(method) { plan.body_bytes } else { 0 };
            batch.push(Request { body: request_body(&id, body_bytes), id, method, at });
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// Ensures that there is a connection. If that fails, records it as the outcome of the batch.
    fn connect(&mut self, batch: &[Request]) -> bool {
        if self.open.is_some() {
            return true;
        }
        match Stream::connect(&self.shared.addr, self.shared.plan.timeout) {
            Ok(stream) => {
                let number = self.shared.connections.fetch_add(1, Ordering::Relaxed) + 1;
                self.open =
                    Some(OpenConnection { wire: MessageReader::new(stream), number, requests: 0 });
                true
            }
            Err(error) => {
                let timed_out = ReadErrorKind::from_io(&error) == ReadErrorKind::TimedOut;
                for request in batch {
                    let outcome = if timed_out {
                        RequestOutcome::ConnectTimedOut
                    } else {
                        RequestOutcome::ConnectRefused
                    };
                    self.record(request, 0, false, outcome);
                }
                self.shared.wait_until(Instant::now() + RECONNECT_DELAY);
                false
            }
        }
    }

    fn exchange(&mut self, batch: &[Request]) {
        let Some(mut open) = self.open.take() else { return };
        let plan = &self.shared.plan;
        let first = open.requests;
        let limit = plan.requests_per_connection.unwrap_or(u64::MAX);
        open.requests += batch.len() as u64;
        let last = !plan.keep_alive || open.requests >= limit;
        let mut bytes = Vec::new();
        for (n, request) in batch.iter().enumerate() {
            encode(&mut bytes, request, plan, last && n + 1 == batch.len());
        }
        let deadline = Instant::now() + plan.timeout;
        let whole = send(open.wire.stream(), &bytes, deadline);
        open.wire.stream().set_deadline(Some(deadline));
        let mut after = ReuseState::Reusable;
        for (n, request) in (first..).zip(batch) {
            let outcome = match after {
                ReuseState::Reusable => {
                    let outcome = receive(&mut open.wire, request, plan.response_bytes);
                    after = reuse_state(&outcome);
                    outcome
                }
                ReuseState::CloseAnnounced => RequestOutcome::Unprocessed,
                ReuseState::Broken => RequestOutcome::Closed,
            };
            self.record(request, open.number, n > 0, outcome);
        }
        if after == ReuseState::Reusable && whole && !last {
            open.wire.stream().set_deadline(None);
            self.open = Some(open);
        }
    }

    fn record(
        &mut self,
        request: &Request,
        connection: u64,
        reused: bool,
        outcome: RequestOutcome,
    ) {
        let responded = matches!(outcome, RequestOutcome::Responded { .. });
        let counter = if responded { &self.shared.responses } else { &self.shared.failed };
        counter.fetch_add(1, Ordering::Relaxed);
        self.records.push(RequestRecord {
            id: request.id.clone(),
            method: request.method,
            body_hash: hash(&request.body),
            at: request.at,
            latency: request.at.elapsed(),
            connection,
            reused,
            outcome,
        });
    }
}

fn has_body(method: &str) -> bool {
    matches!(method, "POST" | "PUT" | "PATCH")
}

fn encode(out: &mut Vec<u8>, request: &Request, plan: &LoadPlan, close: bool) {
    let mut head = format!(
        "{} {} HTTP/1.1\r\nhost: {}\r\nx-request-id: {}\r\n",
        request.method, plan.path, plan.host, request.id
    );
    if plan.response_bytes > 0 {
        let _ = write!(head, "x-answer-bytes: {}\r\n", plan.response_bytes);
    }
    for (name, value) in &plan.headers {
        let _ = write!(head, "{name}: {value}\r\n");
    }
    if close {
        head += "connection: close\r\n";
    }
    match (has_body(request.method), plan.chunked) {
        (false, _) => head += "\r\n",
        (true, false) => {
            let _ = write!(head, "content-length: {}\r\n\r\n", request.body.len());
        }
        (true, true) => head += "transfer-encoding: chunked\r\n\r\n",
    }
    out.extend_from_slice(head.as_bytes());
    if has_body(request.method) && plan.chunked {
        for piece in request.body.chunks(4096) {
            let _ = write!(&mut *out, "{:x}\r\n", piece.len());
            out.extend_from_slice(piece);
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(b"0\r\n\r\n");
    } else {
        out.extend_from_slice(&request.body);
    }
}

/// Sends all bytes. Returns `false` if a write fails, the deadline passes, or a response arrives
/// early.
fn send(stream: &mut Stream, mut bytes: &[u8], deadline: Instant) -> bool {
    stream.set_write_timeout(Some(POLL_INTERVAL));
    while !bytes.is_empty() {
        match stream.write(bytes) {
            Ok(n) => bytes = &bytes[n..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if stream.readable() || Instant::now() >= deadline {
                    return false;
                }
            }
            Err(_) => return false,
        }
    }
    true
}

fn receive(
    wire: &mut MessageReader<Stream>,
    request: &Request,
    response_bytes: u64,
) -> RequestOutcome {
    let mut check = BodyVerifier::new(&request.id, hash(&request.body), response_bytes);
    match wire.response_into(request.method, &mut |piece| check.feed(piece)) {
        Ok(response) => response_outcome(&response, request, check),
        Err(ReadError { cause: ReadErrorKind::TimedOut, .. }) => RequestOutcome::TimedOut,
        Err(ReadError { cause: ReadErrorKind::Malformed(what), .. }) => {
            RequestOutcome::Malformed(what)
        }
        Err(ReadError { cause: ReadErrorKind::Closed, bytes: 0, .. }) => RequestOutcome::Closed,
        Err(ReadError { cause: ReadErrorKind::Reset, bytes: 0, .. }) => RequestOutcome::Reset,
        Err(ReadError { status, .. }) => RequestOutcome::Truncated { status },
    }
}

fn response_outcome(
    response: &Response,
    request: &Request,
    check: BodyVerifier<'_>,
) -> RequestOutcome {
    let origin = response.header("x-origin").map(str::to_owned);
    let bodyless = request.method == "HEAD" || matches!(response.status, 101 | 204 | 304);
    let body = match response.header("x-answer-id") {
        _ if origin.is_none() => BodyCheck::Correct,
        Some(id) if id != request.id => BodyCheck::OtherId(id.to_owned()),
        _ if bodyless => BodyCheck::Correct,
        _ => check.finish(),
    };
    RequestOutcome::Responded {
        status: response.status,
        origin,
        body,
        close_seen: response.closes(),
    }
}

fn reuse_state(outcome: &RequestOutcome) -> ReuseState {
    match outcome {
        RequestOutcome::Responded { close_seen: true, .. } => ReuseState::CloseAnnounced,
        // A connection with a wrong response, or that switched protocols, cannot be reused.
        RequestOutcome::Responded { body: BodyCheck::Correct, status, .. } if *status != 101 => {
            ReuseState::Reusable
        }
        _ => ReuseState::Broken,
    }
}
