//! Tests that a message arrives complete in both framing modes, however it is split, or fails with
//! the right error.

use std::task::Waker;

use evenkeel_http1::{Framing, HeadLimits, write_chunk_size};
use evenkeel_net::Stream;
use evenkeel_types::SplitMix64;

use super::*;
use evenkeel_test_support::memory::{MemoryStream, pair};
use evenkeel_test_support::samples::{MALFORMED_CHUNKED, VALID_CHUNKED};

mod filters;

const LIMITS: HeadLimits = HeadLimits { head_bytes: 8 << 10, headers: 64, target_bytes: 0 };

const HEAD: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";
/// What follows the message on its connection, and must be left alone.
const NEXT: &[u8] = b"next";
const PLAIN: FramingMode = FramingMode::Reframe { chunked: false };
const CHUNKS: FramingMode = FramingMode::Reframe { chunked: true };

/// A transfer between two connections whose other ends the test holds.
struct TransferHarness {
    sender: MemoryStream,
    from: Stream,
    to: Stream,
    receiver: MemoryStream,
    buffer: Buffer,
    head: Head,
    transfer: Transfer,
}

impl TransferHarness {
    fn new(framing: Framing, mode: FramingMode, allowed: u64) -> Self {
        let buffers = BufferPool::default();
        let (sender, from) = pair();
        let (to, receiver) = pair();
        let head = Head::from_text(HEAD);
        let decoder = BodyDecoder::of(framing, &LIMITS, false);
        let mut transfer =
            Transfer::new(Message { head: &head, body: &[] }, decoder, mode, &buffers);
        transfer.set_limits(allowed, 0);
        Self {
            sender,
            from: from.stream(),
            to: to.stream(),
            receiver,
            buffer: buffers.buffer(),
            head,
            transfer,
        }
    }

    fn poll(&mut self) -> Poll<Result<(), TransferError>> {
        let from =
            &mut BodySource { input: BodyInput::Http1(&self.from), buffer: &mut self.buffer };
        let message = Message { head: &self.head, body: &[] };
        let cx = &mut Context::from_waker(Waker::noop());
        self.transfer.poll(cx, message, from, BodySink::Http1(&self.to))
    }

    /// Sends these pieces one after the other, then closes. Returns what arrives, and what is left
    /// after the message.
    fn run<'p>(
        mut self,
        pieces: impl IntoIterator<Item = &'p [u8]>,
    ) -> Result<TransferOutput, String> {
        let mut wire = Vec::new();
        let mut is_done = false;
        for piece in pieces {
            let mut piece = piece;
            while !piece.is_empty() {
                piece = &piece[self.sender.put(piece)..];
                is_done = is_done || self.step(&mut wire)?;
            }
        }
        self.sender.half_close();
        while !is_done {
            is_done = self.step(&mut wire)?;
        }
        wire.extend(self.receiver.take());
        let cx = &mut Context::from_waker(Waker::noop());
        while matches!(self.from.poll_read(cx, &mut self.buffer), Poll::Ready(Ok(1..))) {}
        assert!(wire.starts_with(HEAD));
        Ok(TransferOutput { body: wire.split_off(HEAD.len()), left: self.buffer.filled().to_vec() })
    }

    fn step(&mut self, wire: &mut Vec<u8>) -> Result<bool, String> {
        let polled = self.poll();
        wire.extend(self.receiver.take());
        match polled {
            Poll::Ready(Ok(())) => Ok(true),
            Poll::Ready(Err(stopped)) => Err(format!("{stopped:?}")),
            Poll::Pending => Ok(false),
        }
    }
}

/// The result of a transfer.
struct TransferOutput {
    body: Vec<u8>,
    left: Vec<u8>,
}

/// What a receiver decodes from a body that was sent in this mode.
fn decoded(body: &[u8], framing: Framing, mode: FramingMode) -> Vec<u8> {
    let is_chunked =
        if mode == FramingMode::PassThrough { framing == Framing::Chunked } else { mode == CHUNKS };
    if !is_chunked {
        return body.to_vec();
    }
    let mut rest = body;
    let mut payload = Vec::new();
    loop {
        let line = rest.windows(2).position(|two| two == b"\r\n").expect("a size");
        let size = std::str::from_utf8(&rest[..line]).unwrap().split(';').next().unwrap().trim();
        let size = usize::from_str_radix(size, 16).unwrap();
        rest = &rest[line + 2..];
        if size == 0 {
            assert!(rest == b"\r\n" || rest.ends_with(b"\r\n\r\n"), "{}", rest.escape_ascii());
            return payload;
        }
        payload.extend_from_slice(&rest[..size]);
        rest = rest[size..].strip_prefix(b"\r\n").expect("a chunk's end");
    }
}

/// A message as sent, and its payload.
struct Sample {
    framing: Framing,
    sent: Vec<u8>,
    payload: Vec<u8>,
}

impl Sample {
    /// The payload in all three framings, with chunks of these sizes.
    fn all_of(payload: &[u8], mut chunk: impl FnMut() -> usize) -> [Self; 3] {
        let mut chunks = Vec::new();
        let mut rest = payload;
        while !rest.is_empty() {
            let (one, behind) = rest.split_at(rest.len().min(chunk()));
            write_chunk_size(&mut chunks, one.len() as u64);
            chunks.extend_from_slice(one);
            chunks.extend_from_slice(b"\r\n");
            rest = behind;
        }
        chunks.extend_from_slice(b"0\r\n\r\n");
        let sample = |framing, sent| Self { framing, sent, payload: payload.to_vec() };
        [
            sample(Framing::Length(payload.len() as u64), payload.to_vec()),
            sample(Framing::Chunked, chunks),
            sample(Framing::UntilClose, payload.to_vec()),
        ]
    }

    /// The bytes on the connection. Unless the message ends with the close, something follows it.
    fn line(&self) -> Vec<u8> {
        let next = if self.framing == Framing::UntilClose { &[] } else { NEXT };
        [&self.sent[..], next].concat()
    }

    /// Sends the sample in each mode, split at these positions. The receiver must always decode the
    /// same payload.
    fn assert_modes_agree(&self, line: &[u8], cuts: &[usize], what: &dyn std::fmt::Display) {
        for mode in [FramingMode::PassThrough, CHUNKS, PLAIN] {
            let bounds: Vec<_> = [0].iter().chain(cuts).chain([&line.len()]).copied().collect();
            let pieces = bounds.windows(2).map(|cut| &line[cut[0]..cut[1]]);
            let moved = TransferHarness::new(self.framing, mode, u64::MAX).run(pieces);
            let what = || format!("{what}: {:?} by {mode:?}, cut at {cuts:?}", self.framing);
            let moved = moved.unwrap_or_else(|stopped| panic!("{}: {stopped}", what()));
            assert!(decoded(&moved.body, self.framing, mode) == self.payload, "{}", what());
            assert_eq!(moved.left, &line[self.sent.len()..], "{}", what());
            if mode == FramingMode::PassThrough {
                let body = moved.body.escape_ascii();
                let sent = self.sent.escape_ascii();
                assert_eq!(body.to_string(), sent.to_string(), "{}: it was changed", what());
            }
        }
    }
}

#[test]
fn modes_agree_at_every_split_point() {
    let mut samples = Vec::new();
    for payload in [&b""[..], b"a", b"0\r\n\r\n", b"seventeen bytes\r\n"] {
        samples.extend(Sample::all_of(payload, || 16));
        samples.extend(Sample::all_of(payload, || 1));
    }
    // Extensions, trailers, odd sizes. Forbidden trailers are left out, since they do not arrive.
    let kept = VALID_CHUNKED.iter().filter(|(name, ..)| !name.ends_with("as trailer"));
    samples.extend(kept.map(|(_, sent, payload)| Sample {
        framing: Framing::Chunked,
        sent: sent.strip_suffix(b"GET / HTTP/1.1\r\n").unwrap_or(sent).to_vec(),
        payload: payload.to_vec(),
    }));
    for sample in &samples {
        let line = sample.line();
        let everywhere: Vec<_> = (1..line.len()).collect();
        sample.assert_modes_agree(&line, &everywhere, &"byte by byte");
        for cut in 0..=line.len() {
            sample.assert_modes_agree(&line, &[cut], &"in two");
        }
    }
}

#[test]
fn modes_agree_on_large_messages_with_random_splits() {
    for seed in 1..=30 {
        let mut random = SplitMix64::new(seed);
        let length = random.below([2_000, 70_000, 600_000][seed as usize % 3]) as usize;
        let payload: Vec<_> = (0..length).map(|_| random.next_u64() as u8).collect();
        let mut sizes = SplitMix64::new(seed + 1_000);
        let chunk = || {
            let max = 1 << sizes.below(18);
            1 + sizes.below(max) as usize
        };
        for sample in Sample::all_of(&payload, chunk) {
            let line = sample.line();
            let mut cuts: Vec<_> = (0..random.below(40))
                .map(|_| random.below(line.len() as u64 + 1) as usize)
                .collect();
            cuts.sort_unstable();
            sample.assert_modes_agree(&line, &cuts, &format_args!("seed {seed}, {length} bytes"));
        }
    }
}

/// If no chunk is split or merged, framing anew gives the same framing.
#[test]
fn unsplit_chunks_are_identical_in_both_modes() {
    for seed in 1..=30 {
        let mut random = SplitMix64::new(seed);
        let mut chunks = Vec::new();
        for _ in 0..random.below(9) {
            let chunk: Vec<_> =
                (0..=random.below(9_000)).map(|_| random.next_u64() as u8).collect();
            let mut framed = Vec::new();
            write_chunk_size(&mut framed, chunk.len() as u64);
            chunks.push([&framed, &chunk[..], b"\r\n"].concat());
        }
        chunks.push(b"0\r\n\r\n".to_vec());
        let wires = [FramingMode::PassThrough, CHUNKS].map(|mode| {
            let pieces = chunks.iter().map(Vec::as_slice);
            TransferHarness::new(Framing::Chunked, mode, u64::MAX).run(pieces).unwrap().body
        });
        assert!(wires[0] == wires[1] && wires[0] == chunks.concat(), "seed {seed}");
    }
}

#[test]
fn modes_reject_with_the_same_reason() {
    for (what, sent, reason) in MALFORMED_CHUNKED {
        for mode in [FramingMode::PassThrough, CHUNKS, PLAIN] {
            for cut in 0..=sent.len() {
                let pieces = [&sent[..cut], &sent[cut..]];
                let stopped =
                    TransferHarness::new(Framing::Chunked, mode, u64::MAX).run(pieces).err();
                let what = format!("{what}, by {mode:?}, cut at {cut}");
                assert_eq!(stopped, Some(format!("Rejected({reason:?})")), "{what}");
            }
        }
    }
}

#[test]
fn early_eof_is_a_truncation() {
    let chunked = b"5\r\nhello\r\n0\r\nx: y\r\n\r\n";
    for mode in [FramingMode::PassThrough, CHUNKS, PLAIN] {
        for cut in 0..chunked.len() {
            let stopped =
                TransferHarness::new(Framing::Chunked, mode, u64::MAX).run([&chunked[..cut]]).err();
            assert_eq!(stopped.as_deref(), Some("Truncated"), "{cut} bytes by {mode:?}");
        }
        let stopped =
            TransferHarness::new(Framing::Length(6), mode, u64::MAX).run([&b"hello"[..]]).err();
        assert_eq!(stopped.as_deref(), Some("Truncated"), "{mode:?}");
        // After a failed write has consumed the reset, reads only show an end of stream.
        let mut distrusted = TransferHarness::new(Framing::UntilClose, mode, u64::MAX);
        distrusted.transfer.mark_sender_reset();
        assert_eq!(distrusted.run([&b"hello"[..]]).err().as_deref(), Some("Truncated"), "{mode:?}");
    }
}

#[test]
fn body_limit_counts_payload_exactly() {
    for sample in Sample::all_of(b"ten bytes.", || 3) {
        for mode in [FramingMode::PassThrough, CHUNKS, PLAIN] {
            let run = |allowed| {
                TransferHarness::new(sample.framing, mode, allowed).run([&sample.sent[..]]).err()
            };
            assert_eq!(run(10), None, "{:?} by {mode:?}", sample.framing);
            let rejected = Some("Rejected(BodyTooLarge)".to_owned());
            assert_eq!(run(9), rejected, "{:?} by {mode:?}", sample.framing);
        }
    }
}

#[test]
fn message_is_replayable_until_body_is_consumed() {
    for mode in [FramingMode::PassThrough, CHUNKS, PLAIN] {
        let mut to_come = TransferHarness::new(Framing::Length(2), mode, u64::MAX);
        assert!(to_come.poll().is_pending());
        assert_eq!(
            (to_come.transfer.blocked(), to_come.transfer.moved()),
            (BlockedOn::Read, HEAD.len() as u64)
        );
        assert!(to_come.transfer.rewind(&mut to_come.buffer).is_some(), "{mode:?}");
        let mut begun = TransferHarness::new(Framing::Length(2), mode, u64::MAX);
        begun.sender.put(b"a");
        assert!(
            begun.poll().is_pending()
                && !begun.transfer.is_replayable()
                && !begun.transfer.is_done()
        );
        assert!(begun.transfer.rewind(&mut begun.buffer).is_none(), "{mode:?}");
    }
}

#[test]
fn buffered_body_is_replayable_up_to_the_limit() {
    let chunks = "5\r\nhello\r\n3\r\nyou\r\n0\r\n\r\n";
    for (framing, body) in [(Framing::Length(9), "nine byte"), (Framing::Chunked, chunks)] {
        for max in 0..=body.len() {
            for cut in 1..=body.len() {
                let mut harness = TransferHarness::new(framing, FramingMode::PassThrough, u64::MAX);
                harness.transfer.set_limits(u64::MAX, max);
                harness.sender.put(&body.as_bytes()[..cut]);
                assert_eq!(harness.poll().is_ready(), cut == body.len());
                // Bytes that arrived since must not interfere with the replay.
                harness.buffer.replace(0, &body.as_bytes()[cut..]);
                let what = format!("{framing:?}, {cut} of at most {max}");
                assert_eq!(harness.transfer.is_replayable(), cut <= max, "{what}");
                let rewound = harness.transfer.rewind(&mut harness.buffer);
                assert_eq!(rewound.is_some(), cut <= max, "{what}");
                if cut <= max {
                    assert_eq!(harness.buffer.filled(), body.as_bytes(), "{what}");
                }
            }
        }
    }
}

#[test]
fn blocks_on_a_stalled_receiver_and_reports_its_close() {
    let mut slow = TransferHarness::new(Framing::UntilClose, FramingMode::PassThrough, u64::MAX);
    while slow.sender.put(&[b'x'; 10_000]) > 0 {
        assert!(slow.poll().is_pending());
    }
    assert_eq!(slow.transfer.blocked(), BlockedOn::Write);
    let moved = slow.transfer.moved();
    assert!(slow.receiver.take().len() as u64 <= moved && slow.poll().is_pending());
    assert!(slow.transfer.moved() > moved, "there was room again");
    slow.receiver.reset();
    let transfer = &mut slow.transfer;
    let from = &slow.from;
    let to = &slow.to;
    let cx = &mut Context::from_waker(Waker::noop());
    let polled = transfer.poll(
        cx,
        Message { head: &slow.head, body: &[] },
        &mut BodySource { input: BodyInput::Http1(from), buffer: &mut slow.buffer },
        BodySink::Http1(to),
    );
    assert!(matches!(polled, Poll::Ready(Err(TransferError::Write))));
    assert_eq!(transfer.write_error(), Some(io::ErrorKind::ConnectionReset));
}

#[test]
fn modes_agree_around_round_sizes() {
    for size in [1, 99, 100, 101, 10_000] {
        let payload: Vec<u8> = (0..size).map(|at| at as u8).collect();
        for sample in Sample::all_of(&payload, || 100) {
            let line = sample.line();
            sample.assert_modes_agree(&line, &[], &size);
            sample.assert_modes_agree(
                &line,
                &(100..line.len()).step_by(100).collect::<Vec<_>>(),
                &size,
            );
        }
    }
}
