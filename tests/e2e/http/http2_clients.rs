//! Legitimate HTTP/2 clients, frame by frame: split prefaces, many streams and cancelled requests.

use std::thread;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ScriptedServer, WAIT_TIMEOUT, wait_until,
};

use crate::support::start;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
const PRIORITY_UPDATE: u8 = 0x10;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// `GET http://a/`, and `POST http://b/`.
const GET: &[u8] = &[0x82, 0x86, 0x84, 0x01, 1, b'a'];
const POST: &[u8] = &[0x83, 0x86, 0x84, 0x01, 1, b'b'];
/// `:status: 200` in HPACK's static table.
pub(crate) const STATUS_200: u8 = 0x88;

pub(crate) struct Frame {
    pub(crate) stream: u32,
    pub(crate) payload: Vec<u8>,
}

fn frame(kind: u8, flags: u8, stream: u32, payload: impl AsRef<[u8]>) -> Vec<u8> {
    let payload = payload.as_ref();
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

pub(crate) fn get(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, stream, GET)
}

/// The head of a request whose body is still to come.
pub(crate) fn unfinished_post(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, POST)
}

/// Opens a WebSocket (RFC 8441).
pub(crate) fn websocket(stream: u32, path: &str) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in [
        (":method", "CONNECT"),
        (":protocol", "websocket"),
        (":scheme", "http"),
        (":authority", "a"),
        (":path", path),
        ("sec-websocket-version", "13"),
    ] {
        block.extend(
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()]
                .concat(),
        );
    }
    frame(HEADERS, END_HEADERS, stream, block)
}

fn settings() -> Vec<u8> {
    [frame(SETTINGS, 0, 0, ""), frame(SETTINGS, ACK, 0, "")].concat()
}

pub(crate) fn connect(proxy: &Evenkeel) -> Client {
    let mut client = Client::connect(proxy.web());
    client.send([PREFACE, &settings()].concat());
    client
}

/// Reads up to the next frame of this kind. Fails on a GOAWAY or a reset before it.
#[track_caller]
pub(crate) fn expect(client: &mut Client, kind: u8) -> Frame {
    expect_without(client, kind, &[GOAWAY, RST_STREAM])
}

/// Like [`expect`], but skips a GOAWAY.
#[track_caller]
pub(crate) fn expect_while_draining(client: &mut Client, kind: u8) -> Frame {
    expect_without(client, kind, &[RST_STREAM])
}

#[track_caller]
fn expect_without(client: &mut Client, kind: u8, unexpected: &[u8]) -> Frame {
    loop {
        let head = client.reader().bytes(9).unwrap();
        assert!(!head.starts_with(b"HTTP/"), "an HTTP/1 response");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let payload = client.reader().bytes(length as usize).unwrap();
        if head[3] == kind {
            let stream = u32::from_be_bytes(head[5..].try_into().unwrap());
            return Frame { stream, payload };
        }
        assert!(!unexpected.contains(&head[3]), "frame {head:?} {payload:?}");
    }
}

/// Sends frames, and waits until they have been handled.
#[track_caller]
fn send_and_wait(client: &mut Client, frames: impl Iterator<Item = Vec<u8>>) {
    client.send(frames.chain([frame(PING, 0, 0, [0; 8])]).flatten().collect::<Vec<u8>>());
    expect(client, PING);
}

/// A target that reads requests and never responds.
fn silent_target() -> ScriptedServer {
    ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        while reader.read_some().is_ok() {}
    })
}

#[test]
fn a_preface_may_be_split_anywhere() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).listener("http.h2c = true");
    let proxy = start(config.listener("proxy_protocol = 'accept'\ntrusted = '127.0.0.1'"));
    let header = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n";
    for opening in [PREFACE.to_vec(), [&header[..], PREFACE].concat()] {
        for cut in 1..opening.len() {
            let mut client = Client::connect(proxy.web());
            client.send(&opening[..cut]);
            // No event shows that the first part was read. A pause that is too short makes the
            // test weaker, but not flaky.
            thread::sleep(Duration::from_millis(5));
            client.send([&opening[cut..], &settings(), &get(1)].concat());
            assert_eq!(expect(&mut client, HEADERS).payload[0], STATUS_200, "cut at {cut}");
        }
    }
    // These begin like a preface.
    for method in ["POST", "PROPFIND"] {
        let mut client = Client::connect(proxy.web());
        client.send_bytewise(format!("{method} / HTTP/1.1\r\nhost: a\r\n\r\n"));
        assert_eq!(client.response(method).status, 200);
    }
}

#[test]
fn bursts_of_cancellations_and_priorities_spare_a_long_stream() {
    let origin = Origin::start("b");
    let silent = silent_target();
    let config = Config::http().target(&silent).listener("http.h2c = true");
    let proxy = start(config.add_pool("b", [&origin], "").route("host = 'b'", "pool = 'b'"));
    let mut client = connect(&proxy);
    client.send(frame(HEADERS, END_HEADERS, 1, POST));
    for round in 0..4 {
        let streams = || (1..=70).map(|number| 2 * (70 * round + number) + 1);
        send_and_wait(&mut client, streams().map(get));
        let priority =
            |id: u32| frame(PRIORITY_UPDATE, 0, 0, [&id.to_be_bytes()[..], b"u=1"].concat());
        let cancel = |id| frame(RST_STREAM, 0, id, [0, 0, 0, 8]);
        send_and_wait(&mut client, streams().map(cancel));
        send_and_wait(&mut client, streams().map(priority));
    }
    client.send(frame(DATA, END_STREAM, 1, "the end"));
    let response = expect(&mut client, HEADERS);
    assert_eq!((response.stream, response.payload[0]), (1, STATUS_200));
}

#[test]
fn a_connection_that_websockets_fill_is_replaced_and_keeps_them() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).listener("http.h2c = true"));
    let mut client = connect(&proxy);
    for number in 0..74 {
        client.send(websocket(2 * number + 1, "/"));
        assert_eq!(expect(&mut client, HEADERS).payload[0], STATUS_200);
    }

    client.send(websocket(149, "/"));
    assert_eq!(expect(&mut client, GOAWAY).payload[4..], [0; 4]);
    client.send(frame(DATA, 0, 1, b"\x81\x81\0\0\0\0a"));
    assert_eq!(expect_while_draining(&mut client, DATA).payload, b"\x81\x01a");
}

#[test]
fn max_streams_sets_the_number_of_concurrent_requests() {
    const STREAMS: u32 = 200;
    let origin = Origin::start("b");
    let limit = format!("http = {{ h2c = true, max_streams = {STREAMS} }}");
    let proxy = start(Config::http().target(&origin).listener(limit));
    let mut client = connect(&proxy);
    assert_eq!(expect(&mut client, SETTINGS).payload[..6], [0, 3, 0, 0, 0, STREAMS as u8]);
    let post = |number| frame(HEADERS, END_HEADERS, 2 * number + 1, POST);
    client.send((0..=STREAMS).flat_map(post).collect::<Vec<u8>>());
    let refusal = expect(&mut client, RST_STREAM);
    assert_eq!((refusal.stream, refusal.payload), (2 * STREAMS + 1, vec![0, 0, 0, 7]));
    wait_until("all requests", WAIT_TIMEOUT, || origin.open_connections() == STREAMS as usize);
    let end = |number| frame(DATA, END_STREAM, 2 * number + 1, "x");
    client.send((0..STREAMS).flat_map(end).collect::<Vec<u8>>());
    for _ in 0..STREAMS {
        assert_eq!(expect(&mut client, HEADERS).payload[0], STATUS_200);
    }
}
