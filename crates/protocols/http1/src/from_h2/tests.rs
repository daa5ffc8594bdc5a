#![allow(clippy::disallowed_methods, reason = "a test may look at the world")]

use proptest::prelude::*;

use super::*;
use crate::{Framing, HeadLimits, HeaderScratch, ParseProgress, ParseStatus, parse_request};

type Pairs<'h> = [(&'h [u8], &'h [u8])];

const GET: PseudoHeaders<'_> = PseudoHeaders {
    method: b"GET",
    scheme: Some(b"https"),
    authority: Some(b"a.example"),
    path: Some(b"/"),
    websocket_key: None,
};

fn written(
    pseudo: &PseudoHeaders<'_>,
    fields: &Pairs<'_>,
    body: BodyPresence,
) -> Result<(Vec<u8>, bool), Reason> {
    let mut out = Vec::new();
    let is_chunked = write_request_from_h2(&mut out, pseudo, || fields.iter().copied(), body, 8)?;
    Ok((out, is_chunked))
}

/// The request as `parse_request` sees it.
fn validate(
    pseudo: &PseudoHeaders<'_>,
    fields: &Pairs<'_>,
    body: BodyPresence,
) -> Result<Framing, Reason> {
    let (text, _) = written(pseudo, fields, body)?;
    let limits = HeadLimits { head_bytes: 4096, headers: 100, target_bytes: 1024 };
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    match parse_request(&text, &limits, &mut progress, &mut scratch)? {
        ParseStatus::Complete(head) => {
            assert_eq!(
                head.head_len,
                text.len(),
                "one head and nothing behind it: {}",
                text.escape_ascii()
            );
            Ok(head.framing)
        }
        ParseStatus::Partial => panic!("half a head: {}", text.escape_ascii()),
    }
}

#[test]
fn complete_body_gets_a_content_length() {
    let post = PseudoHeaders { method: b"POST", path: Some(b"/a?b"), ..GET };
    let announced: &Pairs<'_> = &[(b"content-length", b"7"), (b"trailer", b"x")];
    for (fields, kept) in [(&[][..], ""), (announced, "trailer: x\r\n")] {
        let (mut text, _) = written(&post, fields, BodyPresence::Streaming).unwrap();
        declare_length(&mut text, 7);
        let expected =
            format!("POST /a?b HTTP/1.1\r\nhost: a.example\r\n{kept}content-length: 7\r\n\r\n");
        assert_eq!(text, expected.as_bytes());
    }
}

#[test]
fn writes_the_equivalent_http1_head() {
    let post = PseudoHeaders { method: b"POST", path: Some(b"/a?b"), ..GET };
    let crumbs: &Pairs<'_> =
        &[(b"cookie", b"a=1"), (b"accept", b"*/*"), (b"cookie", b"b=2"), (b"cookie", b"")];
    let length: &Pairs<'_> = &[(b"content-length", b"5")];
    let trailer: &Pairs<'_> = &[(b"content-length", b"5"), (b"trailer", b"x")];
    for (pseudo, fields, body, expected, is_chunked) in [
        (&GET, &[][..], BodyPresence::Absent, "GET / HTTP/1.1\r\nhost: a.example\r\n\r\n", false),
        (
            &GET,
            crumbs,
            BodyPresence::Absent,
            "GET / HTTP/1.1\r\nhost: a.example\r\ncookie: a=1; b=2; \r\naccept: */*\r\n\r\n",
            false,
        ),
        (
            &post,
            &[(b"te", b"trailers")],
            BodyPresence::Streaming,
            "POST /a?b HTTP/1.1\r\nhost: a.example\r\nte: trailers\r\ntransfer-encoding: chunked\r\n\r\n",
            true,
        ),
        (
            &post,
            length,
            BodyPresence::Streaming,
            "POST /a?b HTTP/1.1\r\nhost: a.example\r\ncontent-length: 5\r\n\r\n",
            false,
        ),
        (
            &post,
            trailer,
            BodyPresence::Streaming,
            "POST /a?b HTTP/1.1\r\nhost: a.example\r\ntrailer: x\r\ntransfer-encoding: chunked\r\n\r\n",
            true,
        ),
        (
            &post,
            &[],
            BodyPresence::Absent,
            "POST /a?b HTTP/1.1\r\nhost: a.example\r\ncontent-length: 0\r\n\r\n",
            false,
        ),
        (
            &PseudoHeaders { authority: None, ..GET },
            &[(b"host", b"b")],
            BodyPresence::Absent,
            "GET / HTTP/1.1\r\nhost: b\r\n\r\n",
            false,
        ),
        (
            &GET,
            &[(b"host", b"A.example:443")],
            BodyPresence::Absent,
            "GET / HTTP/1.1\r\nhost: a.example\r\n\r\n",
            false,
        ),
    ] {
        assert_eq!(written(pseudo, fields, body), Ok((expected.into(), is_chunked)), "{expected}");
        assert!(validate(pseudo, fields, body).is_ok(), "{expected}");
    }
}

/// HTTP/1 has trailers only after chunks. The status of a gRPC call is one that is never announced.
#[test]
fn response_with_expected_trailers_has_no_length() {
    const ANNOUNCED: (&[u8], &[u8]) = (b"trailer", b"x");
    const GRPC: (&[u8], &[u8]) = (b"content-type", b"application/grpc+proto");
    for (sign, request, is_whole, framing) in [
        (ANNOUNCED, Method::Get, false, "trailer: x\r\ntransfer-encoding: chunked\r\n"),
        (ANNOUNCED, Method::Get, true, "content-length: 5\r\ntrailer: x\r\n"),
        (ANNOUNCED, Method::Head, false, "content-length: 5\r\ntrailer: x\r\n"),
        (
            GRPC,
            Method::Post,
            false,
            "content-type: application/grpc+proto\r\ntransfer-encoding: chunked\r\n",
        ),
        (GRPC, Method::Post, true, "content-length: 5\r\ncontent-type: application/grpc+proto\r\n"),
    ] {
        let fields = [(&b"content-length"[..], &b"5"[..]), sign];
        let mut out = Vec::new();
        let is_chunked = write_response_from_h2(
            &mut out,
            200,
            "OK",
            || fields.iter().copied(),
            request,
            is_whole,
        );
        let expected = format!("HTTP/1.1 200 OK\r\n{framing}connection: close\r\n\r\n");
        assert_eq!(
            (String::from_utf8(out).unwrap(), is_chunked),
            (expected, framing.contains("chunked"))
        );
    }
}

#[test]
fn cookie_crumbs_count_as_one_field() {
    for (others, expected) in [(6, None), (8, Some(Reason::TooManyHeaders))] {
        let crumbs = vec![(&b"cookie"[..], &b"a=1"[..]); 20];
        let fields = [crumbs, vec![(&b"a"[..], &b"1"[..]); others]].concat();
        assert_eq!(validate(&GET, &fields, BodyPresence::Absent).err(), expected);
    }
}

#[test]
fn rejects_what_http1_cannot_express() {
    let path = |path| PseudoHeaders { path: Some(path), ..GET };
    let host = |host| PseudoHeaders { authority: Some(host), ..GET };
    let method = |method| PseudoHeaders { method, ..GET };
    let none: &Pairs<'_> = &[];
    let many = [(&b"a"[..], &b"1"[..]); 9];
    for (pseudo, fields, reason) in [
        (method(b""), none, Reason::BadMethod),
        (method(b"GET /x HTTP/1.1\r\nx:"), none, Reason::BadMethod),
        (method(b"TRACE"), none, Reason::MethodRefused),
        (
            PseudoHeaders { method: b"CONNECT", scheme: None, path: None, ..GET },
            none,
            Reason::MethodRefused,
        ),
        (path(b""), none, Reason::BadTarget),
        (path(b"a"), none, Reason::BadTarget),
        (path(b"*"), none, Reason::BadTarget),
        (path(b"http://b/"), none, Reason::BadTarget),
        (path(b"/a HTTP/1.1\r\nhost: b\r\n\r\nGET /"), none, Reason::BadTarget),
        (path(b"/a b"), none, Reason::BadTarget),
        (path(b"/\xe4"), none, Reason::BadTarget),
        (path(b"/a#b"), none, Reason::BadTarget),
        (PseudoHeaders { path: None, ..GET }, none, Reason::BadTarget),
        (PseudoHeaders { scheme: None, ..GET }, none, Reason::BadTarget),
        (PseudoHeaders { scheme: Some(b"ftp"), ..GET }, none, Reason::BadTarget),
        (PseudoHeaders { authority: None, ..GET }, none, Reason::MissingHost),
        (host(b""), none, Reason::BadHost),
        (host(b"user@a"), none, Reason::BadHost),
        (host(b"a,b"), none, Reason::BadHost),
        (host(b"a\r\nx: y"), none, Reason::BadHost),
        (GET, &[(b"host", b"b.example")], Reason::BadHost),
        (GET, &[(b"host", b"a.example:80")], Reason::BadHost),
        (
            PseudoHeaders { authority: None, ..GET },
            &[(b"host", b"a"), (b"host", b"b")],
            Reason::BadHost,
        ),
        (GET, &[(b"", b"x")], Reason::BadHeaderName),
        (GET, &[(b"X-a", b"x")], Reason::BadHeaderName),
        (GET, &[(b"x a", b"x")], Reason::BadHeaderName),
        (GET, &[(b"x:", b"x")], Reason::BadHeaderName),
        (GET, &[(b":path", b"/b")], Reason::BadHeaderName),
        (GET, &[(b"connection", b"x-a")], Reason::BadHeaderName),
        (GET, &[(b"keep-alive", b"1")], Reason::BadHeaderName),
        (GET, &[(b"proxy-connection", b"x")], Reason::BadHeaderName),
        (GET, &[(b"transfer-encoding", b"chunked")], Reason::BadHeaderName),
        (GET, &[(b"upgrade", b"websocket")], Reason::BadHeaderName),
        (GET, &[(b"te", b"gzip")], Reason::BadHeaderValue),
        (GET, &[(b"a", b"b\r\ntransfer-encoding: chunked")], Reason::BadHeaderValue),
        (GET, &[(b"a", b"b\0")], Reason::BadHeaderValue),
        (GET, &[(b"a", b" b")], Reason::BadHeaderValue),
        (GET, &[(b"a", b"b\t")], Reason::BadHeaderValue),
        (GET, &[(b"cookie", b"a=1"), (b"cookie", b"b\r\nc: d")], Reason::BadHeaderValue),
        (GET, &[(b"content-length", b"1"), (b"content-length", b"2")], Reason::BadContentLength),
        (GET, &[(b"content-length", b"+1")], Reason::BadContentLength),
        (GET, &[(b"expect", b"something")], Reason::BadExpect),
        (GET, &many, Reason::TooManyHeaders),
    ] {
        let text = String::from_utf8_lossy(pseudo.path.unwrap_or_default()).into_owned();
        assert_eq!(
            validate(&pseudo, fields, BodyPresence::Absent).err(),
            Some(reason),
            "{text:?} {fields:?}"
        );
    }
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![8 => b'a'..=b'z', 2 => any::<u8>(), 1 => Just(b'\r'), 1 => Just(b'\n'), 1 => Just(b' ')];
    prop::collection::vec(byte, 0..12)
}

proptest! {
    /// Whatever the frames contain, the result is one request with exactly the fields that were
    /// sent.
    #[test]
    fn no_input_can_inject_a_line(
        path in bytes(),
        host in bytes(),
        fields in prop::collection::vec((bytes(), bytes()), 0..6),
    ) {
        let path = [b"/", &path[..]].concat();
        let pseudo = PseudoHeaders { path: Some(&path), authority: Some(&host), ..GET };
        let pairs: Vec<(&[u8], &[u8])> = fields.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        if let Ok((text, _)) = written(&pseudo, &pairs, BodyPresence::Absent) {
            let ends = text.windows(2).filter(|pair| pair == b"\r\n").count();
            prop_assert_eq!(ends, 3 + pairs.len(), "{}", text.escape_ascii());
            let _ = validate(&pseudo, &pairs, BodyPresence::Absent);
        }
    }
}
