//! Tests that need no proxy. Every error case of RFC 9113 is in
//! `crates/proxy/http/tests/exchanges/h2_downstream`, where an independent implementation plays the
//! client, too.

use evenkeel_types::{Reason, SplitMix64};

use super::*;
use crate::FieldList;
use crate::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, HEADERS, PRIORITY,
    PRIORITY_UPDATE, read_u31,
};

const GET: &[u8] = b"\x82\x86\x84\x01\x01a";
const COMPLETE_REQUEST: u8 = END_STREAM | END_HEADERS;
const WINDOW: u32 = 65_536;

/// A client whose preface has been handled, and the codec's reaction to its frames.
struct Client {
    codec: Codec,
    handles: Vec<StreamHandle>,
    rejected: usize,
}

impl Client {
    fn new() -> Self {
        Self::with_max_streams(100)
    }

    fn with_max_streams(max_streams: u16) -> Self {
        let settings = Settings {
            stream_window: WINDOW,
            head_bytes: 1000,
            extended_connect: false,
            max_streams,
        };
        let mut client = Self { codec: Codec::new(settings), handles: Vec::new(), rejected: 0 };
        client.send(SETTINGS, 0, 0, &[]).unwrap();
        client.send(SETTINGS, ACK, 0, &[]).unwrap();
        client.frames();
        client
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Result<(), Reason> {
        let bytes =
            [&FrameHeader { length: payload.len(), kind, flags, stream }.to_bytes(), payload]
                .concat();
        match self.codec.handle_frame(&bytes, Duration::ZERO, &mut FieldList::default()) {
            Ok(Some((_, Event::Request(handle, _) | Event::TooLarge(handle, _)))) => {
                self.handles.push(handle);
            }
            Ok(Some((_, Event::Rejected))) => self.rejected += 1,
            Ok(handled) => assert!(handled.is_some()),
            Err(error) => return Err(error.reason),
        }
        Ok(())
    }

    /// Opens a stream, and starts its response.
    fn open_stream(&mut self, flags: u8, stream: u32, more: &[u8]) -> StreamHandle {
        self.send(HEADERS, flags, stream, &[GET, more].concat()).unwrap();
        let handle = *self.handles.last().unwrap();
        self.codec.send_fields(handle, Some(200), std::iter::empty(), false);
        self.frames();
        handle
    }

    fn allow(&mut self, stream: u32, bytes: u32) {
        self.send(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes()).unwrap();
    }

    fn set_windows(&mut self, bytes: u32) {
        self.send(SETTINGS, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat()).unwrap();
    }

    /// Takes the output.
    fn frames(&mut self) -> Vec<(FrameHeader, Vec<u8>)> {
        let mut rest = self.codec.output();
        let mut frames = Vec::new();
        while let Some((head, behind)) = rest.split_first_chunk() {
            let head = FrameHeader::of(*head);
            frames.push((head, behind[..head.length].to_vec()));
            rest = &behind[head.length..];
        }
        self.codec.sent(self.codec.output().len());
        frames
    }

    /// The kind, the stream and the first number of each.
    fn frame_summaries(&mut self) -> Vec<(u8, u32, u32)> {
        self.frames()
            .iter()
            .map(|(head, payload)| (head.kind, head.stream, read_u31(payload)))
            .collect()
    }
}

#[test]
fn each_flood_has_its_reason_and_limit() {
    for (kind, flags, stream, payload, bound, reason) in [
        (PING, 0, 0, &[0; 8][..], 800, Reason::PingFlood),
        (PING, ACK, 0, &[0; 8], 800, Reason::PingFlood),
        // The connection preface counts as one.
        (SETTINGS, 0, 0, &[], 49, Reason::SettingsFlood),
        (SETTINGS, ACK, 0, &[], 49, Reason::SettingsFlood),
        (PRIORITY, 0, 1, &[0; 5], 1600, Reason::PriorityFlood),
        (0x10, 0, 0, b"\0\0\0\x01u=1", 1600, Reason::PriorityFlood),
        (WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1], 1600, Reason::WindowFlood),
        (0xee, 0, 0, &[0; 20], 800, Reason::FrameFlood),
        (GOAWAY, 0, 0, &[0; 8], 800, Reason::FrameFlood),
        (DATA, 0, 1, &[], 800, Reason::DataFlood),
        (DATA, 8, 1, &[1, 0], 800, Reason::DataFlood),
        (CONTINUATION, 0, 1, &[], 5, Reason::ContinuationFlood),
        // The first of these resets the stream.
        (RST_STREAM, 0, 1, &[0; 4], 803, Reason::FrameFlood),
        (HEADERS, END_HEADERS, 1, &[], 801, Reason::FrameFlood),
    ] {
        let mut client = Client::new();
        client.send(HEADERS, if kind == CONTINUATION { 0 } else { END_HEADERS }, 1, GET).unwrap();
        let seen = (0..2000)
            .find_map(|count| Some((count, client.send(kind, flags, stream, payload).err()?)));
        assert_eq!(seen, Some((bound, reason)));
        let (head, payload) = client.frames().pop().unwrap();
        assert_eq!(
            (head.kind, read_u31(&payload[4..])),
            (GOAWAY, ErrorCode::EnhanceYourCalm as u32)
        );
    }
    let mut client = Client::new();
    let given_up = (0..2000).find_map(|count| {
        client.send(HEADERS, COMPLETE_REQUEST, 2 * count + 1, GET).unwrap();
        let reset = client.send(RST_STREAM, 0, 2 * count + 1, &[0; 4]);
        client.codec.release(client.handles.pop().unwrap(), ErrorCode::Cancel);
        Some((count, reset.err()?))
    });
    assert_eq!(given_up, Some((800, Reason::ResetFlood)));
}

#[test]
fn a_head_may_have_as_many_frames_as_its_limit_needs() {
    let mut client = Client::new();
    client.codec.local_settings.head_bytes = 200_000;
    // Its value has 180,000 bytes.
    let block = [GET, b"\0\x01a\x7f\xa1\xfd\x0a", &[b'x'; 180_000]].concat();
    client.send(HEADERS, END_STREAM, 1, &[]).unwrap();
    block.chunks(16_384).for_each(|piece| client.send(CONTINUATION, 0, 1, piece).unwrap());
    client.send(CONTINUATION, END_HEADERS, 1, &[]).unwrap();
    assert_eq!(client.handles.len(), 1);
}

#[test]
fn a_body_is_no_flood_however_small_its_frames() {
    let mut client = Client::new();
    let handle = client.open_stream(END_HEADERS, 1, &[]);
    for _ in 0..100_000 {
        client.send(DATA, 0, 1, b"x").unwrap();
        client.codec.consume_body(handle, 1);
    }
    assert!(!client.codec.is_near_flood_limit() && !client.codec.is_reset(handle));
    assert_eq!(client.frame_summaries().len(), 2 * 3, "a window update for each 32 KiB");
}

#[test]
fn exceeding_a_window_resets_the_stream_or_the_connection() {
    let mut client = Client::new();
    let (handle, _) =
        (client.open_stream(END_HEADERS, 1, &[]), client.open_stream(END_HEADERS, 3, &[]));
    client.codec.grow_window(WINDOW + 20_000);
    (0..4).for_each(|_| client.send(DATA, 0, 1, &[0; 16_384]).unwrap());
    client.frames();
    client.send(DATA, 0, 1, b"x").unwrap();
    assert_eq!(client.frame_summaries(), [(RST_STREAM, 1, ErrorCode::FlowControl as u32)]);
    client.codec.release(handle, ErrorCode::Internal);
    assert_eq!(
        client.frame_summaries(),
        [(WINDOW_UPDATE, 0, WINDOW + 1)],
        "what nobody has read is returned"
    );

    let mut client = Client::new();
    client.open_stream(END_HEADERS, 1, &[]);
    let sent: Vec<_> = (0..4).map(|_| client.send(DATA, 0, 1, &[0; 16_384])).collect();
    assert_eq!(sent, [Ok(()), Ok(()), Ok(()), Err(Reason::BadFrame)]);
}

#[test]
fn a_smaller_window_applies_once_the_client_knows_it() {
    let mut client = Client::new();
    let handle = client.open_stream(END_HEADERS, 1, &[]);
    client.codec.grow_window(1 << 20);
    assert!(client.codec.resize_streams(1 << 20) && !client.codec.resize_streams(WINDOW));
    client.send(SETTINGS, ACK, 0, &[]).unwrap();
    assert!(client.codec.resize_streams(WINDOW));
    (0..8).for_each(|_| client.send(DATA, 0, 1, &[0; 16_384]).unwrap());
    client.send(SETTINGS, ACK, 0, &[]).unwrap();
    assert!(!client.codec.is_reset(handle));
    client.send(DATA, 0, 1, b"x").unwrap();
    assert!(client.codec.is_reset(handle));
}

/// Sends a complete response to a request whose body has not arrived.
fn respond_early(client: &mut Client, stream: u32, length: Option<&str>, status: u16) {
    let field = |digits: &str| [&[0x0f, 0x0d, digits.len() as u8], digits.as_bytes()].concat();
    let block = [GET, &length.map(field).unwrap_or_default()].concat();
    client.send(HEADERS, END_HEADERS, stream, &block).unwrap();
    let handle = *client.handles.last().unwrap();
    client.codec.send_fields(handle, Some(status), std::iter::empty(), true);
    client.codec.release(handle, ErrorCode::Internal);
}

fn acknowledge_reset_ping(client: &mut Client) -> Vec<(u8, u32)> {
    client.send(PING, ACK, 0, early_response::RESET_PING_PAYLOAD).unwrap();
    client.frames().iter().map(|(head, _)| (head.kind, head.stream)).collect()
}

#[test]
fn an_upload_finishes_after_an_early_success_and_is_otherwise_reset_after_a_ping() {
    for (status, length, follows) in [
        (200, Some("5"), None),
        (200, Some("65536"), None),
        (200, Some("65537"), Some(WINDOW_UPDATE)),
        (200, Some("67108865"), Some(PING)),
        (200, None, Some(PING)),
        (301, Some("5"), Some(PING)),
        (413, Some("65537"), Some(PING)),
    ] {
        let mut client = Client::new();
        respond_early(&mut client, 1, length, status);
        let kinds: Vec<u8> = client.frames().iter().skip(1).map(|(head, _)| head.kind).collect();
        assert_eq!(kinds, follows.as_slice(), "{status} {length:?}");
        let reset = (follows == Some(PING)).then_some((RST_STREAM, 1));
        assert_eq!(acknowledge_reset_ping(&mut client), reset.as_slice(), "{status} {length:?}");
        client.send(DATA, END_STREAM, 1, b"late.").unwrap();
        assert_eq!(client.frame_summaries(), [(WINDOW_UPDATE, 0, 5)], "{status} {length:?}");
    }
}

#[test]
fn a_reset_waits_for_a_ping_behind_its_own_response() {
    let mut client = Client::new();
    for stream in [1, 3, 5] {
        respond_early(&mut client, stream, None, 401);
    }
    assert_eq!(client.frames().iter().filter(|(head, _)| head.kind == PING).count(), 1);
    client.send(DATA, END_STREAM, 3, &[]).unwrap();
    assert_eq!(acknowledge_reset_ping(&mut client), [(RST_STREAM, 1), (PING, 0)]);
    assert_eq!(acknowledge_reset_ping(&mut client), [(RST_STREAM, 5)]);
    // Without acknowledgements, the list of streams is bounded.
    (10..210).for_each(|number| respond_early(&mut client, 2 * number + 1, None, 401));
    let resets = client.frames().iter().filter(|(head, _)| head.kind == RST_STREAM).count();
    assert_eq!(resets, 200 - client.codec.local_settings.max_handles());
}

#[test]
fn the_stream_limit_is_exact() {
    for max_streams in [1, 100, 1024] {
        let mut client = Client::with_max_streams(max_streams);
        for number in 0..=u32::from(max_streams) {
            client.send(HEADERS, COMPLETE_REQUEST, 2 * number + 1, GET).unwrap();
        }
        assert_eq!((client.handles.len(), client.rejected), (usize::from(max_streams), 1));
        client.set_windows(1);
        assert!(client.codec.take_woken().eq(0..usize::from(max_streams)));
    }
}

#[test]
fn cookie_crumbs_count_as_one_field_for_the_head_size() {
    for (length, is_accepted) in [(5, true), (20, false)] {
        let mut client = Client::new();
        let crumb = [vec![0x0f, 0x11, length], vec![b'a'; length.into()]].concat();
        let block = [GET, &crumb.repeat(60)].concat();
        let head =
            FrameHeader { length: block.len(), kind: HEADERS, flags: COMPLETE_REQUEST, stream: 1 };
        let bytes = [&head.to_bytes()[..], &block].concat();
        let mut list = FieldList::default();
        let handled = client.codec.handle_frame(&bytes, Duration::ZERO, &mut list).unwrap();
        assert_eq!(matches!(handled, Some((_, Event::Request(..)))), is_accepted);
    }
}

#[test]
fn requests_that_cross_the_first_goaway_are_served() {
    let mut client = Client::new();
    client.codec.begin_shutdown();
    assert_eq!(client.frame_summaries()[0], (GOAWAY, 0, MAX_U31));
    let handle = client.open_stream(COMPLETE_REQUEST, 1, &[]);
    client.send(PING, ACK, 0, SHUTDOWN_PING_PAYLOAD).unwrap();
    client.send(HEADERS, COMPLETE_REQUEST, 3, GET).unwrap();
    assert_eq!(
        client.frame_summaries(),
        [(GOAWAY, 0, 1), (RST_STREAM, 3, ErrorCode::RefusedStream as u32)]
    );
    client.codec.send_data(handle, b"ok", true);
    client.codec.release(handle, ErrorCode::Internal);
    assert_eq!((client.rejected, client.codec.is_shutdown_complete()), (1, false));
    client.frames();
    assert!(client.codec.is_shutdown_complete());
}

#[test]
fn small_writes_share_a_frame_and_large_heads_are_split() {
    let mut client = Client::new();
    client.send(HEADERS, COMPLETE_REQUEST, 1, GET).unwrap();
    let handle = client.handles[0];
    client.codec.send_fields(
        handle,
        Some(200),
        [(&b"link"[..], &[b'~'; 40_000][..])].into_iter(),
        false,
    );
    (0..20).for_each(|_| assert_eq!(client.codec.send_data(handle, &[0; 1000], false), 1000));
    client.codec.send_data(handle, &[], true);
    let frames: Vec<_> =
        client.frames().iter().map(|(head, _)| (head.kind, head.flags, head.length)).collect();
    let expected = [
        (HEADERS, 0, 16_384),
        (CONTINUATION, 0, 16_384),
        (CONTINUATION, END_HEADERS, 7_239),
        (DATA, 0, 16_384),
        (DATA, END_STREAM, 3_616),
    ];
    assert_eq!(frames, expected);
}

/// Sends what is left of a response, as a request does when it is polled.
fn pump(codec: &mut Codec, handle: StreamHandle, left: &mut [usize]) {
    static BYTES: [u8; 200_000] = [0; 200_000];
    if left[handle.index()] > 0 {
        left[handle.index()] -= codec.send_data(handle, &BYTES[..left[handle.index()]], true);
    }
}

/// Polls only the requests that the codec wakes or gives a turn.
fn turn(client: &mut Client, left: &mut [usize]) {
    while let Some(handle) = client.codec.next_turn() {
        pump(&mut client.codec, handle, left);
        client.codec.end_turn();
    }
    let woken: Vec<usize> = client.codec.take_woken().collect();
    client
        .handles
        .iter()
        .filter(|handle| woken.contains(&handle.index()))
        .for_each(|handle| pump(&mut client.codec, *handle, left));
}

#[test]
fn all_responses_progress_on_a_small_connection_window() {
    let mut client = Client::new();
    let mut left = [200_000; 100];
    client.set_windows(1 << 20);
    let handles: Vec<StreamHandle> =
        (0..100).map(|number| client.open_stream(COMPLETE_REQUEST, 2 * number + 1, &[])).collect();
    handles.iter().for_each(|handle| pump(&mut client.codec, *handle, &mut left));
    for _ in 0..5 {
        let before = left;
        // About 4 KiB for each.
        for _ in 0..26 {
            client.frames();
            client.allow(0, 16_384);
            turn(&mut client, &mut left);
        }
        assert!(left.iter().zip(before).all(|(now, before)| *now < before), "{left:?}");
    }
}

#[test]
fn responses_finish_in_the_order_of_their_priorities() {
    let mut client = Client::new();
    client.set_windows(1 << 20);
    client.send(PRIORITY_UPDATE, 0, 0, b"\0\0\0\x07u=1").unwrap();
    let mut left = [200_000; 5];
    for (stream, urgency) in [(1, b'6'), (3, b'2'), (5, b'2'), (7, b'7'), (9, b'7')] {
        let field = [&b"\0\x08priority\x03u="[..], &[urgency]].concat();
        let handle = client.open_stream(COMPLETE_REQUEST, stream, &field);
        pump(&mut client.codec, handle, &mut left);
    }
    client.send(PRIORITY_UPDATE, 0, 0, b"\0\0\0\x09u=0").unwrap();

    let mut finished = Vec::new();
    for _ in 0..250 {
        client.allow(0, 10_000);
        turn(&mut client, &mut left);
        let ends = client.frames().into_iter().filter(|(head, _)| head.has(END_STREAM));
        finished.extend(ends.map(|(head, _)| head.stream));
    }
    assert_eq!(finished, [9, 7, 3, 5, 1]);
}

#[test]
fn an_invalid_priority_update_closes_the_connection() {
    for (stream, payload) in [(1, &[0, 0, 0, 1][..]), (0, &[0; 4]), (0, &[0, 0, 0, 2]), (0, &[1])] {
        assert_eq!(Client::new().send(PRIORITY_UPDATE, 0, stream, payload), Err(Reason::BadFrame));
    }
}

/// The client opens and shuts windows at random (CVE-2024-45506). No byte is sent without credit,
/// and none is forgotten.
#[test]
fn random_window_changes_lose_no_data() {
    for seed in 0..200 {
        let mut client = Client::new();
        let mut random = SplitMix64::new(seed);
        let mut left: Vec<usize> = (0..8).map(|_| 1 + random.below(200_000) as usize).collect();
        let mut missing = left.clone();
        let mut first = i64::from(DEFAULT_WINDOW_SIZE);
        let mut common = i64::from(DEFAULT_WINDOW_SIZE);
        let mut own = [0_i64; 8];
        let handles: Vec<StreamHandle> = (0..8)
            .map(|number| client.open_stream(COMPLETE_REQUEST, 2 * number + 1, &[]))
            .collect();
        handles.iter().for_each(|handle| pump(&mut client.codec, *handle, &mut left));
        for round in 0..600 {
            for (head, _) in client.frames().iter().filter(|(head, _)| head.kind == DATA) {
                let index = head.stream as usize / 2;
                (common, own[index]) =
                    (common - head.length as i64, own[index] - head.length as i64);
                missing[index] -= head.length;
                assert!(common >= 0 && first + own[index] >= 0, "seed {seed}");
                assert_eq!(head.has(END_STREAM), missing[index] == 0, "seed {seed}");
            }
            let index = random.below(8) as usize;
            let more = 1 + random.below(30_000) as u32;
            if round == 500 || (round < 500 && random.below(30) == 0) {
                first =
                    if round == 500 { 1 << 20 } else { random.below(2) as i64 * i64::from(more) };
                client.set_windows(first as u32);
            } else if round > 500 || random.below(3) == 0 {
                let more = if round > 500 { 65_536 } else { more };
                common += i64::from(more);
                client.allow(0, more);
            } else {
                own[index] += i64::from(more);
                client.allow(2 * index as u32 + 1, more);
            }
            turn(&mut client, &mut left);
        }
        assert_eq!(missing, [0; 8], "seed {seed}");
    }
}

#[test]
fn credit_for_a_complete_body_waits_for_its_response_unless_the_client_runs_out() {
    let mut client = Client::new();
    client.codec.grow_window(5 * 32_768);

    let mut updates = Vec::new();
    for stream in [1, 3, 5] {
        let handle = client.open_stream(END_HEADERS, stream, &[]);
        client.send(DATA, 0, stream, &[0; 16_384]).unwrap();
        client.send(DATA, END_STREAM, stream, &[0; 16_384]).unwrap();
        client.codec.consume_body(handle, 32_768);
        updates.push(client.frame_summaries());
    }
    assert_eq!(updates, [vec![], vec![], vec![(WINDOW_UPDATE, 0, 2 * 32_768)]]);

    let handle = client.open_stream(END_HEADERS, 7, &[]);
    client.send(DATA, 0, 7, &[0; 16_384]).unwrap();
    client.send(DATA, END_STREAM, 7, &[0; 16_384]).unwrap();
    client.codec.consume_body(handle, 32_768);
    client.codec.send_fields(handle, None, std::iter::empty(), true);
    client.frames();

    client.codec.release(handle, ErrorCode::Cancel);
    assert_eq!(client.frame_summaries(), [(WINDOW_UPDATE, 0, 2 * 32_768)]);
}
