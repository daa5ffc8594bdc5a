//! In the steady state, a request on a keep-alive connection costs no allocation and no task.

use evenkeel_test_support::steady_state;
use std::future::Future;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use evenkeel_config::{LineFormat, LogField, LogFields};
use evenkeel_net::{BufferPool, DirectDialer, DrainSignal, Stream};
use evenkeel_state::AdmittedConnection;

use evenkeel_telemetry::access_log::{LogBatch, LogLines, LogWriter};
use evenkeel_test_support::steady_state::{ProxyUnderTest, RunCost, WorkerPeers};

const WARM_UP: usize = 1_000;
const MEASURED: usize = 10_000;
/// By how many allocations two runs may differ by chance, however many requests they serve.
const NOISE_ALLOCATIONS: u64 = 10;
/// If a tick finds the target's connection in use, it drops the empty list of idle ones, and the
/// next request makes a new one.
const ALLOCATIONS_PER_TICK: u64 = 1;
/// Each batch of log lines takes along its two allocations: the lines, and the counts per listener.
const ALLOCATIONS_PER_BATCH: u64 = 2;

const GET: &[u8] =
    b"GET /some/where?q=1 HTTP/1.1\r\nHost: www.example\r\nUser-Agent: steady/1\r\nAccept: */*\r\n\r\n";
const SMALL: &[u8] =
    b"HTTP/1.1 200 OK\r\nDate: Thu, 20 Nov 2025 05:46:00 GMT\r\nContent-Type: text/plain\r\n\
    Content-Length: 16\r\n\r\nsixteen bytes :)";
const CHUNKED: [&[u8]; 2] = [
    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
    b"6\r\n world\r\n0\r\n\r\n",
];

const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// Listener settings in addition to the common keys.
const SETTINGS: [&str; 4] = [
    // HTTP/1 clients are served all the same.
    "http.h2c = true",
    "[tracing]\notlp = \"http://127.0.0.1:9\"\nsample = \"0%\"",
    "http.request_id = true\nsecurity_headers = true\ncors = { origins = 'https://*.example', expose = ['a', 'b'] }\n\
     rate_limit = { rate = '1000000/s' }\nheaders.request.set = { x-client = '{client_ip}' }\n\
     route = [{ split = { app = 1 }, split_by = 'client-ip', allow = '127.0.0.0/8', max_requests = 9, rewrite = { \
     strip_prefix = '/some', add_prefix = '/some', host = 'a', query = { set = { p = '{path}' }, remove = 'q' } } }]",
    "route = [{ pool = 'app', cache.ttl = '1h' }]",
];
/// With tracing enabled, but no request sampled.
type TracedProxy = TestProxy<1>;
type FilteredProxy = TestProxy<2>;
type CachingProxy = TestProxy<3>;

/// The proxy with one of [`SETTINGS`].
struct TestProxy<const WITH: usize = 0>(evenkeel_http::HttpProxy);

impl<const WITH: usize> ProxyUnderTest for TestProxy<WITH> {
    const PROTOCOL: &'static str = "http";
    const SETTINGS: &'static str = SETTINGS[WITH];
    const FILTERS: evenkeel_state::FilterCompiler = evenkeel_http::compile_filters;

    fn new(buffers: BufferPool) -> Self {
        Self(evenkeel_http::HttpProxy::new(buffers, DirectDialer))
    }

    fn serve(
        &self,
        open: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + 'static {
        self.0.serve(open, client, drain)
    }

    fn tick(&self) {
        self.0.tick(&|_, _| true);
    }
}

/// One exchange, repeated: the pieces that client and target write.
struct Exchange<'e> {
    request: &'e [&'e [u8]],
    response: &'e [&'e [u8]],
}

impl Exchange<'_> {
    fn run<P: ProxyUnderTest>(&self, times: usize, log: LogBatch) -> RunCost {
        steady_state::run::<P>(log, |outside: &mut WorkerPeers| {
            let mut space = vec![0; 64 * 1024];
            let mut target = None;
            for round in 0..times {
                // A POST reuses a connection once that has stayed open for 100 ms.
                if round == 1 && !self.request[0].starts_with(b"GET ") {
                    std::thread::sleep(std::time::Duration::from_millis(500));
                }

                for piece in self.request {
                    outside.client.write_all(piece).unwrap();
                }
                let target = target.get_or_insert_with(|| outside.accept());
                let forwarded = read_to(target, self.request, &mut space);
                assert!(forwarded.starts_with(&self.request[0][..10]));
                outside.sample_tasks();
                for piece in self.response {
                    target.write_all(piece).unwrap();
                }
                let responded = read_to(&mut outside.client, self.response, &mut space);
                assert!(responded.starts_with(b"HTTP/1.1 200 OK\r\n"));
            }
        })
    }

    /// Runs a short and a long series of requests. Returns how many more allocations the long one
    /// made, and how often the worker ticked meanwhile.
    #[track_caller]
    fn extra<P: ProxyUnderTest>(&self, log: impl Fn() -> LogBatch) -> (u64, u64) {
        let short = self.run::<P>(WARM_UP, log());
        let long = self.run::<P>(WARM_UP + MEASURED, log());
        long.assert_no_further_task();
        (long.extra_allocations_over(&short), long.ticks)
    }

    #[track_caller]
    fn assert_no_allocations(&self) {
        self.assert_no_allocations_with::<TestProxy>();
    }

    #[track_caller]
    fn assert_no_allocations_with<P: ProxyUnderTest>(&self) {
        let (extra, ticks) = self.extra::<P>(|| LogBatch::new(None));
        println!("{extra} allocations, {ticks} ticks, {MEASURED} requests");
        assert!(
            extra <= NOISE_ALLOCATIONS + ALLOCATIONS_PER_TICK * ticks,
            "{extra} allocations for {MEASURED} requests"
        );
    }
}

/// Reads until the bytes end like the last of `pieces`: with a last chunk, a blank line, or the
/// same bytes.
fn read_to<'s>(from: &mut TcpStream, pieces: &[&[u8]], space: &'s mut [u8]) -> &'s [u8] {
    let last = pieces.last().unwrap();
    let end =
        if last.ends_with(LAST_CHUNK) { LAST_CHUNK } else { &last[last.len().saturating_sub(4)..] };
    let mut len = 0;
    while len == 0 || !space[..len].ends_with(end) {
        let read = from.read(&mut space[len..]).unwrap();
        assert!(read > 0, "the connection ended");
        len += read;
    }
    &space[..len]
}

fn post(body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST /form HTTP/1.1\r\nHost: www.example\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

#[test]
fn a_get_allocates_nothing() {
    Exchange { request: &[GET], response: &[SMALL] }.assert_no_allocations();
}

#[test]
#[ignore = "takes long"]
fn a_request_that_is_traced_but_not_reported_allocates_nothing() {
    Exchange { request: &[GET], response: &[SMALL] }.assert_no_allocations_with::<TracedProxy>();
}

#[test]
#[ignore = "takes long"]
fn rules_limits_and_rewriting_allocate_nothing() {
    let request =
        b"GET /some/where?q=1&r HTTP/1.1\r\nHost: www.example\r\nOrigin: https://app.example\r\n\r\n";
    Exchange { request: &[request], response: &[SMALL] }
        .assert_no_allocations_with::<FilteredProxy>();
}

#[test]
#[ignore = "takes long"]
fn a_post_of_one_kib_allocates_nothing() {
    let mut body = [b'x'; 1024];
    body[1020..].copy_from_slice(b"end.");
    let request = post(&body);
    Exchange { request: &[&request], response: &[SMALL] }.assert_no_allocations();
    // The body separately after the head, as most clients send it.
    let (head, body) = request.split_at(request.len() - body.len());
    Exchange { request: &[head, body], response: &[SMALL] }.assert_no_allocations();
}

#[test]
#[ignore = "takes long"]
fn a_chunked_response_allocates_nothing() {
    Exchange { request: &[GET], response: &CHUNKED }.assert_no_allocations();
}

#[test]
#[ignore = "takes long"]
fn a_large_response_allocates_nothing() {
    let mut body = [b'x'; 40_000];
    body[39_996..].copy_from_slice(b"end.");
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
    let response = [head.as_bytes(), &body].concat();
    Exchange { request: &[GET], response: &[&response] }.assert_no_allocations();
}

/// The only allocations are the two per batch, which has some hundred lines.
#[test]
#[ignore = "takes long"]
fn a_logged_get_allocates_two_per_batch() {
    let all = LogField::ALL.into_iter().collect::<LogFields>();
    for (format, fields) in [(LineFormat::Json, LogFields::default()), (LineFormat::Text, all)] {
        let (sender, batches) = sync_channel(1024);
        let log = || {
            LogBatch::new(Some(LogWriter {
                sender: sender.clone(),
                format,
                fields,
                headers: Arc::default(),
            }))
        };
        let (extra, ticks) =
            Exchange { request: &[GET], response: &[SMALL] }.extra::<TestProxy>(log);
        let batches: Vec<_> = batches.try_iter().collect();
        let lines = |batch: &LogLines| batch.bytes().iter().filter(|b| **b == b'\n').count();
        let lines: usize = batches.iter().map(lines).sum();
        assert_eq!(lines, 2 * WARM_UP + MEASURED, "every request has its line");
        println!(
            "{extra} allocations, {ticks} ticks, {MEASURED} requests, {} batches",
            batches.len()
        );
        let max = NOISE_ALLOCATIONS
            + ALLOCATIONS_PER_TICK * ticks
            + ALLOCATIONS_PER_BATCH * batches.len() as u64;
        assert!(extra <= max, "{extra} allocations for {MEASURED} requests");
    }
}

/// How many allocations an HTTP/2 request takes: the two boxes that make its stream a connection of
/// its own.
const ALLOCATIONS_PER_STREAM: u64 = 2;

/// Sends request after request, each on a new stream.
fn over_http2(times: usize) -> RunCost {
    const GET: &[u8] = &[0x82, 0x86, 0x84, 0x01, 1, b'a'];
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        let length = payload.len() as u8;
        [&[0, 0, length, kind, flags], &stream.to_be_bytes()[..], payload].concat()
    };
    steady_state::run::<TestProxy>(LogBatch::new(None), |outside: &mut WorkerPeers| {
        // Without the acknowledgement of its settings, the server would close the connection after
        // a while.
        let begin =
            [&evenkeel_http2::PREFACE[..], &frame(4, 0, 0, &[]), &frame(4, 1, 0, &[])].concat();
        outside.client.write_all(&begin).unwrap();
        let mut target = None;
        let mut space = vec![0; 64 * 1024];
        for number in 0..times {
            let stream = 2 * number as u32 + 1;
            // Replenish the connection window with what the last response used.
            let window = if number == 0 { Vec::new() } else { frame(8, 0, 0, &[0, 0, 0, 16]) };
            outside.client.write_all(&[window, frame(1, 5, stream, GET)].concat()).unwrap();
            let target = target.get_or_insert_with(|| outside.accept());
            assert!(read_to(target, &[b"\r\n\r\n"], &mut space).starts_with(b"GET / HTTP/1.1\r\n"));
            outside.sample_tasks();
            target.write_all(SMALL).unwrap();
            let mut header = [0; 9];
            // Read up to the end of this stream.
            while header[4] & 1 == 0 || header[5..] != stream.to_be_bytes() {
                outside.client.read_exact(&mut header).unwrap();
                let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
                outside.client.read_exact(&mut space[..length]).unwrap();
            }
        }
    })
}

#[test]
#[ignore = "takes long"]
fn a_get_over_http_2_allocates_two_boxes_and_no_task() {
    let short = over_http2(WARM_UP);
    let long = over_http2(WARM_UP + MEASURED);
    long.assert_no_further_task();
    let extra = long.extra_allocations_over(&short);
    println!("{extra} allocations, {MEASURED} requests");
    assert!(
        extra / MEASURED as u64 <= ALLOCATIONS_PER_STREAM,
        "{extra} allocations for {MEASURED} requests"
    );
}

#[test]
#[ignore = "takes long"]
fn a_cache_hit_allocates_nothing() {
    let [short, long] = [WARM_UP, WARM_UP + MEASURED].map(|times| {
        steady_state::run::<CachingProxy>(LogBatch::new(None), |outside| {
            let mut space = vec![0; 4096];
            for number in 0..times {
                outside.client.write_all(GET).unwrap();
                if number == 0 {
                    let mut target = outside.accept();
                    read_to(&mut target, &[GET], &mut space);
                    target.write_all(SMALL).unwrap();
                }
                read_to(&mut outside.client, &[SMALL], &mut space);
            }
        })
    });

    let extra = long.extra_allocations_over(&short);
    assert!(extra <= NOISE_ALLOCATIONS, "{extra} allocations for {MEASURED} hits");
}
