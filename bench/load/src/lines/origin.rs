//! The target behind each proxy. `/SIZE/NAME` has that many bytes, and `/` is the browser's page.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use evenkeel_testkit::{MessageReader, ScriptedServer, Stream};

/// Spaces are a valid style sheet and a valid script, and may follow an SVG image.
static PADDING: [u8; 64 << 10] = [b' '; 64 << 10];
const IMAGE: &str = "<svg xmlns='http://www.w3.org/2000/svg' width='9' height='9'/>";

pub(crate) struct Origin {
    pub(crate) server: ScriptedServer,
    /// The query of the page's request for `/report`.
    pub(super) report: Arc<OnceLock<String>>,
}

impl Origin {
    pub(crate) fn start(page: String) -> Self {
        let report = Arc::new(OnceLock::new());
        let shared = Arc::clone(&report);
        let server = ScriptedServer::start(move |connection| {
            connection.stream.set_read_timeout(None);
            connection.stream.set_write_timeout(None);
            let mut reader = connection.into_reader();
            while respond(&mut reader, &page, &shared).is_some() {}
        });
        Self { server, report }
    }
}

/// A download that does not end before `is_done` is set. Adds what arrives to `bytes`.
pub(crate) fn endless_download(
    address: SocketAddr,
    bytes: &AtomicU64,
    is_done: &AtomicBool,
) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(b"GET /4000000000/download HTTP/1.1\r\nhost: a\r\n\r\n")?;

    let mut space = [0; 4096];
    while !is_done.load(Relaxed) {
        stream.read_exact(&mut space)?;
        bytes.fetch_add(space.len() as u64, Relaxed);
    }
    Ok(())
}

/// Returns `None` when the connection has ended.
fn respond(
    reader: &mut MessageReader<Stream>,
    page: &str,
    report: &OnceLock<String>,
) -> Option<()> {
    let head = reader.head().ok()?;
    reader.body(head.request_framing().ok()?, &mut |_| {}).ok()?;
    let path = head.word(1);
    if let Some(query) = path.strip_prefix("/report?") {
        report.get_or_init(|| query.to_owned());
    }

    let (media_type, text) = match path.rsplit('.').next()? {
        "/" => ("text/html", page),
        "css" => ("text/css", ""),
        "js" => ("text/javascript", ""),
        "svg" => ("image/svg+xml", IMAGE),
        _ => ("application/octet-stream", ""),
    };
    let size = path.split('/').nth(1)?.parse().unwrap_or(0).max(text.len());
    let policy = if path.ends_with("/policy") { policy_fields() } else { String::new() };
    let start = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\ncontent-length: {size}\r\n{policy}\r\n{text}"
    );

    // The head and the beginning of the body arrive together, as from a file server.
    let mut left = size - text.len();
    let mut output = start.into_bytes();
    while left > 0 || !output.is_empty() {
        let length = left.min(PADDING.len());
        output.extend_from_slice(&PADDING[..length]);
        reader.stream().write_all(&output).ok()?;
        output.clear();
        left -= length;
    }
    Some(())
}

/// A content security policy of 1.4 kB, and the fields that usually come with one.
fn policy_fields() -> String {
    let hosts: Vec<_> =
        (10..58).map(|number| format!("https://static{number}.example.com")).collect();
    format!(
        "content-security-policy: default-src {}\r\n\
         strict-transport-security: max-age=63072000; includeSubDomains; preload\r\n\
         permissions-policy: camera=(), geolocation=(), microphone=(), payment=()\r\n\
         referrer-policy: strict-origin-when-cross-origin\r\n\
         cross-origin-opener-policy: same-origin\r\n\
         cache-control: private, max-age=0, must-revalidate\r\n\
         x-content-type-options: nosniff\r\n\
         x-frame-options: SAMEORIGIN\r\n\
         vary: Accept-Encoding, Cookie\r\n",
        hosts.join(" ")
    )
}
