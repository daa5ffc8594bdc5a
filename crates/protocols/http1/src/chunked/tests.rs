use super::*;
use crate::{LAST_CHUNK, write_chunk_size};
use evenkeel_test_support::samples::{MALFORMED_CHUNKED, VALID_CHUNKED};
use proptest::prelude::*;

const LIMITS: ChunkLimits =
    ChunkLimits { ext_bytes: 64, trailer_bytes: 256, trailers: 4, lenient: false };

impl ChunkDecoder {
    /// How much payload of the current chunk is still to come; 0 outside of payload.
    fn payload_left(&self) -> u64 {
        if self.state == State::Payload { self.left } else { 0 }
    }
}

/// The total of all `advance` calls, in pieces of `cut` bytes: bytes consumed, payload, and whether
/// the body is complete.
fn advance_all(
    bytes: &[u8],
    cut: usize,
    limits: ChunkLimits,
) -> Result<(usize, Vec<u8>, bool), Reason> {
    let mut decoder = ChunkDecoder::new(limits);
    let mut at = 0;
    let mut payload = Vec::new();
    while at < bytes.len() && !decoder.is_done() {
        let piece = &bytes[at..bytes.len().min(at + cut)];
        let step = decoder.advance(piece)?;
        payload.extend_from_slice(&piece[step.data.unwrap_or_default()]);
        at += step.consumed;
        assert_eq!(step.done, decoder.is_done());
    }
    Ok((at, payload, decoder.is_done()))
}

fn scan_all(bytes: &[u8], cut: usize, limits: ChunkLimits) -> Result<(usize, u64, bool), Reason> {
    let mut decoder = ChunkDecoder::new(limits);
    let mut at = 0;
    let mut payload = 0;
    while at < bytes.len() && !decoder.is_done() {
        let scanned = decoder.scan(&bytes[at..bytes.len().min(at + cut)])?;
        at += scanned.consumed + scanned.skipped;
        payload += scanned.payload_bytes;
    }
    Ok((at, payload, decoder.is_done()))
}

#[test]
fn rejects_malformed_bodies_at_any_split() {
    for (name, bytes, reason) in MALFORMED_CHUNKED {
        for cut in 1..=bytes.len() {
            assert_eq!(advance_all(bytes, cut, LIMITS), Err(*reason), "{name} in {cut}");
            assert_eq!(scan_all(bytes, cut, LIMITS), Err(*reason), "{name} in {cut}");
        }
    }
}

#[test]
fn decodes_valid_bodies_at_any_split() {
    for (name, bytes, payload) in VALID_CHUNKED {
        let len = bytes.len() - if *name == "pipelined" { 16 } else { 0 };
        for cut in 1..=bytes.len() {
            assert_eq!(
                advance_all(bytes, cut, LIMITS),
                Ok((len, payload.to_vec(), true)),
                "{name} in {cut}"
            );
            assert_eq!(
                scan_all(bytes, cut, LIMITS),
                Ok((len, payload.len() as u64, true)),
                "{name} in {cut}"
            );
        }
        for end in 0..len {
            assert!(
                matches!(scan_all(&bytes[..end], 3, LIMITS), Ok((n, _, false)) if n == end),
                "{name} up to {end}"
            );
        }
    }
}

#[test]
fn sizes_at_their_edges() {
    for (size, expected) in [
        ("1", Some(1)),
        ("7fffffff", Some((1 << 31) - 1)),
        ("80000000", Some(1 << 31)),
        ("FFFFFFFF", Some((1 << 32) - 1)),
        ("100000000", Some(1 << 32)),
        ("4000000000000000", Some(1 << 62)),
        ("7fffffffffffffff", Some(i64::MAX as u64)),
        ("8000000000000000", None),
        ("ffffffffffffffff", None),
        ("10000000000000000", None),
        ("0000000000000001", Some(1)),
        ("00000000000000001", None),
        ("0ffffffffffffffff", None),
    ] {
        let mut decoder = ChunkDecoder::new(LIMITS);
        let bytes = format!("{size}\r\nab");
        match expected {
            None => assert_eq!(decoder.scan(bytes.as_bytes()), Err(Reason::BadChunk), "{size}"),
            Some(1) => {
                let good = decoder.scan(bytes.as_bytes()).unwrap();
                assert_eq!(
                    (good.consumed, good.payload_bytes),
                    (bytes.len() - 1, 1),
                    "{size}: what is good goes on"
                );
                assert_eq!(decoder.scan(b"b"), Err(Reason::BadChunk), "{size}: b is no CR");
            }
            Some(expected) => {
                let taken = decoder.scan(bytes.as_bytes()).map(|scanned| scanned.payload_bytes);
                assert_eq!((taken, decoder.payload_left()), (Ok(2), expected - 2), "{size}");
            }
        }
    }
}

#[test]
fn limits_at_their_edges() {
    let with_ext = |len: usize| format!("1;{}\r\na\r\n0\r\n\r\n", "x".repeat(len - 1)).into_bytes();
    assert!(scan_all(&with_ext(64), 9, LIMITS).is_ok());
    assert_eq!(scan_all(&with_ext(65), 9, LIMITS), Err(Reason::BadChunk));
    // The limit applies per chunk, not per body.
    let twice = [
        b"1;xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\na\r\n".repeat(2),
        b"0\r\n\r\n".to_vec(),
    ]
    .concat();
    assert!(scan_all(&twice, 9, LIMITS).is_ok());
    let trailers = |count: usize| format!("0\r\n{}\r\n", "A: b\r\n".repeat(count)).into_bytes();
    assert!(scan_all(&trailers(4), 9, LIMITS).is_ok());
    assert_eq!(scan_all(&trailers(5), 9, LIMITS), Err(Reason::TooManyHeaders));
    let trailer = |len: usize| format!("0\r\nA:{}\r\n\r\n", "x".repeat(len - 6)).into_bytes();
    assert!(scan_all(&trailer(256), 9, LIMITS).is_ok());
    assert_eq!(scan_all(&trailer(257), 9, LIMITS), Err(Reason::HeadTooLarge));
    let none = ChunkLimits { ext_bytes: 0, trailer_bytes: 0, trailers: 0, lenient: false };
    assert!(scan_all(b"1\r\na\r\n0\r\n\r\n", 9, none).is_ok());
    assert_eq!(scan_all(b"1;\r\na\r\n0\r\n\r\n", 9, none), Err(Reason::BadChunk));
    assert_eq!(scan_all(b"0\r\nA: b\r\n\r\n", 9, none), Err(Reason::TooManyHeaders));
}

#[test]
fn error_and_done_states_are_final() {
    let mut decoder = ChunkDecoder::new(LIMITS);
    assert_eq!(decoder.scan(b"x"), Err(Reason::BadChunk));
    for bytes in [&b"0\r\n\r\n"[..], b""] {
        assert_eq!(decoder.scan(bytes), Err(Reason::BadChunk));
        assert_eq!(decoder.advance(bytes), Err(Reason::BadChunk));
    }
    assert!(!decoder.is_done());
    let mut decoder = ChunkDecoder::new(LIMITS);
    assert_eq!(decoder.scan(b""), Ok(ChunkScan::default()));
    assert_eq!(
        decoder.scan(b"0\r\n\r\nx"),
        Ok(ChunkScan { consumed: 5, done: true, ..ChunkScan::default() })
    );
    assert_eq!(decoder.scan(b"x"), Ok(ChunkScan { done: true, ..ChunkScan::default() }));
    assert_eq!(decoder.advance(b"x"), Ok(ChunkStep { consumed: 0, data: None, done: true }));
}

#[test]
fn forwards_trailers_except_forbidden_ones() {
    let body = b"5\r\nhello\r\n0\r\nX-Sum: 1\r\nSet-Cookie: a=b\r\nContent-Digest: x\r\nHost: b\r\n\r\nnext";
    for cut in 1..=body.len() {
        let mut decoder = ChunkDecoder::new(LIMITS);
        let mut at = 0;
        let mut passed = Vec::new();
        while !decoder.is_done() {
            let piece = &body[at..body.len().min(at + cut)];
            let scanned = decoder.scan(piece).unwrap();
            assert!(scanned.consumed == 0 || scanned.skipped == 0);
            passed.extend_from_slice(&piece[..scanned.consumed]);
            at += scanned.consumed + scanned.skipped;
        }
        assert_eq!(at, body.len() - 4, "in {cut}");
        assert_eq!(passed, b"5\r\nhello\r\n0\r\n", "in {cut}");
        assert_eq!(decoder.take_trailers(), b"X-Sum: 1\r\nContent-Digest: x\r\n", "in {cut}");
    }
}

#[test]
fn drops_header_only_fields_from_trailers() {
    for name in [
        "Host",
        "Authorization",
        "X-Forwarded-For",
        "X_Forwarded_For",
        "Content-Type",
        "Connection",
        "Cache-Control",
        "Location",
    ] {
        let body = format!("0\r\n{name}: b\r\nX-Sum: 1\r\n\r\n");
        let mut decoder = ChunkDecoder::new(LIMITS);
        assert!(decoder.advance(body.as_bytes()).unwrap().done, "{name}");
        assert_eq!(decoder.take_trailers(), b"X-Sum: 1\r\n", "{name}");
    }
}

#[test]
fn lenient_mode_accepts_a_padded_size() {
    let lenient = ChunkLimits { lenient: true, ..LIMITS };
    assert_eq!(scan_all(b"5  \r\nhello\r\n0 \r\n\r\n", 3, lenient), Ok((18, 5, true)));
    assert_eq!(scan_all(b"5  \r\nhello\r\n0 \r\n\r\n", 3, LIMITS), Err(Reason::BadChunk));
    assert_eq!(scan_all(b"5 5\r\n", 3, lenient), Err(Reason::BadChunk));
}

#[test]
fn lenient_mode_accepts_bare_line_feeds() {
    let lenient = ChunkLimits { lenient: true, ..LIMITS };
    let body = b"5\nhello\n1;x\n!\r\n0\nX-Sum: 1\nHost: b\n\n";
    for cut in 1..=body.len() {
        let mut decoder = ChunkDecoder::new(lenient);
        let mut payload = Vec::<u8>::new();
        let mut at = 0;
        while at < body.len() {
            let step = decoder.advance(&body[at..body.len().min(at + cut)]).unwrap();
            payload.extend(step.data.map(|run| &body[at..][run]).unwrap_or_default());
            at += step.consumed;
        }
        assert!(decoder.is_done() && payload == b"hello!", "in {cut}");
        assert_eq!(decoder.take_trailers(), b"X-Sum: 1\r\n", "in {cut}");
    }
    assert_eq!(ChunkDecoder::new(LIMITS).advance(body), Err(Reason::BadChunk));
}

#[test]
fn lenient_mode_drops_a_trailer_with_space_before_colon() {
    let lenient = ChunkLimits { lenient: true, ..LIMITS };
    let mut decoder = ChunkDecoder::new(lenient);
    assert!(decoder.advance(b"0\r\nX-Sum : 1\r\nX-Other: 2\r\n\r\n").unwrap().done);
    assert_eq!(decoder.take_trailers(), b"X-Other: 2\r\n");
    let framing = ChunkDecoder::new(lenient).advance(b"0\r\nTransfer-Encoding : chunked\r\n\r\n");
    assert_eq!(framing, Err(Reason::BadTrailer));
}

#[test]
fn a_decoder_is_small() {
    // Every connection with a chunked body has one.
    assert!(size_of::<ChunkDecoder>() <= 128, "{}", size_of::<ChunkDecoder>());
}

proptest! {
    #[test]
    fn any_payload_in_any_chunks_and_cuts_survives(
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..50), 0..10),
        cut in 1_usize..40,
        ext in "(;[a-z]{1,5}(=[!-~]{1,5})?)?",
    ) {
        let mut coded = Vec::new();
        for chunk in &chunks {
            write_chunk_size(&mut coded, chunk.len() as u64);
            coded.truncate(coded.len() - 2);
            coded.extend_from_slice(ext.as_bytes());
            coded.extend_from_slice(b"\r\n");
            coded.extend_from_slice(chunk);
            coded.extend_from_slice(b"\r\n");
        }
        coded.extend_from_slice(LAST_CHUNK);
        let payload = chunks.concat();
        prop_assert_eq!(scan_all(&coded, cut, LIMITS), Ok((coded.len(), payload.len() as u64, true)));
        prop_assert_eq!(advance_all(&coded, cut, LIMITS), Ok((coded.len(), payload, true)));
    }

    #[test]
    fn any_size_is_written_as_it_is_read(size in 1..=i64::MAX as u64) {
        let mut coded = Vec::new();
        write_chunk_size(&mut coded, size);
        let mut decoder = ChunkDecoder::new(LIMITS);
        prop_assert!(decoder.scan(&coded).is_ok());
        prop_assert_eq!(decoder.payload_left(), size);
    }
}

#[test]
fn a_lenient_scan_passes_on_only_valid_framing() {
    let body = b"2 \t\r\nab\r\n1 ;x\nc\n1\n \r\n0 \r\n\r\n";
    for piece in 1..=body.len() {
        let mut decoder = ChunkDecoder::new(ChunkLimits { lenient: true, ..LIMITS });
        let mut passed = Vec::new();
        for mut rest in body.chunks(piece) {
            while !rest.is_empty() {
                let scan = decoder.scan(rest).unwrap();
                passed.extend(scan.inserts_cr.then_some(b'\r'));
                passed.extend(&rest[..scan.consumed]);
                rest = &rest[scan.consumed + scan.skipped..];
            }
        }
        assert_eq!(passed, b"2\r\nab\r\n1;x\r\nc\r\n1\r\n \r\n0\r\n\r\n", "{piece}");
        assert!(decoder.is_done() && decoder.is_repaired());
    }

    let mut decoder = ChunkDecoder::new(ChunkLimits { lenient: true, ..LIMITS });
    let scans = [&b"1 2\r\n"[..], b" 2\r\n", b"2\r\n"].map(|rest| decoder.scan(rest).map(drop));
    assert_eq!(scans, [Ok(()), Ok(()), Err(Reason::BadChunk)], "the digits are not joined");
}
