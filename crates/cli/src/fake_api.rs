//! A fake admin API for tests, over real sockets.

#![expect(clippy::disallowed_methods, reason = "only the queues of the product must be bounded")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use clap::ColorChoice;
use evenkeel_testkit::WAIT_TIMEOUT;

use crate::api_access::{AdminToken, ApiUrl};
use crate::cli::GlobalArgs;
use crate::client::{ApiClient, Timeouts};

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct RecordedCall {
    /// Method and path, such as `GET /x`.
    pub(crate) line: String,
    /// All headers, with names in lower case.
    pub(crate) fields: String,
    /// The body.
    pub(crate) body: String,
}

/// How to respond.
#[derive(Debug, Clone)]
pub(crate) enum FakeResponse {
    /// JSON with this status; keeps the connection open.
    Json(u16, String),
    /// Exactly these bytes, then closes the connection.
    Raw(&'static str),
    /// JSON with status 200, then closes the connection without announcing it.
    JsonAndClose(String),
    /// Nothing; waits until the client gives up.
    NoResponse,
}

/// A server for one test; its threads end with the process.
pub(crate) struct FakeApi {
    url: ApiUrl,
    received: Receiver<RecordedCall>,
}

impl FakeApi {
    /// Responds to each request with the result of this function.
    pub(crate) fn start(reply: impl FnMut(&RecordedCall) -> FakeResponse + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let (sender, received) = channel();
        thread::spawn(move || serve(&listener, &sender, reply));
        Self { url, received }
    }

    /// Where it is.
    pub(crate) fn url(&self) -> ApiUrl {
        self.url.clone()
    }

    /// A client of it.
    pub(crate) fn client(&self) -> ApiClient {
        ApiClient::with_url(self.url(), None, Timeouts { read: WAIT_TIMEOUT, change: WAIT_TIMEOUT })
            .unwrap()
    }

    /// The global options as if given by `--api` and `--token`.
    pub(crate) fn global(&self, token: Option<&str>) -> GlobalArgs {
        let token: Option<AdminToken> = token.map(|token| token.parse().unwrap());
        GlobalArgs { api: vec![self.url()], token, color: ColorChoice::Never }
    }

    /// The requests so far.
    pub(crate) fn received(&self) -> Vec<RecordedCall> {
        self.received.try_iter().collect()
    }

    /// Method and path of the requests so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.received().into_iter().map(|received| received.line).collect()
    }
}

fn serve(
    listener: &TcpListener,
    sender: &Sender<RecordedCall>,
    mut reply: impl FnMut(&RecordedCall) -> FakeResponse,
) {
    for stream in listener.incoming() {
        let mut reader = BufReader::new(stream.unwrap());
        while let Some(received) = read(&mut reader) {
            let reply = reply(&received);
            let _ = sender.send(received);
            let (text, is_kept) = match reply {
                FakeResponse::Json(status, body) => (json(status, &body), true),
                FakeResponse::JsonAndClose(body) => (json(200, &body), false),
                FakeResponse::Raw(text) => (text.to_owned(), false),
                FakeResponse::NoResponse => {
                    // Wait until the client closes the connection.
                    let _ = reader.read(&mut [0; 1]);
                    break;
                }
            };
            if reader.get_mut().write_all(text.as_bytes()).is_err() || !is_kept {
                break;
            }
        }
    }
}

fn json(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn read(reader: &mut impl BufRead) -> Option<RecordedCall> {
    let mut line = String::new();
    if reader.read_line(&mut line).ok()? == 0 {
        return None;
    }
    let line = line.trim_end().strip_suffix(" HTTP/1.1").unwrap().to_owned();
    let mut fields = String::new();
    loop {
        let before = fields.len();
        reader.read_line(&mut fields).ok()?;
        if fields[before..].trim().is_empty() {
            break;
        }
    }
    let length = fields.lines().find_map(|field| {
        field.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok()
    });
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    Some(RecordedCall { line, fields, body: String::from_utf8(body).unwrap() })
}
