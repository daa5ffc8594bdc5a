//! Properties that hold for any input. Run by the fuzz targets `http1_request`, `http1_response`,
//! `chunked`, `client_hello`, `proxy_header` and `http2`, and on seeded mutations by an ordinary
//! test.
//!
//! The oracle is `httparse`. It is more lenient than we are, so it must accept whatever we accept,
//! and read it the same way.

use std::net::SocketAddr;

use evenkeel_types::{ProxyVersion, Reason};

use evenkeel_http1::{
    BodyPresence, ChunkDecoder, ChunkLimits, FieldKind, FieldKinds, Fields, Framing, Head,
    HeadLimits, HeaderScratch, LAST_CHUNK, MAX_HEADERS, Method, ParseProgress, ParseStatus,
    PseudoHeaders, RequestHead, RequestInfo, ResponseHead, Version, end_head, parse_request,
    parse_response, write_chunk_size, write_request_from_h2,
};
use evenkeel_proxy_protocol::{
    MAX_PROXY_HEADER_BYTES, ProxyHeaderParse, read_proxy_header, write_proxy_header,
};
use evenkeel_tls::{ClientHelloPeek, peek_hello};
use evenkeel_tunnel_transport::websocket::{FrameEvent, FrameReader};

/// Small, so that short inputs can reach them.
const LIMITS: HeadLimits = HeadLimits { head_bytes: 1_000, headers: 12, target_bytes: 100 };
/// For heads that we wrote from one within [`LIMITS`], which may be a little longer.
const REPARSE_LIMITS: HeadLimits = HeadLimits { head_bytes: 4_000, headers: 40, target_bytes: 400 };
const CHUNK_LIMITS: ChunkLimits =
    ChunkLimits { ext_bytes: 40, trailer_bytes: 200, trailers: 5, lenient: false };

/// A request head is read the same, whole or in pieces. What we accept, the oracle accepts too, and
/// writing it preserves its meaning.
pub fn request(data: &[u8]) {
    let outcome = |ends: &mut dyn Iterator<Item = usize>| {
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        for end in ends {
            match parse_request(&data[..end], &LIMITS, &mut progress, &mut scratch) {
                Ok(ParseStatus::Partial) => {}
                Ok(ParseStatus::Complete(head)) => return Ok(Some(format!("{head:?}"))),
                Err(reason) => return Err(reason),
            }
        }
        Ok(None)
    };
    assert_same(&outcome, data.len());
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    if let Ok(ParseStatus::Complete(head)) =
        parse_request(data, &LIMITS, &mut progress, &mut scratch)
    {
        assert_eq!(progress, ParseProgress::new());
        assert_strict(&data[..head.head_len]);
        assert_request_as_oracle(data, &head);
        assert_request_survives(&head);
    }
}

/// A TLS hello is read the same, whole or in pieces. If rustls accepts it, it finds the same host
/// name.
pub fn client_hello(data: &[u8]) {
    let complete = peek_hello(data);
    for end in (0..data.len()).step_by(1 + data.len() / 16) {
        let early = peek_hello(&data[..end]);
        assert!(
            early == ClientHelloPeek::Partial || early == complete,
            "{early:?} of {end} bytes became {complete:?}"
        );
    }
    let mut acceptor = rustls::server::Acceptor::default();
    let mut rest = data;
    while !rest.is_empty() && matches!(acceptor.read_tls(&mut rest), Ok(1..)) {
        if let Ok(Some(accepted)) = acceptor.accept() {
            let name = accepted
                .client_hello()
                .server_name()
                .map(|name| name.trim_end_matches('.').to_owned());
            let offered = accepted.client_hello().alpn();
            let offered: Vec<_> = offered
                .into_iter()
                .flatten()
                .map(|name| String::from_utf8_lossy(name).into_owned())
                .collect();
            let ClientHelloPeek::Tls { host: ours, protocols } = &complete else {
                panic!("{complete:?}, and rustls takes it")
            };
            assert_eq!(*protocols, offered);
            // rustls ignores what is not a host name, such as an address.
            assert!(
                name.is_none() || ours.as_ref().map(|ours| ours.to_ascii_lowercase()) == name,
                "{ours:?}, {name:?}"
            );
            return;
        }
    }
}

/// A PROXY header is read the same, whole or in pieces, and means the same after we have written
/// it.
pub fn proxy_header(data: &[u8]) {
    let complete = read_proxy_header(data);
    for end in 0..data.len().min(600) {
        let early = read_proxy_header(&data[..end]);
        assert!(
            early == Ok(ProxyHeaderParse::Partial) || early == complete,
            "{early:?} of {end} bytes became {complete:?}"
        );
    }
    let Ok(ProxyHeaderParse::Header(header, len)) = complete else { return };
    assert!(len <= data.len() && len <= MAX_PROXY_HEADER_BYTES);
    let mut out = Vec::new();
    write_proxy_header(&mut out, ProxyVersion::V2, &header);
    let Ok(ProxyHeaderParse::Header(again, all)) = read_proxy_header(&out) else {
        panic!("{header:?} became {out:?}")
    };
    let plain = |(client, server): (SocketAddr, SocketAddr)| {
        [client, server].map(|end| (end.ip().to_canonical(), end.port()))
    };
    assert_eq!((again.addresses.map(plain), all), (header.addresses.map(plain), out.len()));
}

/// Like [`request`], for responses to `GET`, `HEAD` and an upgrade request.
pub fn response(data: &[u8]) {
    for (method, upgrade) in [(Method::Get, false), (Method::Head, false), (Method::Get, true)] {
        let request = RequestInfo { method, upgrade };
        let outcome = |ends: &mut dyn Iterator<Item = usize>| {
            let mut progress = ParseProgress::new();
            let mut scratch = HeaderScratch::new();
            for end in ends {
                match parse_response(&data[..end], &LIMITS, request, &mut progress, &mut scratch) {
                    Ok(ParseStatus::Partial) => {}
                    Ok(ParseStatus::Complete(head)) => return Ok(Some(format!("{head:?}"))),
                    Err(reason) => return Err(reason),
                }
            }
            Ok(None)
        };
        assert_same(&outcome, data.len());
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        if let Ok(ParseStatus::Complete(head)) =
            parse_response(data, &LIMITS, request, &mut progress, &mut scratch)
        {
            assert_strict(&data[..head.head_len]);
            assert_response_as_oracle(data, &head);
            assert_response_survives(&head, request);
        }
    }
}

/// A chunked body is read the same however it is split, by both functions and by the oracle; and
/// any payload survives encoding and decoding.
pub fn chunked(data: &[u8]) {
    let whole = scan_in_pieces(data, |_| data.len());
    for cut in [1, 2, 3, 7] {
        assert_eq!(scan_in_pieces(data, |_| cut), whole, "in pieces of {cut}");
    }
    assert_eq!(scan_in_pieces(data, |at| 1 + usize::from(data[at] % 9)), whole, "in odd pieces");
    let (consumed, done, payload) = advance_all(data, data.len());
    for cut in [1, 2, 5] {
        assert_eq!(advance_all(data, cut), (consumed, done, payload.clone()), "in steps of {cut}");
    }
    match whole {
        Ok(scanned) => {
            assert_eq!(
                (scanned.0, scanned.2, scanned.1),
                (consumed, done == Ok(true), payload.len() as u64)
            );
        }
        Err(reason) => assert_eq!(done, Err(reason)),
    }
    if done == Ok(true) {
        assert_eq!(oracle_chunked(data), Some((consumed, payload)));
    }
    assert_coding_survives(data);
}

type ParseFn<'a> = dyn Fn(&mut dyn Iterator<Item = usize>) -> Result<Option<String>, Reason> + 'a;

fn assert_same(outcome: &ParseFn<'_>, len: usize) {
    let whole = outcome(&mut std::iter::once(len));
    assert_eq!(outcome(&mut (0..=len)), whole, "byte by byte");
    assert_eq!(outcome(&mut (0..len).step_by(5).chain([len])), whole, "five by five");
    assert_eq!(outcome(&mut [len / 2, len].into_iter()), whole, "in halves");
}

/// Checks an accepted head against the grammar, in a different way from the parser.
fn assert_strict(head: &[u8]) {
    assert!(head.ends_with(b"\r\n\r\n"));
    // Blank lines before a request are skipped; RFC 9112 §2.2 recommends it for at least one.
    let mut body = head;
    while let Some(rest) = body.strip_prefix(b"\r\n") {
        body = rest;
    }
    let lines = body.split(|&b| b == b'\n').map(|line| line.strip_suffix(b"\r"));
    let mut blank = 0;
    for line in lines.take(body.iter().filter(|&&b| b == b'\n').count()) {
        assert!(line.is_some(), "a line without CRLF was accepted in {}", head.escape_ascii());
        let line = line.unwrap_or_default();
        assert!(line.iter().all(|&b| b == b'\t' || (b >= 0x20 && b != 0x7f)));
        assert!(!matches!(line.first(), Some(b' ' | b'\t')));
        blank += usize::from(line.is_empty());
    }
    assert_eq!(blank, 1, "one blank line, at the end");
}

fn assert_request_as_oracle(data: &[u8], head: &RequestHead<'_>) {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut oracle = httparse::Request::new(&mut headers);
    assert_eq!(oracle.parse(data), Ok(httparse::Status::Complete(head.head_len)));
    assert_eq!(oracle.method, Some(head.method_text));
    let path = oracle.path.unwrap_or_default();
    let reduced = !path.starts_with('/') && path != "*";
    assert!(
        path == head.target
            || (reduced && (path.ends_with(head.target) || "/*".contains(head.target)))
    );
    assert_eq!(oracle.version, Some(u8::from(head.version == Version::Http11)));
    assert_fields_as_oracle(&head.fields, oracle.headers);
    assert_ne!(head.framing, Framing::UntilClose);
    assert!(
        head.version == Version::Http11
            || (head.framing != Framing::Chunked && head.upgrade.is_none())
    );
}

fn assert_response_as_oracle(data: &[u8], head: &ResponseHead<'_>) {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut oracle = httparse::Response::new(&mut headers);
    assert_eq!(oracle.parse(data), Ok(httparse::Status::Complete(head.head_len)));
    assert_eq!(oracle.code, Some(head.status));
    assert_fields_as_oracle(&head.fields, oracle.headers);
    assert!(head.framing != Framing::UntilClose || !head.keep_alive);
    assert_eq!(head.upgrade.is_some(), head.status == 101);
}

fn assert_fields_as_oracle(fields: &Fields<'_>, oracle: &[httparse::Header<'_>]) {
    assert_eq!(fields.len(), oracle.len());
    for (ours, theirs) in fields.iter().zip(oracle) {
        assert_eq!(ours.name, theirs.name.as_bytes());
        let same = ours.value == theirs.value;
        let tidied = match ours.kind {
            FieldKind::ContentLength => theirs.value.ends_with(ours.value),
            // A colon without a port is removed.
            FieldKind::Host => theirs.value.strip_suffix(b":") == Some(ours.value),
            _ => false,
        };
        assert!(
            same || tidied,
            "{} is not {}",
            ours.value.escape_ascii(),
            theirs.value.escape_ascii()
        );
    }
}

/// A head that we write is read as the same message, and writing it again changes nothing.
fn assert_request_survives(head: &RequestHead<'_>) {
    let first = written_request(head);
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    let again = parse_request(&first, &REPARSE_LIMITS, &mut progress, &mut scratch);
    assert!(matches!(again, Ok(ParseStatus::Complete(_))), "{again:?} of {}", first.escape_ascii());
    if let Ok(ParseStatus::Complete(again)) = again {
        assert_eq!(
            (again.method_text, again.target, again.framing),
            (head.method_text, origin_form(head.target).as_str(), head.framing)
        );
        assert_eq!(again.head_len, first.len());
        assert!(head.host.is_empty() || head.host.eq_ignore_ascii_case(again.host));
        let kept = |fields: &Fields<'_>| {
            fields.iter().filter(|f| !f.hop && f.kind != FieldKind::Host).count()
        };
        assert_eq!(kept(&again.fields), kept(&head.fields));
        assert_eq!(
            written_request(&again).escape_ascii().to_string(),
            first.escape_ascii().to_string()
        );
    }
}

/// `http://name?query` has no path; in origin form it gets one.
fn origin_form(target: &str) -> String {
    if target.starts_with('?') { format!("/{target}") } else { target.to_owned() }
}

fn written_request(head: &RequestHead<'_>) -> Vec<u8> {
    let mut out = Head::default();
    out.start_request(head.method_text, origin_form(head.target));
    out.add_received(&head.fields, FieldKinds::NONE.with(FieldKind::Host));
    out.add("host", if head.host.is_empty() { b"none" } else { head.host.as_bytes() });
    if head.framing == Framing::Chunked {
        out.add("transfer-encoding", "chunked");
    }
    out.as_bytes().to_vec()
}

fn assert_response_survives(head: &ResponseHead<'_>, request: RequestInfo) {
    if head.status == 101 {
        return;
    }
    let mut out = Head::default();
    out.start_response(head.status, head.reason);
    out.add_received(&head.fields, FieldKinds::NONE);
    if head.framing == Framing::Chunked {
        out.add("transfer-encoding", "chunked");
    }
    let out = out.as_bytes().to_vec();
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    let again = parse_response(&out, &REPARSE_LIMITS, request, &mut progress, &mut scratch);
    assert!(matches!(again, Ok(ParseStatus::Complete(_))), "{again:?} of {}", out.escape_ascii());
    if let Ok(ParseStatus::Complete(again)) = again {
        assert_eq!(
            (again.status, again.reason, again.framing),
            (head.status, head.reason, head.framing)
        );
        assert_eq!(again.head_len, out.len());
    }
}

/// Bytes consumed, payload bytes, and whether the body is complete.
type Scan = Result<(usize, u64, bool), Reason>;

fn scan_in_pieces(data: &[u8], piece: impl Fn(usize) -> usize) -> Scan {
    let mut decoder = ChunkDecoder::new(CHUNK_LIMITS);
    let mut at = 0;
    let mut payload = 0;
    while at < data.len() && !decoder.is_done() {
        let end = data.len().min(at + piece(at));
        let scanned = decoder.scan(&data[at..end])?;
        assert!(scanned.consumed + scanned.skipped > 0 || scanned.done, "it makes no progress");
        at += scanned.consumed + scanned.skipped;
        payload += scanned.payload_bytes;
    }
    Ok((at, payload, decoder.is_done()))
}

fn advance_all(data: &[u8], cut: usize) -> (usize, Result<bool, Reason>, Vec<u8>) {
    let mut decoder = ChunkDecoder::new(CHUNK_LIMITS);
    let mut at = 0;
    let mut payload = Vec::new();
    while at < data.len() && !decoder.is_done() {
        let bytes = &data[at..data.len().min(at + cut)];
        let step = match decoder.advance(bytes) {
            Ok(step) => step,
            Err(reason) => {
                assert_eq!(decoder.advance(b"0"), Err(reason), "an error stays");
                assert_eq!(decoder.advance(b""), Err(reason), "an error stays");
                // How much was consumed before the error depends on the split.
                return (0, Err(reason), Vec::new());
            }
        };
        if let Some(run) = step.data {
            assert!(run.end == step.consumed && run.start < run.end);
            payload.extend_from_slice(&bytes[run]);
        }
        at += step.consumed;
    }
    (at, Ok(decoder.is_done()), payload)
}

fn oracle_chunked(data: &[u8]) -> Option<(usize, Vec<u8>)> {
    let mut at = 0;
    let mut payload = Vec::new();
    loop {
        let Ok(httparse::Status::Complete((len, size))) = httparse::parse_chunk_size(&data[at..])
        else {
            return None;
        };
        at += len;
        if size == 0 {
            break;
        }
        let end = at + usize::try_from(size).ok()?;
        payload.extend_from_slice(data.get(at..end)?);
        assert_eq!(data.get(end..end + 2), Some(&b"\r\n"[..]));
        at = end + 2;
    }
    let mut headers = [httparse::EMPTY_HEADER; 16];
    match httparse::parse_headers(&data[at..], &mut headers) {
        Ok(httparse::Status::Complete((len, _))) => Some((at + len, payload)),
        _ => None,
    }
}

fn assert_coding_survives(payload: &[u8]) {
    let mut coded = Vec::new();
    for chunk in payload.chunks(1 + payload.len() / 3) {
        write_chunk_size(&mut coded, chunk.len() as u64);
        coded.extend_from_slice(chunk);
        end_head(&mut coded);
    }
    coded.extend_from_slice(LAST_CHUNK);
    assert_eq!(advance_all(&coded, 11), (coded.len(), Ok(true), payload.to_vec()));
}

/// WebSocket frames mean the same, whole or in pieces.
pub fn websocket(data: &[u8]) {
    let hear = |mut reader: FrameReader, piece: usize| {
        let mut bytes = data.to_vec();
        let mut at = 0;
        let mut heard = Vec::new();
        while at < bytes.len() {
            let end = bytes.len().min(at + piece);
            let received = match reader.advance(&mut bytes[at..end]) {
                Ok(received) => received,
                Err(reason) => return (heard, Some(reason)),
            };
            assert!(received.consumed > 0, "it makes no progress");
            let consumed = received.consumed;
            match received.event {
                FrameEvent::Nothing => {}
                FrameEvent::Payload(range) => heard.extend_from_slice(&bytes[at..end][range]),
                FrameEvent::Ping(ping) => heard.extend_from_slice(ping),
                FrameEvent::Close(code) => {
                    heard.extend_from_slice(&code.unwrap_or_default().to_be_bytes());
                }
            }
            at += consumed;
        }
        (heard, None)
    };
    for reader in [FrameReader::for_client_frames(), FrameReader::for_server_frames()] {
        assert_eq!(hear(reader.clone(), data.len()), hear(reader, 3), "{}", data.escape_ascii());
    }
}

/// Builds an HTTP/2 head from the lines of the input (method, host, path, then names and values):
/// it becomes one HTTP/1 request, or is rejected.
pub fn http2(data: &[u8]) {
    let mut pieces = data.split(|byte| *byte == b'\n');
    let mut next = || pieces.next().unwrap_or_default();
    let method = next();
    let authority = next();
    let path = next();
    let pseudo = PseudoHeaders {
        method,
        scheme: Some(b"http"),
        authority: Some(authority),
        path: Some(path),
        websocket_key: None,
    };
    let rest: Vec<&[u8]> = pieces.collect();
    let fields = || rest.as_chunks::<2>().0.iter().map(|pair| (pair[0], pair[1]));
    for coming in [BodyPresence::Absent, BodyPresence::Streaming] {
        let mut out = Vec::new();
        let Ok(is_chunked) = write_request_from_h2(&mut out, &pseudo, fields, coming, 20) else {
            continue;
        };
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        match parse_request(&out, &REPARSE_LIMITS, &mut progress, &mut scratch) {
            Ok(ParseStatus::Complete(head)) => {
                assert_eq!(head.head_len, out.len(), "{}", out.escape_ascii());
                assert_eq!(head.framing == Framing::Chunked, is_chunked, "{}", out.escape_ascii());
                assert!(head.upgrade.is_none() && head.keep_alive, "{}", out.escape_ascii());
                assert_eq!(head.method_text.as_bytes(), method);
            }
            Ok(ParseStatus::Partial) => panic!("half a head: {}", out.escape_ascii()),
            Err(_) => {}
        }
    }
}
