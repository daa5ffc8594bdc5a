//! Tests that need no proxy. In `crates/proxy/http/tests/exchanges/h2_upstream`, an independent
//! implementation plays the server.

use evenkeel_types::SplitMix64;

use super::*;
use crate::FieldList;
use crate::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, HEADERS, MAX_CONCURRENT_STREAMS,
    read_u31,
};

const WINDOW: u32 = 65_536;
const OK: &[u8] = b"\x88";
const COMPLETE: u8 = END_STREAM | END_HEADERS;

/// A server whose settings have been handled, and the codec's reaction to its frames.
struct Server {
    codec: ClientCodec,
    /// The values of the last head.
    values: Vec<Vec<u8>>,
}

impl Server {
    fn new() -> Self {
        let mut codec = ClientCodec::new(ClientSettings { stream_window: WINDOW, head_bytes: 999 });
        codec.sent(PREFACE.len());
        let mut server = Self { codec, values: Vec::new() };
        server.send(SETTINGS, 0, 0, &[]).unwrap();
        server.frames();
        server
    }

    fn request(&mut self, method: &str, end_stream: bool) -> Result<RequestHandle, StreamError> {
        let line =
            RequestLine { method, scheme: "http", authority: "a", path: "/", protocol: None };
        self.codec.send_request(line, std::iter::empty(), end_stream)
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Result<(), ErrorCode> {
        let head = FrameHeader { length: payload.len(), kind, flags, stream };
        let bytes = [&head.to_bytes(), payload].concat();
        let mut list = FieldList::default();
        let (_, event) = self.codec.handle_frame(&bytes, &mut list)?.unwrap();
        if let ResponseEvent::Head(_, _, fields) = event {
            self.values = fields.map(|(_, value)| value.to_vec()).collect();
        }
        Ok(())
    }

    fn set(&mut self, key: u16, value: u32) {
        self.send(SETTINGS, 0, 0, &[&key.to_be_bytes()[..], &value.to_be_bytes()].concat())
            .unwrap();
    }

    fn allow(&mut self, stream: u32, bytes: u32) {
        self.send(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes()).unwrap();
    }

    /// Takes the output.
    fn frames(&mut self) -> Vec<(FrameHeader, Vec<u8>)> {
        let mut frames = Vec::new();
        while let Some((head, rest)) = self.codec.output().split_first_chunk() {
            let head = FrameHeader::of(*head);
            frames.push((head, rest[..head.length].to_vec()));
            self.codec.sent(FrameHeader::BYTES + head.length);
        }
        frames
    }
}

/// A field that is added to the table.
fn field(name: &str, value: &str) -> Vec<u8> {
    [&[0x40, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

#[test]
fn an_oversized_head_fails_its_stream_and_keeps_the_table_valid() {
    let mut server = Server::new();
    let large = server.request("GET", true).unwrap();
    let other = server.request("GET", true).unwrap();
    server.send(HEADERS, 0, 1, &[OK, &field("a", "b")].concat()).unwrap();
    server.send(CONTINUATION, 0, 1, &[0xbe; 16_000]).unwrap();
    server.send(CONTINUATION, END_HEADERS, 1, &field("x", "last")).unwrap();
    assert_eq!(server.codec.error(large), Some(StreamError::HeadTooLarge));
    server.send(HEADERS, COMPLETE, 3, b"\x88\xbe\xbf").unwrap();
    assert!(server.codec.is_complete(other));
    assert_eq!(server.values, [&b"last"[..], b"b"]);
}

#[test]
fn a_length_without_content_is_not_checked() {
    for (method, status) in [("HEAD", OK), ("GET", b"\x89"), ("GET", b"\x8b"), ("CONNECT", OK)] {
        let mut server = Server::new();
        let handle = server.request(method, true).unwrap();
        server
            .send(HEADERS, COMPLETE, 1, &[status, &field("content-length", "46")].concat())
            .unwrap();
        assert!(server.codec.is_complete(handle), "{method} {status:?}");
    }
}

#[test]
fn connection_errors_fail_every_request() {
    for (kind, stream, payload, code) in [
        (HEADERS, 1, &b"\x80"[..], ErrorCode::Compression),
        (HEADERS, 2, OK, ErrorCode::Protocol),
        (DATA, 5, b"x", ErrorCode::Protocol),
        (CONTINUATION, 1, OK, ErrorCode::Protocol),
        (crate::frame::PUSH_PROMISE, 1, &[0, 0, 0, 2], ErrorCode::Protocol),
        (GOAWAY, 0, &[0; 4], ErrorCode::FrameSize),
        (WINDOW_UPDATE, 0, &[0x7f, 0xff, 0xff, 0xff], ErrorCode::FlowControl),
    ] {
        let mut server = Server::new();
        server.request("GET", true).unwrap();
        let other = server.request("GET", true).unwrap();
        assert_eq!(server.send(kind, END_HEADERS, stream, payload), Err(code), "{kind}");
        assert_eq!(server.codec.error(other), Some(StreamError::Broken));
        assert_eq!(server.frames().last().unwrap().0.kind, GOAWAY);
    }
}

#[test]
fn floods_close_the_connection() {
    let mut server = Server::new();
    let pings = (0..100_000).find_map(|_| server.send(PING, 0, 0, &[0; 8]).err());
    assert_eq!(pings, Some(ErrorCode::EnhanceYourCalm));

    let mut server = Server::new();
    server.request("GET", true).unwrap();
    server.send(HEADERS, 0, 1, OK).unwrap();
    let block = (0..2_000).find_map(|_| server.send(CONTINUATION, 0, 1, &[0x88; 16_384]).err());
    assert_eq!(block, Some(ErrorCode::EnhanceYourCalm));
}

#[test]
fn only_headers_and_data_after_the_acknowledgement_clear_a_ping() {
    let mut server = Server::new();
    server.request("GET", true).unwrap();
    server.codec.ping();
    server.send(HEADERS, END_HEADERS, 1, OK).unwrap();
    assert_eq!(server.codec.ping_state(), PingState::Pending);
    server.send(PING, ACK, 0, PING_PAYLOAD).unwrap();
    server.send(PING, 0, 0, &[0; 8]).unwrap();
    server.set(MAX_CONCURRENT_STREAMS, 5);
    server.allow(0, 1);
    assert_eq!(server.codec.ping_state(), PingState::Acknowledged);
    server.send(DATA, 0, 1, b"x").unwrap();
    assert_eq!(server.codec.ping_state(), PingState::Clear);
}

#[test]
fn requests_respect_the_stream_limit_and_the_last_stream_id() {
    let mut server = Server::new();
    server.set(MAX_CONCURRENT_STREAMS, 1);
    let first = server.request("GET", true).unwrap();
    assert_eq!(server.request("GET", true), Err(StreamError::Unprocessed(ErrorCode::None)));
    server.codec.release(first);
    server.codec.next_id = MAX_U31;
    server.request("GET", true).unwrap();
    assert!(server.codec.is_closing());
}

#[test]
fn uploads_take_turns() {
    let mut server = Server::new();
    server.set(INITIAL_WINDOW_SIZE, 1 << 20);
    for _ in 0..3 {
        let handle = server.request("POST", false).unwrap();
        server.codec.send_data(handle, &vec![0; 100_000]);
    }
    server.frames();
    let mut turns = Vec::new();
    for _ in 0..6 {
        server.allow(0, 100);
        turns.extend(server.frames().iter().map(|(head, _)| head.stream));
    }
    // Stream 1 has had a turn, with the rest of the initial window.
    assert_eq!(turns, [3, 5, 1, 3, 5, 1]);
}

/// What the server knows of a stream in [`streams_are_isolated_and_respect_flow_control`].
struct Model {
    id: u32,
    /// `None` once the request was cancelled, or its response was malformed.
    handle: Option<RequestHandle>,
    written: usize,
    received: usize,
    window: i64,
}

/// Checks the output against the windows, and returns the connection's receive credit in it.
fn check_output(server: &mut Server, models: &mut [Model], window: &mut i64) -> u32 {
    let mut credit = 0;
    for (head, payload) in server.frames() {
        assert_ne!(head.kind, GOAWAY);
        if head.kind == WINDOW_UPDATE && head.stream == 0 {
            credit += read_u31(&payload);
        } else if head.kind == DATA {
            let model = &mut models[head.stream as usize / 2];
            assert!(
                payload.iter().zip(model.received..).all(|(byte, at)| *byte == (at % 251) as u8)
            );
            model.received += payload.len();
            model.window -= payload.len() as i64;
            *window -= payload.len() as i64;
            assert!(model.window >= 0 && *window >= 0);
        }
    }
    credit
}

/// Random uploads, window updates, cancellations, malformed responses and late frames.
#[test]
fn streams_are_isolated_and_respect_flow_control() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut random = SplitMix64::new(seed);
        let mut server = Server::new();
        let mut models = Vec::<Model>::new();
        let mut window = i64::from(DEFAULT_WINDOW_SIZE);
        let mut owed = 0;
        for _ in 0..200 {
            if models.is_empty() || random.below(8) == 0 {
                let handle = server.request("POST", false).ok();
                let id = 2 * models.len() as u32 + 1;
                let window = DEFAULT_WINDOW_SIZE.into();
                models.push(Model { id, handle, written: 0, received: 0, window });
            }
            let index = random.below(models.len() as u64) as usize;
            let model = &mut models[index];
            let size = 1 + random.below(16_000) as usize;
            match (random.below(12), model.handle) {
                (0, Some(handle)) => {
                    server.codec.release(handle);
                    model.handle = None;
                }
                (1, Some(handle)) => {
                    let block = [OK, &field("X-Upper", "v")].concat();
                    server.send(HEADERS, END_HEADERS, model.id, &block).unwrap();
                    assert!(matches!(server.codec.error(handle), Some(StreamError::Malformed(_))));
                    server.codec.release(handle);
                    model.handle = None;
                }
                (2, _) => {
                    server.allow(0, size as u32);
                    window += size as i64;
                }
                (3, _) => {
                    server.allow(model.id, size as u32);
                    model.window += size as i64;
                }
                (_, Some(handle)) => {
                    let bytes = (model.written..).take(size).map(|at| (at % 251) as u8);
                    server.codec.send_data(handle, &bytes.collect::<Vec<u8>>());
                    model.written += size;
                }
                (_, None) => {
                    server.send(DATA, 0, model.id, &vec![0; size]).unwrap();
                    owed += size as u32;
                }
            }
            owed -= check_output(&mut server, &mut models, &mut window);
            assert!(owed < 32 * 1024, "ignored frames return their credit");
        }
        for model in &mut models {
            server.allow(model.id, 1 << 30);
            model.window += 1 << 30;
        }
        server.allow(0, 1 << 30);
        check_output(&mut server, &mut models, &mut (1 << 31));
        for model in &models {
            let Some(handle) = model.handle else { continue };
            assert_eq!(model.received, model.written);
            assert!(server.codec.end_request(handle, std::iter::empty()));
            server.send(HEADERS, COMPLETE, model.id, OK).unwrap();
            assert!(server.codec.is_complete(handle));
        }
        assert!(!server.codec.has_open_streams());
    }
}

#[test]
fn a_response_may_fill_its_grown_window_and_no_more() {
    let mut server = Server::new();
    let handle = server.request("GET", true).unwrap();
    server.send(HEADERS, END_HEADERS, 1, &[0x88]).unwrap();
    server.frames();

    server.codec.grow_stream_window(handle, WINDOW);
    let (head, increment) = server.frames().remove(0);
    assert_eq!(
        (head.kind, head.stream, increment),
        (WINDOW_UPDATE, 1, WINDOW.to_be_bytes().to_vec())
    );

    (0..8).for_each(|_| server.send(DATA, 0, 1, &[0; 16_384]).unwrap());
    assert_eq!(server.codec.error(handle), None);
    server.send(DATA, 0, 1, &[0]).unwrap();
    assert!(server.codec.error(handle).is_some());
}
