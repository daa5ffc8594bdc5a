//! Malformed input: random bytes, and seeded mutations of real messages and of known attacks.

use evenkeel_test_harness::fields;
use evenkeel_test_harness::parsers;
use evenkeel_test_support::mutations;
use evenkeel_test_support::samples;
use proptest::prelude::*;

const ROUNDS: usize = 60_000;

#[test]
fn mutated_requests() {
    let bad = samples::MALFORMED_REQUESTS.iter().map(|sample| sample.1);
    let all: Vec<_> = samples::VALID_REQUESTS.iter().map(|sample| sample.1).chain(bad).collect();
    mutations::check_mutations(&all, 1, ROUNDS, parsers::request);
}

#[test]
fn mutated_cookies() {
    let all: [&[u8]; 2] =
        [b"Cookie: a=id=1; xid=2;id=\"3\"; id=4", b"cookie: ID=1; id\r\nx: id=2\r\ncookie: id= ;="];
    mutations::check_mutations(&all, 8, ROUNDS / 3, fields::cookies);
}

#[test]
fn mutated_forwarding_headers() {
    let all: [&[u8]; 3] = [
        b"X-Forwarded-For: 10.0.0.1, [::1]:80\r\nx-forwarded-for: 10.0.0.2\r\nX-Real-IP: 10.0.0.3",
        b"Forwarded: for=\"[::1]\";by=_ekfedcba9876543210, for=a\r\nX-Forwarded-Proto: https",
        b"Connection: x-forwarded-for, forwarded\r\nX-Forwarded-Host: b\r\nForwarded: ",
    ];
    mutations::check_mutations(&all, 9, ROUNDS / 3, fields::forwarding);
}

#[test]
fn mutated_responses() {
    let bad = samples::MALFORMED_RESPONSES
        .iter()
        .chain(samples::REPAIRABLE_RESPONSES)
        .map(|sample| sample.1);
    let all: Vec<_> = samples::VALID_RESPONSES.iter().map(|sample| sample.1).chain(bad).collect();
    mutations::check_mutations(&all, 2, ROUNDS, parsers::response);
}

#[test]
fn mutated_chunked_bodies() {
    let bad = samples::MALFORMED_CHUNKED.iter().map(|sample| sample.1);
    let all: Vec<_> = samples::VALID_CHUNKED.iter().map(|sample| sample.1).chain(bad).collect();
    mutations::check_mutations(&all, 3, ROUNDS, parsers::chunked);
}

#[test]
fn mutated_heads_of_http_2() {
    let all: [&[u8]; 3] = [
        b"GET\na.example\n/a?b\naccept\n*/*\ncookie\na=1\ncookie\nb=2",
        b"POST\n[::1]:80\n/\ncontent-length\n7\nhost\n[::1]\nte\ntrailers",
        b"OPTIONS\na\n*\nexpect\n100-continue\nx\n",
    ];
    mutations::check_mutations(&all, 5, ROUNDS, parsers::http2);
}

#[test]
fn mutated_websocket_frames() {
    let all: [&[u8]; 3] = [
        b"\x82\x05Hello\x02\x03Hel\x89\x01!\x80\x02lo\x82\x7e\x00\x01x\x88\x05\x03\xe8bye",
        b"\x82\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58\x89\x84\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x88\x80abcd",
        b"\x82\xff\0\0\0\0\0\0\0\x05abcdHello\x82\x7f\0\0\0\0\0\0\0\x05Hello",
    ];
    mutations::check_mutations(&all, 7, ROUNDS, parsers::websocket);
}

/// The TLS hello that rustls's own client sends for this host.
fn client_hello_for(host: &str) -> Vec<u8> {
    let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let host = host.to_owned().try_into().unwrap();
    let mut client = rustls::ClientConnection::new(config.into(), host).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

#[test]
#[ignore = "takes long"]
fn mutated_client_hellos() {
    let all: Vec<Vec<u8>> =
        ["a.test", "a.very.long.name.of.a.host.test"].map(client_hello_for).into();
    let all: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
    mutations::check_mutations(&all, 4, ROUNDS, parsers::client_hello);
}

#[test]
#[ignore = "takes long"]
fn mutated_proxy_headers() {
    let all: [&[u8]; 4] = [
        b"PROXY TCP4 192.168.0.1 192.168.0.11 56324 443\r\n",
        b"PROXY TCP6 2001:db8::1 ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff 65535 65535\r\n",
        b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0GET / HTTP/1.1",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x28ABCDEFGH\0\x01\0\x02\x01\0\x02h2\x02\0\x06a.test\x20\0\x0b\x01\0\0\0\0\x21\0\x03TLS",
    ];
    mutations::check_mutations(&all, 6, ROUNDS, parsers::proxy_header);
}

#[test]
fn mutated_fastcgi_responses() {
    let all: [&[u8]; 2] = [
        b"\x01\x06\0\x01\0\x15\x03\0Status: 404\r\nA: b\n\nno...\x01\x03\0\x01\0\x08\0\0\0\0\0\0\0\0\0\0",
        b"\x01\x07\0\x01\0\x03\0\0bad\x01\x06\0\x01\0\x0e\0\0Location: /\n\r\n\x01\x06\0\x01\0\0\0\0",
    ];
    mutations::check_mutations(&all, 7, ROUNDS, evenkeel_test_harness::fastcgi::response);
}

proptest! {
    #[test]
    fn random_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        parsers::request(&bytes);
        parsers::response(&bytes);
        parsers::http2(&bytes);
        parsers::chunked(&bytes);
        parsers::client_hello(&bytes);
        parsers::proxy_header(&bytes);
    }
}
