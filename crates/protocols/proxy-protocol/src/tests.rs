use super::*;
use proptest::prelude::*;

fn read(bytes: &[u8]) -> Result<ProxyHeaderParse<'_>, Reason> {
    read_proxy_header(bytes)
}

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn header_with_addresses(client: &str, server: &str) -> ProxyHeader<'static> {
    ProxyHeader { addresses: Some((at(client), at(server))), ..ProxyHeader::default() }
}

/// A header of version 2 with this command, family and content.
fn binary(command: u8, family: u8, content: &[u8]) -> Vec<u8> {
    let len = u16::try_from(content.len()).unwrap().to_be_bytes();
    [V2_SIGNATURE, &[command, family], &len, content].concat()
}

const IPV4: &[u8] = &[192, 0, 2, 1, 10, 0, 0, 1, 0xdc, 0x04, 1, 0xbb];

fn with_tlvs(values: &[&[u8]]) -> Vec<u8> {
    binary(0x21, 0x11, &[IPV4, &values.concat()].concat())
}

#[test]
fn the_lines_of_the_specification_are_read() {
    let v6 = "PROXY TCP6 2001:db8::1 ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff 65535 0\r\n";
    for (line, expected) in [
        (
            "PROXY TCP4 192.168.0.1 192.168.0.11 56324 443\r\n",
            header_with_addresses("192.168.0.1:56324", "192.168.0.11:443"),
        ),
        (
            v6,
            header_with_addresses(
                "[2001:db8::1]:65535",
                "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:0",
            ),
        ),
        ("PROXY UNKNOWN\r\n", ProxyHeader::default()),
        ("PROXY UNKNOWN ffff::1 ffff::2 65535 65535\r\n", ProxyHeader::default()),
    ] {
        let bytes = [line.as_bytes(), b"GET /\r\n"].concat();
        assert_eq!(read(&bytes), Ok(ProxyHeaderParse::Header(expected, line.len())), "{line}");
        (0..line.len()).for_each(|end| {
            assert_eq!(read(&bytes[..end]), Ok(ProxyHeaderParse::Partial), "{end}");
        });
    }
}

#[test]
fn rejects_malformed_v1_lines() {
    for line in [
        "PROXY TCP4 1.2.3.4 1.2.3.4 1 2\n",
        "PROXY  TCP4 1.2.3.4 1.2.3.4 1 2\r\n",
        "PROXY TCP4 1.2.3.4 1.2.3.4 1 2 \r\n",
        "PROXY TCP4 1.2.3.4 1.2.3.4 1\r\n",
        "PROXY TCP4 1.2.3.4 1.2.3.4 1 65536\r\n",
        "PROXY TCP4 1.2.3.4 1.2.3.4 01 2\r\n",
        "PROXY TCP4 1.2.3.4 1.2.3.4 +1 2\r\n",
        "PROXY TCP4 1.2.3.256 1.2.3.4 1 2\r\n",
        "PROXY TCP4 ::1 ::1 1 2\r\n",
        "PROXY TCP6 1.2.3.4 1.2.3.4 1 2\r\n",
        "PROXY UDP4 1.2.3.4 1.2.3.4 1 2\r\n",
        "PROXY UNKNOWNS\r\n",
        "PROXY tcp4 1.2.3.4 1.2.3.4 1 2\r\n",
        "PROXY\r\n",
        &format!("PROXY UNKNOWN {}\r\n", "f".repeat(92)),
        &format!("PROXY {}", "a".repeat(101)),
    ] {
        assert_eq!(read(line.as_bytes()), Err(Reason::ProxyHeaderBad), "{line:?}");
    }
    let long = format!("PROXY UNKNOWN {}\r\n", "f".repeat(91));
    assert!(matches!(read(long.as_bytes()), Ok(ProxyHeaderParse::Header(_, MAX_LINE_BYTES))));
}

#[test]
fn detects_other_protocols_early() {
    for other in
        [&b"POST / HTTP/1.1\r\n"[..], b"PRI * HTTP/2.0", b"\x16\x03\x01", b"\r\n\r\nG", b"\0"]
    {
        assert_eq!(read(other), Ok(ProxyHeaderParse::NotProxy));
    }
    for start in [&b""[..], b"P", b"\r\n", b"\r\n\r\n\0\r\nQUIT\n"] {
        assert_eq!(read(start), Ok(ProxyHeaderParse::Partial));
    }
}

#[test]
fn v2_carries_addresses_and_tlvs() {
    let ssl = [&[SSL, 0, 15, 1, 0, 0, 0, 0, SSL_VERSION, 0, 7][..], b"TLSv1.3"].concat();
    let bytes = with_tlvs(&[
        &[ALPN, 0, 2, b'h', b'2'],
        &[AUTHORITY, 0, 6],
        b"a.test",
        &[0x04, 0, 1, 9],
        &[UNIQUE_ID, 0, 2, 7, 8],
        &ssl,
        &[0xea, 0, 1, 1],
    ]);
    let header = ProxyHeader {
        alpn: Some(b"h2"),
        authority: Some("a.test"),
        unique_id: Some(&[7, 8]),
        tls: Some("TLSv1.3"),
        tlvs: &bytes[PREFIX_BYTES + IPV4.len()..],
        ..header_with_addresses("192.0.2.1:56324", "10.0.0.1:443")
    };
    assert_eq!(
        read(&[&bytes[..], b"more"].concat()),
        Ok(ProxyHeaderParse::Header(header, bytes.len()))
    );
    (0..bytes.len())
        .for_each(|end| assert_eq!(read(&bytes[..end]), Ok(ProxyHeaderParse::Partial), "{end}"));
}

#[test]
fn local_and_unspecified_headers_have_no_addresses() {
    for (command, family, content) in [
        (0x20, 0x00, &b""[..]),
        // A sender may add what it likes, of any family; it must be skipped.
        (0x20, 0x11, IPV4),
        (0x20, 0xff, &[1, 2, 3]),
        (0x21, 0x00, &[1, 2, 3]),
        (0x21, 0x10, IPV4),
        (0x21, 0x31, &[b'/'; 216]),
    ] {
        let bytes = binary(command, family, content);
        let expected = Ok(ProxyHeaderParse::Header(ProxyHeader::default(), bytes.len()));
        assert_eq!(read(&bytes), expected, "{command:#x} {family:#x}");
    }
}

#[test]
fn rejects_bad_lengths_and_checksums() {
    let checksum = |sum: [u8; 4]| with_tlvs(&[&[CRC32C, 0, 4], &sum]);
    let right = crc32c(checksum([0; 4]).into_iter()).to_be_bytes();
    assert!(matches!(read(&checksum(right)), Ok(ProxyHeaderParse::Header(..))));
    for (bytes, what) in [
        (binary(0x11, 0x11, IPV4), "version 1 in the form of version 2"),
        (binary(0x22, 0x11, IPV4), "an unknown command"),
        (binary(0x21, 0x41, IPV4), "an unknown family"),
        (binary(0x21, 0x13, IPV4), "an unknown transport"),
        (binary(0x21, 0x11, &IPV4[..11]), "half an address"),
        (binary(0x21, 0x21, IPV4), "an IPv4 address for IPv6"),
        (binary(0x21, 0x31, IPV4), "no path"),
        (binary(0x21, 0x11, &[0; MAX_PROXY_HEADER_BYTES]), "too long"),
        (with_tlvs(&[&[ALPN, 0]]), "a value without its length"),
        (with_tlvs(&[&[ALPN, 0, 3, 1, 2]]), "a value beyond the end"),
        (with_tlvs(&[&[AUTHORITY, 0, 0]]), "an empty host"),
        (with_tlvs(&[&[AUTHORITY, 0, 3, b'a', b'\n', b'b']]), "a host of two lines"),
        (with_tlvs(&[&[UNIQUE_ID, 0, 129], &[1; 129]]), "a long id"),
        (with_tlvs(&[&[SSL, 0, 4, 1, 0, 0, 0]]), "half of TLS"),
        (
            with_tlvs(&[&[SSL, 0, 8, 1, 0, 0, 0, 0, SSL_VERSION, 0, 7]]),
            "a TLS version beyond the end",
        ),
        (with_tlvs(&[&[CRC32C, 0, 3, 1, 2, 3]]), "a short sum"),
        (checksum([1, 2, 3, 4]), "a wrong sum"),
    ] {
        assert_eq!(read(&bytes), Err(Reason::ProxyHeaderBad), "{what}");
    }
}

#[test]
fn the_checksum_is_the_one_of_the_specification() {
    // RFC 3720, B.4.
    assert_eq!(crc32c([0; 32].into_iter()), 0x8a91_36aa);
    assert_eq!(crc32c((0..32).collect::<Vec<u8>>().into_iter()), 0x46dd_794e);
}

#[test]
fn headers_are_written_as_the_specification_shows_them() {
    let text = |addresses| {
        let mut out = Vec::new();
        write_v1(&mut out, addresses);
        String::from_utf8(out).unwrap()
    };
    assert_eq!(text(None), "PROXY UNKNOWN\r\n");
    assert_eq!(
        text(Some((at("10.0.0.1:1"), at("10.0.0.2:2")))),
        "PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n"
    );
    assert_eq!(
        text(Some((at("[::1]:1"), at("[2001:db8::]:2")))),
        "PROXY TCP6 ::1 2001:db8:: 1 2\r\n"
    );
    let mixed = text(Some((at("10.0.0.1:1"), at("[::1]:2"))));
    assert_eq!(mixed, "PROXY TCP6 ::ffff:10.0.0.1 ::1 1 2\r\n");
    let mapped = text(Some((at("10.0.0.1:1"), at("[::ffff:10.0.0.2]:2"))));
    assert_eq!(mapped, "PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n");
    let mut own = Vec::new();
    write_local_proxy_header(&mut own, ProxyVersion::V2, None);
    assert_eq!(own, binary(0x20, 0, b""));
}

#[test]
fn omits_tlvs_that_common_receivers_cannot_hold() {
    let long = "a".repeat(250);
    let header = ProxyHeader {
        authority: Some(&long),
        unique_id: Some(b"1-2"),
        ..header_with_addresses("[::1]:1", "[::1]:2")
    };
    let mut out = Vec::new();
    write_proxy_header(&mut out, ProxyVersion::V2, &header);
    let expected = ProxyHeader { authority: None, tlvs: b"\x05\0\x031-2", ..header };
    assert_eq!(read(&out), Ok(ProxyHeaderParse::Header(expected, out.len())));
}

#[test]
fn received_tlvs_are_passed_on_in_order_with_a_new_checksum() {
    let large = [&[0xe0, 4, 0][..], &[7; 1024]].concat();
    let custom: &[u8] = &[0xea, 0, 1, 1, 0xf0, 0, 0, 0xea, 0, 1, 2];
    let received =
        [&[CRC32C, 0, 4, 1, 2, 3, 4][..], &large, &[NOOP, 0, 1, 0, UNIQUE_ID, 0, 1, 9], custom]
            .concat();
    let plain = header_with_addresses("192.0.2.1:56324", "10.0.0.1:443");
    let header = ProxyHeader { unique_id: Some(b"x"), tlvs: &received, ..plain };
    let mut out = Vec::new();
    write_proxy_header(&mut out, ProxyVersion::V2, &header);
    let unsummed = with_tlvs(&[&[UNIQUE_ID, 0, 1, b'x'], &large, custom, &ZERO_CHECKSUM]);
    let sum = crc32c(unsummed.iter().copied()).to_be_bytes();
    assert_eq!(out, [&unsummed[..unsummed.len() - 4], &sum].concat());
}

#[test]
fn passed_on_tlvs_never_exceed_the_limit_or_change_the_protocol() {
    let received = [&[ALPN, 0, 2, b'h', b'2', 0xe0, 0x1f, 0xd8][..], &[7; 0x1fd8]].concat();
    let header = ProxyHeader { tlvs: &received, ..header_with_addresses("[::1]:1", "[::1]:2") };
    let mut out = Vec::new();
    write_proxy_header(&mut out, ProxyVersion::V2, &header);
    assert_eq!(out[PREFIX_BYTES + 36..], received[..5]);
    assert_eq!(header.tlvs_without_alpn(), received[5..]);
}

fn any_address(is_ipv4: bool) -> impl Strategy<Value = SocketAddr> {
    (any::<[u8; 16]>(), any::<u16>()).prop_map(move |(ip, port)| {
        let v4 = IpAddr::from([ip[0], ip[1], ip[2], ip[3]]);
        let v6 = IpAddr::from(ip);
        SocketAddr::new(if is_ipv4 || v6.to_canonical().is_ipv4() { v4 } else { v6 }, port)
    })
}

proptest! {
    #[test]
    fn headers_round_trip(
        addresses in any::<bool>().prop_flat_map(|is_ipv4| (any_address(is_ipv4), any_address(is_ipv4))),
        is_datagram: bool,
        host in "[a-z.]{1,40}",
        unique_id in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let addresses = Some(addresses);
        let plain = ProxyHeader { addresses, ..ProxyHeader::default() };
        let full =
            ProxyHeader { is_datagram, authority: Some(&host), unique_id: Some(&unique_id), alpn: Some(b"h2"), ..plain };
        for (version, header, expected) in
            [(ProxyVersion::V1, full, plain), (ProxyVersion::V2, full, full), (ProxyVersion::V2, plain, plain)]
        {
            let mut out = Vec::new();
            write_proxy_header(&mut out, version, &header);
            let address_bytes = if addresses.is_some_and(|(client, _)| client.is_ipv4()) { 12 } else { 36 };
            let tlvs = if version == ProxyVersion::V2 { &out[PREFIX_BYTES + address_bytes..] } else { &[][..] };
            let expected = ProxyHeader { tlvs, ..expected };
            prop_assert_eq!(read(&out), Ok(ProxyHeaderParse::Header(expected, out.len())));
        }
    }
}
