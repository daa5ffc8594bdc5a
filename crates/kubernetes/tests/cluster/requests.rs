//! Sends requests to replicas.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use evenkeel_testkit::{Client, Response, Stream, TlsClient, WAIT_TIMEOUT, read_response};

use crate::control_plane::TIMEOUT;

pub(crate) fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// `request` is `[METHOD ]HOST/PATH`, with headers after ` | `.
fn head(request: &str) -> String {
    let mut lines = request.split(" | ");
    let first = lines.next().unwrap();
    let (method, url) = first.split_once(' ').unwrap_or(("GET", first));
    let (host, path) = url.split_at(url.find('/').unwrap());
    let headers: String = lines.map(|line| format!("{line}\r\n")).collect();
    format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n{headers}\r\n")
}

pub(crate) fn http(port: u16, request: &str) -> Response {
    let mut client = Client::connect(local(port));
    client.send(head(request));
    client.response("GET")
}

/// Sends `prefix` before the request. `None` if there is no response.
pub(crate) fn status_after(port: u16, prefix: &str, request: &str) -> Option<u16> {
    let socket = TcpStream::connect(local(port)).ok()?;
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    let mut stream = Stream::from(socket);
    std::io::Write::write_all(&mut stream, format!("{prefix}{}", head(request)).as_bytes()).ok()?;
    Some(read_response(&mut stream, "GET").ok()?.status)
}

/// `None` if the handshake or the request fails.
pub(crate) fn https(
    client: &TlsClient,
    port: u16,
    server_name: &str,
    request: &str,
) -> Option<Response> {
    let socket = TcpStream::connect(local(port)).ok()?;
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut stream = client.connect(Stream::from(socket), server_name).ok()?;
    std::io::Write::write_all(&mut stream, head(request).as_bytes()).ok()?;
    read_response(&mut stream, "GET").ok()
}

/// The backend's name, or else the status with the location or the reason.
pub(crate) fn outcome(response: &Response) -> String {
    match (response.status_and_reason(), response.header("location")) {
        ((200, _), _) => response.origin().to_owned(),
        ((status, _), Some(location)) => format!("{status} {location}"),
        ((status, reason), None) => format!("{status} {reason}"),
    }
}

/// Waits until each request has its outcome, since objects take effect one by one.
#[track_caller]
pub(crate) fn expect(port: u16, table: &[(&str, &str)]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let is_open = TcpStream::connect(local(port)).is_ok();
        let found = table.iter().map(|(request, expected)| {
            (
                request,
                expected,
                if is_open { outcome(&http(port, request)) } else { "closed".to_owned() },
            )
        });
        let wrong: Vec<_> = found.filter(|(_, expected, found)| *expected != found).collect();
        if wrong.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "(request, expected, found): {wrong:#?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
