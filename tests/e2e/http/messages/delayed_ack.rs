//! Peers that write one message in several steps: their kernel delays the second write until we
//! have acknowledged the first (Nagle's algorithm), and by default our kernel delays that
//! acknowledgement.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, WAIT_TIMEOUT, wait_until};

use crate::support::{need_linux, start};

/// The shortest time for which Linux delays an acknowledgement (`TCP_DELACK_MIN`).
const MIN_ACK_DELAY: Duration = Duration::from_millis(40);
/// On a new connection the first packets are acknowledged at once in any case.
const WARM_UP_REQUESTS: usize = 30;

/// Writes each piece separately and without `TCP_NODELAY`, as old servers and small programs do.
fn write_separately(stream: &mut TcpStream, pieces: &[&str]) {
    pieces.iter().for_each(|piece| stream.write_all(piece.as_bytes()).unwrap());
}

/// Reads requests with a body of `body` bytes, and responds to each with these pieces.
fn origin(body: usize, pieces: &'static [&'static str]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut requests = BufReader::new(client.try_clone().unwrap());
                while requests
                    .by_ref()
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty())
                    .count()
                    > 0
                {
                    requests.read_exact(&mut vec![0; body]).unwrap();
                    write_separately(&mut client, pieces);
                }
            });
        }
    });
    address
}

/// The fastest of many exchanges on one connection: a busy machine slows down some of them, a
/// delayed acknowledgement all.
fn quickest(web: SocketAddr, request: &[&str], response_bytes: usize) -> Duration {
    let mut client = TcpStream::connect(web).unwrap();
    let mut exchange = || {
        let begun = Instant::now();
        write_separately(&mut client, request);
        let mut head = BufReader::with_capacity(1, &client);
        while head.by_ref().lines().next().unwrap().unwrap() != "" {}
        client.read_exact(&mut vec![0; response_bytes]).unwrap();
        begun.elapsed()
    };
    for _ in 0..WARM_UP_REQUESTS {
        exchange();
    }
    (0..WARM_UP_REQUESTS).map(|_| exchange()).min().unwrap()
}

#[test]
fn split_writes_do_not_wait_for_a_delayed_ack() {
    need_linux!("TCP_QUICKACK");
    const GET: &[&str] = &["GET / HTTP/1.1\r\nhost: a\r\n\r\n"];
    const POST: &[&str] = &["POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\n", "hello"];
    const LINES: &[&str] = &["GET / HTTP/1.1\r\n", "host: a\r\n\r\n"];
    const WHOLE: &[&str] = &["HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello"];
    const APART: &[&str] = &["HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n", "hello"];
    const CHUNKS: &[&str] =
        &["HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", "5\r\nhello\r\n", "0\r\n\r\n"];
    const HEAD_LINES: &[&str] = &["HTTP/1.1 200 OK\r\n", "content-length: 5\r\n\r\nhello"];
    for (request, request_body, response, response_bytes) in [
        (GET, 0, WHOLE, 5),
        (GET, 0, APART, 5),
        (GET, 0, CHUNKS, 15),
        (GET, 0, HEAD_LINES, 5),
        (POST, 5, WHOLE, 5),
        (LINES, 0, WHOLE, 5),
    ] {
        let proxy = start(Config::http().target(origin(request_body, response)));
        let what = format!("an exchange of {request:?} and {response:?} within {MIN_ACK_DELAY:?}");
        wait_until(&what, 3 * WAIT_TIMEOUT, || {
            quickest(proxy.web(), request, response_bytes) < MIN_ACK_DELAY
        });
    }
}
