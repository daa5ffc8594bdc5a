//! One of the demo's servers: a separate process, so that people can kill it and see what happens.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::exit::Exit;
use crate::output::CliError;

/// A request for this path makes the server slow for [`SLOW_PERIOD`].
pub(super) const SLOW_PATH: &str = "/slow";
const SLOW_PERIOD: Duration = Duration::from_secs(20);
/// Plain to see in the charts, and too short to fail a probe.
const SLOW_DELAY: Duration = Duration::from_millis(250);

/// A request for this path always takes [`EXPENSIVE_DELAY`].
pub(super) const EXPENSIVE_PATH: &str = "/expensive";
const EXPENSIVE_DELAY: Duration = Duration::from_millis(200);

/// The server with this name passes its health check, but fails some of the other requests.
pub(super) const BAD_RELEASE: &str = "purple";
const REQUESTS_PER_FAILURE: u64 = 3;

/// The response for this path arrives in pieces, so that a moving agent has streams to take along.
pub(super) const DOWNLOAD_PATH: &str = "/download";
const DOWNLOAD_PIECES: usize = 40;
const PIECE_INTERVAL: Duration = Duration::from_millis(500);

static REQUESTS: AtomicU64 = AtomicU64::new(0);
static SLOW_SINCE: Mutex<Option<Instant>> = Mutex::new(None);

/// Prints its address on standard output, then responds to every request with its name until
/// standard input is closed, which happens when the demo ends.
pub(super) fn run(name: &str, at: SocketAddr) -> Result<Exit, CliError> {
    let failed = |error| CliError::failed(format!("{name} cannot listen on {at}: {error}"));
    let listener = TcpListener::bind(at).map_err(failed)?;
    let at = listener.local_addr().map_err(failed)?;
    // If this fails, the reader has gone, and standard input will be closed too.
    let _ = writeln!(std::io::stdout(), "{at}");
    let name = name.to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let name = name.clone();
            // One thread per connection is good enough for a demo, as the balancer keeps few
            // connections.
            let _ = std::thread::Builder::new().spawn(move || serve(client, &name));
        }
    });
    let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
    Ok(Exit::Ok)
}

fn serve(client: TcpStream, name: &str) -> Option<()> {
    client.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    let mut out = client.try_clone().ok()?;
    let mut reader = BufReader::new(client);
    loop {
        let mut first = String::new();
        if reader.read_line(&mut first).ok()? == 0 {
            return None;
        }
        let mut length = 0usize;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok()?;
            let line = line.trim_end();
            if line.is_empty() {
                break;
            }
            if let Some((key, value)) = line.split_once(':')
                && key.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse().ok()?;
            }
        }
        std::io::copy(&mut reader.by_ref().take(length as u64), &mut std::io::sink()).ok()?;
        write_response(&mut out, name, first.split(' ').nth(1)?).ok()?;
    }
}

fn write_response(out: &mut TcpStream, name: &str, path: &str) -> std::io::Result<()> {
    let head = |status: &str, length: usize| {
        format!("HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\r\n")
    };

    let may_fail = name == BAD_RELEASE && path != "/healthz";
    if may_fail && REQUESTS.fetch_add(1, Relaxed).is_multiple_of(REQUESTS_PER_FAILURE) {
        let body = format!("{name} has a bug\n");
        return out.write_all((head("500 Internal Server Error", body.len()) + &body).as_bytes());
    }

    let body = respond(name, path);
    if path != DOWNLOAD_PATH {
        return out.write_all((head("200 OK", body.len()) + &body).as_bytes());
    }

    // The greeting comes last, and so shows that the download is complete.
    out.write_all(head("200 OK", DOWNLOAD_PIECES + body.len()).as_bytes())?;
    for _ in 0..DOWNLOAD_PIECES {
        out.write_all(b".")?;
        std::thread::sleep(PIECE_INTERVAL);
    }
    out.write_all(body.as_bytes())
}

/// Returns the body for a path, after a delay if the server is slow.
fn respond(name: &str, path: &str) -> String {
    let slow_since = || SLOW_SINCE.lock();
    if path == SLOW_PATH {
        *slow_since() = Some(Instant::now());
        return format!("{name} takes {SLOW_DELAY:?} per request for the next {SLOW_PERIOD:?}\n");
    }
    if path == EXPENSIVE_PATH {
        std::thread::sleep(EXPENSIVE_DELAY);
    }
    if slow_since().is_some_and(|since| since.elapsed() < SLOW_PERIOD) {
        std::thread::sleep(SLOW_DELAY);
    }
    format!("hello from {name}\n")
}
