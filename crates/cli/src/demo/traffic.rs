//! The demo's own requests, which give the dashboard something to show.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::{Duration, Instant};

pub(super) const REQUESTS_PER_SECOND: u32 = 30;
/// Enough to keep the rate while a server is slow.
const CLIENTS: u32 = 10;

/// Sends requests in the background until the process ends.
pub(super) fn start(web: SocketAddr) {
    let spacing = Duration::from_secs(1) / REQUESTS_PER_SECOND;
    for client in 0..CLIENTS {
        thread::spawn(move || {
            thread::sleep(spacing * (CLIENTS + client));
            loop {
                let started = Instant::now();
                // The balancer counts and shows failures.
                let _ = send_request("GET", "/", web);
                thread::sleep((spacing * CLIENTS).saturating_sub(started.elapsed()));
            }
        });
    }
}

/// Returns whether one of the demo's servers has responded.
pub(super) fn send_request(
    method: &str,
    path: &str,
    address: impl ToSocketAddrs,
) -> io::Result<bool> {
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: demo\r\nuser-agent: evenkeel-demo\r\n\
         content-length: 0\r\nconnection: close\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address)?;
    let mut response = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut response)?;
    Ok(response.contains("hello from"))
}
