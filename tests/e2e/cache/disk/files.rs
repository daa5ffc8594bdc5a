//! A target with files of any length, ranges and validators.

use std::fmt;
use std::sync::{Arc, Mutex};

use super::*;

/// A prime, so that no block is like another.
const PERIOD: usize = 4099;

/// Serves `/LENGTH/WORDS`. The words `plain` (no validator), `weak`, `local` (an `ETag` with the server's name),
/// `whole` (no ranges), `chunked`, `private` and `expired` change the response, and `x-rule` replaces its
/// `Cache-Control` by other fields, which `|` separates.
/// The whole path is its tag. An `Authorization` must repeat the method and the range, like a signature.
pub(super) struct FileServer {
    server: ScriptedServer,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    name: &'static str,
    version: AtomicU64,
    /// The status and the length of the body of each response.
    responses: Mutex<Vec<(u16, usize)>>,
}

impl FileServer {
    pub(super) fn start() -> Self {
        Self::start_named("")
    }

    pub(super) fn start_named(name: &'static str) -> Self {
        let state = Arc::new(State { name, ..State::default() });
        let shared = Arc::clone(&state);
        let server = ScriptedServer::start(move |connection| {
            let mut reader = connection.into_reader();
            while let Ok(request) = reader.head() {
                if reader.stream().write_all(&shared.respond(&request)).is_err() {
                    return;
                }
            }
        });
        Self { server, state }
    }

    /// Changes all files.
    pub(super) fn set_version(&self, version: u64) {
        self.state.version.store(version, Ordering::SeqCst);
    }

    /// The status and the length of the body of each response since the last call.
    pub(super) fn take_responses(&self) -> Vec<(u16, usize)> {
        std::mem::take(&mut self.state.responses.lock().unwrap())
    }
}

impl Display for FileServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}

impl State {
    fn respond(&self, request: &Head) -> Vec<u8> {
        let path = request.word(1);
        let length = length(path);
        let version = self.version.load(Ordering::SeqCst);
        let name = if path.contains("local") { self.name } else { "" };
        let prefix = if path.contains("weak") { "W/" } else { "" };
        let tag = format!("{prefix}\"{version}{name}\"");
        let matches_strongly = |value: &str| value == tag && prefix.is_empty();

        let control = if path.contains("private") { "private" } else { "max-age=600" };
        let rule = request.header("x-rule").map(|rule| rule.replace('|', "\r\n"));
        let rule = rule.unwrap_or(format!("cache-control: {control}"));
        let mut fields = format!("{rule}\r\nversion: {version}\r\n");
        write!(fields, "cache-tag: {path}\r\ncontent-type: text/plain\r\n").unwrap();
        if !path.contains("plain") {
            write!(fields, "etag: {tag}\r\n").unwrap();
        }

        let signed = format!("{} {}", request.word(0), request.header("range").unwrap_or_default());
        let is_forged = request.header("authorization").is_some_and(|own| own != signed.trim_end());
        if is_forged {
            fields.clear();
        }

        let is_same = request.header("if-range").is_none_or(matches_strongly);
        let range = request.header("range").filter(|_| is_same && !path.contains("whole"));
        let (status, range) = match range.map(|range| parse_range(range, length)) {
            _ if is_forged => (403, 0..0),
            _ if request.header("if-match").is_some_and(|value| !matches_strongly(value)) => {
                (412, 0..0)
            }
            _ if request.header("if-none-match") == Some(&tag) => (304, 0..0),
            Some(range) if range.is_empty() => (416, 0..0),
            Some(range) => (206, range),
            None => (200, 0..length),
        };

        if status == 206 {
            write!(fields, "content-range: bytes {}-{}/{length}\r\n", range.start, range.end - 1)
                .unwrap();
        }
        if status != 304 && path.contains("expired") {
            fields += "age: 600\r\n";
        }

        let is_chunked = path.contains("chunked") && status == 200 && request.word(0) == "GET";
        let (framing, end) = if is_chunked {
            (format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n", range.len()), "\r\n0\r\n\r\n")
        } else {
            (format!("content-length: {}\r\n\r\n", range.len()), "")
        };

        let head = format!("HTTP/1.1 {status} X\r\n{fields}{framing}");
        let body = content(path, version, if request.word(0) == "GET" { range } else { 0..0 });
        self.responses.lock().unwrap().push((status, body.len()));
        [head.into_bytes(), body, end.into()].concat()
    }
}

pub(super) fn length(path: &str) -> usize {
    path.split('/').nth(1).and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// A part of a file. No byte is the same in two consecutive versions.
pub(super) fn content(path: &str, version: u64, range: Range<usize>) -> Vec<u8> {
    let seed = path.bytes().fold(7_usize, |seed, byte| (seed * 31 + usize::from(byte)) % 65_521);
    let byte = |at: usize| (((at + seed).pow(2) % 251) as u8).wrapping_add(version as u8);

    let period: Vec<u8> = (0..PERIOD).map(|at| byte((range.start + at) % PERIOD)).collect();
    let mut bytes = period.repeat(range.len().div_ceil(PERIOD));
    bytes.truncate(range.len());
    bytes
}

pub(super) fn parse_range(value: &str, length: usize) -> Range<usize> {
    match value.strip_prefix("bytes=").unwrap().split_once('-').unwrap() {
        ("", suffix) => length.saturating_sub(suffix.parse().unwrap())..length,
        (first, last) => {
            first.parse().unwrap()..last.parse().map_or(length, |last: usize| length.min(last + 1))
        }
    }
}
