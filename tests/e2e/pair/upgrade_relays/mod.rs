//! TCP connections and WebSockets in an upgrade: those that move to the new process, those that
//! stay with the old one, and the close frame for a WebSocket that must end.

#![allow(clippy::disallowed_types, reason = "the clients and the server are not the product")]

mod close_frames;
mod failures;
mod moving;
mod one_balancer;
mod staying;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use evenkeel_testkit::{Config, WAIT_TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A close frame with status 1001.
const GOING_AWAY: [u8; 4] = [0x88, 2, 0x03, 0xe9];

/// Starts a server that sends every byte back, and forwards a half-close. A connection that begins
/// with `G` is an upgrade request, and is first switched to the protocol that it asks for.
fn echo_server() -> SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(async { socket.listen(1024).unwrap() });
    std::thread::spawn(move || {
        runtime.block_on(async {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(echo(stream));
            }
        });
    });
    address
}

async fn echo(mut stream: tokio::net::TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first == *b"G" {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        let upgrade = head.lines().find(|line| line.starts_with("upgrade:")).unwrap();
        let response = format!("HTTP/1.1 101 Go\r\nconnection: upgrade\r\n{upgrade}\r\n\r\n");
        stream.write_all(response.as_bytes()).await?;
    }
    let (mut from, mut to) = stream.split();
    tokio::io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}

/// The HTTP listener `web` and the TCP listener `tcp`, in front of one target. A connection that an
/// upgrade cuts after `grace` fails the test.
fn config(target: SocketAddr) -> Config {
    Config::http().target(target).top_level("grace = '100ms'").add_listener("tcp", "tcp", "app", "")
}

fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).and(stream.set_nodelay(true)).unwrap();
    stream
}

fn upgrade_request(protocol: &str) -> String {
    format!(
        "GET /chat?room=1 HTTP/1.1\r\nhost: a.test\r\nuser-agent: test\r\nx-tenant: blue\r\n\
         connection: upgrade\r\nupgrade: {protocol}\r\n\r\n"
    )
}

/// Requests a protocol, and returns the response head.
fn request_upgrade(stream: &mut (impl Read + Write), protocol: &str) -> String {
    stream.write_all(upgrade_request(protocol).as_bytes()).unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(receive(stream, 1)[0].into());
    }
    head
}

fn websocket<S: Read + Write>(mut stream: S) -> S {
    let head = request_upgrade(&mut stream, "websocket");
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream
}

/// A binary frame. It has no mask, so that its echo is a valid frame of a server.
fn frame(payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        length @ ..126 => vec![length as u8],
        length @ ..0x1_0000 => [&[126][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[127][..], &(length as u64).to_be_bytes()].concat(),
    };
    [&[0x82][..], &length, payload].concat()
}

/// Bytes in which a loss, a repetition or another order would show.
fn pattern(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length.next_multiple_of(8)];
    for (number, word) in bytes.as_chunks_mut::<8>().0.iter_mut().enumerate() {
        *word = (number as u64).to_le_bytes();
    }
    bytes.truncate(length);
    bytes
}

#[track_caller]
fn receive(stream: &mut impl Read, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}

#[track_caller]
fn assert_echoes(stream: &mut (impl Read + Write), bytes: &[u8]) {
    stream.write_all(bytes).unwrap();
    assert!(receive(stream, bytes.len()) == bytes);
}

/// Asserts that these bytes arrive, and then a clean end of the stream.
#[track_caller]
fn assert_ends_with(stream: &mut impl Read, expected: &[u8]) {
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).unwrap();
    assert!(rest == expected, "{} bytes, ending in {:?}", rest.len(), rest.last_chunk::<4>());
}
