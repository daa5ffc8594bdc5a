//! The cache.

mod buffering;
mod conformance;
mod deployments;
mod disk;
mod fetches;
mod keys;
mod mixed;
mod privacy;
mod purges;
mod reporting;
mod responses;

use std::fmt::{Display, Write as _};
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Head, Response, ScriptedServer, Stream, WAIT_TIMEOUT, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

/// Lets the [`app`] send a response that is fresh for ten minutes, or one that has just expired.
const FRESH: &str = "re-cache-control: max-age=600";
const EXPIRED: &str = "re-cache-control: max-age=600\r\nre-age: 600";

/// A target that responds as the request says: with each `re-NAME` as `NAME`, `x-status` as its status and
/// `x-bytes` as its length. It numbers its responses, and reports each field as `saw-NAME`. `x-field` has
/// a whole line, for a name that would make the request one with credentials.
fn app() -> ScriptedServer {
    let count = AtomicU64::new(0);
    ScriptedServer::start(move |connection| {
        let mut reader = connection.into_reader();
        while let Ok(request) = reader.head() {
            let status = request.header("x-status").unwrap_or("200");
            let length = request.header("x-bytes").map_or(10, |bytes| bytes.parse().unwrap());
            let number = count.fetch_add(1, Ordering::SeqCst) + 1;
            let mut text = format!(
                "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\nnumber: {number}\r\nsaw: {}\r\n",
                request.word(1)
            );

            for (name, value) in &request.headers {
                if name == "x-field" {
                    write!(text, "{value}\r\n").unwrap();
                    continue;
                }
                let name = name.strip_prefix("re-").map_or(format!("saw-{name}"), str::to_owned);
                write!(text, "{name}: {value}\r\n").unwrap();
            }
            text += "\r\n";
            if status != "304" && request.word(0) != "HEAD" {
                text += &digits(length);
            }

            if reader.stream().write_all(text.as_bytes()).is_err() {
                return;
            }
        }
    })
}

fn digits(length: usize) -> String {
    "0123456789".repeat(length / 10 + 1)[..length].to_owned()
}

/// A target whose responses the test writes.
struct ManualTarget {
    server: ScriptedServer,
    requests: mpsc::Receiver<Fetch>,
}

struct Fetch {
    request: Head,
    stream: Stream,
}

impl ManualTarget {
    fn start() -> Self {
        let (sender, requests) = mpsc::channel();
        let server = ScriptedServer::start(move |connection| {
            let mut reader = connection.into_reader();
            if let Ok(request) = reader.head() {
                let _ = sender.send(Fetch { request, stream: reader.into_stream() });
            }
        });
        Self { server, requests }
    }

    #[track_caller]
    fn next(&self) -> Fetch {
        self.requests.recv_timeout(WAIT_TIMEOUT).expect("no request has arrived")
    }
}

impl Fetch {
    fn write(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).unwrap();
    }

    /// Sends the head of a response that may be stored, unless `fields` prevent it.
    fn begin(&mut self, fields: &str) {
        self.write(&format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncache-control: max-age=600\r\n{fields}\r\n\r\n"
        ));
    }

    fn respond(mut self, fields: &str, body: &str) {
        self.begin(format!("content-length: {}\r\n{fields}", body.len()).trim_end());
        self.write(body);
    }
}

/// One route to the target, with these lines.
fn config(target: impl Display, lines: &str) -> Config {
    Config::http()
        .target(target)
        .pool("passive = false")
        .route("path = '/**'", format!("pool = 'app'\n{lines}"))
}

fn send(proxy: &Evenkeel, request: &str, fields: &[&str]) -> Client {
    let has_host = fields.iter().any(|field| field.starts_with("host:"));
    let lines = [fields, if has_host { &[] } else { &["host: a.test"] }].concat();

    let mut client = Client::connect(proxy.web());
    client.send(format!("{request} HTTP/1.1\r\n{}\r\n\r\n", lines.join("\r\n")));
    client
}

#[track_caller]
fn get(proxy: &Evenkeel, path: &str, fields: &[&str]) -> Response {
    send(proxy, &format!("GET {path}"), fields).response("GET")
}

/// `Cache-Status` without our name and the time.
fn status(response: &Response) -> String {
    let parts = response.header("cache-status").unwrap_or_default().split("; ").skip(1);
    parts.filter(|part| !part.starts_with("ttl=")).collect::<Vec<_>>().join("; ")
}

#[track_caller]
fn is_hit(proxy: &Evenkeel, path: &str, fields: &[&str]) -> bool {
    status(&get(proxy, path, fields)) == "hit"
}

/// Waits until the proxy has read so many requests in all.
#[track_caller]
fn wait_requests(proxy: &Evenkeel, count: u32) {
    wait_until("the requests", 3 * WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_listener_requests_total", &[]) >= count.into()
    });
}
