use ContentCoding::{Brotli, Gzip, Zstd};

use super::*;

fn compression() -> Compression {
    let types = ["text/*", "application/json", "*+json"].map(|range| range.parse().unwrap());
    Compression {
        codings: vec![Zstd, Brotli, Gzip],
        level: evenkeel_types::CompressionLevel::Balanced,
        min_bytes: 1024,
        types: types.into(),
    }
}

#[test]
fn the_best_coding_that_both_know_is_chosen() {
    let all = compression();
    for (fields, coding, needs_coding) in [
        (&[][..], None, false),
        (&[""], None, false),
        (&["gzip"], Some(Gzip), false),
        (&["X-GZIP"], Some(Gzip), false),
        (&["deflate"], None, false),
        (&["gzip, deflate, br, zstd"], Some(Zstd), false),
        (&["gzip, deflate, br"], Some(Brotli), false),
        (&["gzip", "br"], Some(Brotli), false),
        (&["gzip;q=1.0, br;q=0.9, *;q=0.1"], Some(Gzip), false),
        (&["*"], Some(Zstd), false),
        (&["*, zstd;q=0"], Some(Brotli), false),
        (&["gzip;q=0"], None, false),
        (&["gzip;q=0.000"], None, false),
        (&["gzip ; q=0.001"], Some(Gzip), false),
        (&["gzip;q=2, br;q=x, zstd;q=0.1234"], None, false),
        // It prefers the body as it is.
        (&["gzip;q=0.5, identity"], None, false),
        (&["gzip, identity;q=0.5, *;q=0"], Some(Gzip), false),
        (&["gzip, identity;q=0"], Some(Gzip), true),
        (&["br, *;q=0"], Some(Brotli), true),
        (&["identity;q=0"], None, true),
    ] {
        let expected = AcceptedEncoding { coding, needs_coding, has_uncompressed_copy: false };
        assert_eq!(
            all.accepted(fields.iter().map(|field| field.as_bytes())),
            expected,
            "{fields:?}"
        );
    }
    let gzip = Compression { codings: vec![Gzip], ..all };
    assert_eq!(gzip.accepted([&b"br, gzip;q=0.1"[..]].into_iter()).coding, Some(Gzip));
}

#[test]
fn long_texts_are_compressed_unless_something_forbids_it() {
    const TEXT: &str = "content-type: text/html; charset=utf-8\r\n";
    let takes_gzip = AcceptedEncoding { coding: Some(Gzip), ..AcceptedEncoding::default() };
    let compressed = CompressionDecision::Compressed(Gzip);
    for (status, fields, decision) in [
        (200, "", compressed),
        (404, "", compressed),
        (200, "Content-Length: 1024\r\n", compressed),
        (200, "Content-Length: 1023\r\n", CompressionDecision::Ineligible),
        (200, "content-length: 0\r\n", CompressionDecision::Ineligible),
        (200, "cache-control: max-age=1\r\n", compressed),
        (200, "cache-control: max-age=1, No-Transform\r\n", CompressionDecision::Ineligible),
        (200, "Content-Encoding: br\r\n", CompressionDecision::Ineligible),
        (200, "content-range: bytes 0-9/20\r\n", CompressionDecision::Ineligible),
        (200, "repr-digest: sha-256=:x:\r\n", CompressionDecision::Ineligible),
        (204, "", CompressionDecision::Ineligible),
        (206, "content-range: bytes 0-9/2000\r\n", CompressionDecision::Uncompressed),
        (
            206,
            "content-type: multipart/byteranges; boundary=a\r\n",
            CompressionDecision::Uncompressed,
        ),
        (206, "content-type: video/mp4\r\n", CompressionDecision::Ineligible),
        (206, "content-encoding: br\r\n", CompressionDecision::Ineligible),
        (304, "cache-control: no-transform\r\n", CompressionDecision::Ineligible),
        (304, "content-type: image/png\r\n", CompressionDecision::Ineligible),
        (101, "", CompressionDecision::Ineligible),
        (304, "", CompressionDecision::NotModified),
    ] {
        let head = format!("HTTP/1.1 {status} X\r\n{TEXT}{fields}\r\n");
        assert_eq!(compression().decide(takes_gzip, &Head::from_text(&head)), decision, "{head}");
        let expected = if decision == CompressionDecision::Ineligible {
            CompressionDecision::Ineligible
        } else {
            CompressionDecision::Uncompressed
        };
        assert_eq!(
            compression().decide(AcceptedEncoding::default(), &Head::from_text(&head)),
            expected,
            "{head}"
        );
    }
    for (content_type, is_text) in [
        ("text/event-stream", true),
        ("Application/Problem+JSON;x=1", true),
        ("image/png", false),
        ("application/jsonp", false),
        ("json", false),
        ("", false),
    ] {
        let head = format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\n\r\n");
        let decision = if is_text { compressed } else { CompressionDecision::Ineligible };
        assert_eq!(
            compression().decide(takes_gzip, &Head::from_text(&head)),
            decision,
            "{content_type}"
        );
    }
    let short = b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\ncontent-type: text/plain\r\n\r\n";
    let needs_gzip = AcceptedEncoding { needs_coding: true, ..takes_gzip };
    assert_eq!(compression().decide(needs_gzip, &Head::from_text(short)), compressed);
    let everything = Compression { types: vec!["application/*".parse().unwrap()], ..compression() };
    let grpc = b"HTTP/1.1 200 OK\r\ncontent-type: application/grpc+proto\r\n\r\n";
    assert_eq!(
        everything.decide(takes_gzip, &Head::from_text(grpc)),
        CompressionDecision::Ineligible
    );
}

#[test]
fn heads_reflect_the_decision() {
    let head = "Content-Length: 5000\r\nETag: \"a\"\r\nAccept-Ranges: bytes\r\nx-a: 1\r\n";
    for (decision, fields, expected) in [
        (CompressionDecision::Ineligible, head, head),
        (CompressionDecision::Uncompressed, "x-a: 1\r\n", "x-a: 1\r\nvary: accept-encoding\r\n"),
        (
            CompressionDecision::Uncompressed,
            "Vary: origin, Accept-Encoding\r\n",
            "Vary: origin, Accept-Encoding\r\n",
        ),
        (CompressionDecision::Uncompressed, "vary: *\r\n", "vary: *\r\n"),
        (
            CompressionDecision::Uncompressed,
            "vary: origin\r\n",
            "vary: origin\r\nvary: accept-encoding\r\n",
        ),
        (
            CompressionDecision::NotModified,
            "etag: \"a\"\r\n",
            "vary: accept-encoding\r\netag: W/\"a\"\r\n",
        ),
        (
            CompressionDecision::Compressed(Zstd),
            head,
            "x-a: 1\r\nvary: accept-encoding\r\netag: W/\"a\"\r\ncontent-encoding: zstd\r\n",
        ),
        (
            CompressionDecision::Compressed(Brotli),
            "vary: accept-encoding\r\netag: W/\"a\"\r\n",
            "vary: accept-encoding\r\netag: W/\"a\"\r\ncontent-encoding: br\r\n",
        ),
    ] {
        let mut out = Head::from_text(format!("HTTP/1.1 200 OK\r\n{fields}\r\n"));
        decision.update_head(&mut out);
        assert_eq!(out.to_string(), format!("HTTP/1.1 200 OK\r\n{expected}\r\n"), "{decision:?}");
    }
}

#[test]
fn invalid_media_types_are_rejected() {
    for text in [
        "",
        "json",
        "*",
        "*/*",
        "text/",
        "/html",
        "text/h*",
        "*json",
        "*+",
        "text/html; q=1",
        "a/b/c",
    ] {
        assert_eq!(text.parse::<MediaRange>(), Err(MediaRangeError), "{text}");
    }
    assert_eq!("Image/SVG+xml".parse::<MediaRange>().unwrap().to_string(), "image/svg+xml");
}
