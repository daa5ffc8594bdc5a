//! Every response of a DNS listener follows RFC 6891, errors included.

use std::time::Duration;

use evenkeel_testkit::need;

use crate::udp::dns_zones::{dig, serve};
use crate::udp::helpers::UdpClient;

const TARGET: &str = "targets = ['192.0.2.1:80']";
const QUESTION: &[u8] = b"\x03www\x02lb\x04test\0\0\x01\0\x01";
/// Our OPT record: 1,232 bytes, version 0, and neither flags nor options.
const OUR_OPT: &[u8] = b"\0\0\x29\x04\xd0\0\0\0\0\0\0";

/// The queries of RFC 8906 section 8, on which ISC's compliance tester is based, and further errors.
#[test]
#[ignore = "needs dig"]
fn dig_gets_an_opt_record_exactly_if_it_sent_one() {
    need!("dig");
    let proxy = serve("responses_per_second = 0", TARGET);
    let plain = Some("EDNS: version: 0, flags:; udp: 1232 ;;");
    let signed = Some("EDNS: version: 0, flags: do; udp: 1232 ;;");
    for (words, status, opt) in [
        ("+noedns", "NOERROR", None),
        ("+noedns +zflag", "NOERROR", None),
        ("+noedns +header-only +opcode=15", "NOTIMP", None),
        ("+edns=0", "NOERROR", plain),
        ("+edns=1", "BADVERS", plain),
        ("+ednsopt=100", "NOERROR", plain),
        ("+ednsflags=0x40", "NOERROR", plain),
        ("+edns=1 +ednsflags=0x40", "BADVERS", plain),
        ("+edns=1 +ednsopt=100", "BADVERS", plain),
        ("+dnssec +bufsize=512 +ignore", "NOERROR", signed),
        ("+edns=1 +dnssec", "BADVERS", signed),
        ("+cookie +nsid +expire +padding=128", "NOERROR", plain),
        ("+bufsize=1", "NOERROR", plain),
        ("+ednsopt=8:00000000", "NOERROR", plain),
        ("+opcode=15", "NOTIMP", plain),
        ("+opcode=update +dnssec", "NOTIMP", signed),
        ("+opcode=notify +edns=1", "BADVERS", plain),
        ("+header-only +opcode=15", "NOTIMP", plain),
        ("+header-only +cookie", "FORMERR", plain),
        ("+ednsopt=8:00", "FORMERR", plain),
        ("+ednsopt=8:00030000", "FORMERR", plain),
        ("+ednsopt=8:000108000a00", "FORMERR", plain),
        ("+edns=1 +ednsopt=8:00", "BADVERS", plain),
    ] {
        let query = format!("lb.test SOA +norec +nocookie +noednsnegotiation {words}");
        for transport in ["+notcp", "+tcp"] {
            let output = dig(&proxy, &format!("{query} {transport}"));
            let questions = if words.contains("header-only") { "QUERY: 0" } else { ": 1, " };
            let parts = [format!("status: {status},"), opt.unwrap_or("ADDITIONAL: 0").to_owned()];
            assert!(parts.iter().all(|part| output.contains(part)), "{query}: {output}");
            assert!(output.contains(questions), "{query}: {output}");
        }
    }
}

/// A message with these counts of questions, answers, authorities and additional records.
fn message(counts: [u8; 4], parts: &[&[u8]]) -> Vec<u8> {
    [b"id\0\0", &counts.map(|count| [0, count]).concat()[..], &parts.concat()].concat()
}

#[test]
fn malformed_queries_get_formerr_with_their_question_and_one_opt_record() {
    let proxy = serve("responses_per_second = 0", TARGET);
    let client = UdpClient::new(proxy.web());
    let head = &OUR_OPT[..9];
    let padding = [&b"\x13\x8c\0\x0c\x13\x88"[..], &[0; 5000]].concat();
    for (what, counts, parts) in [
        ("two records", [1, 0, 0, 2], [OUR_OPT, OUR_OPT]),
        ("a name", [1, 0, 0, 1], [b"\x01a", OUR_OPT]),
        ("an answer", [1, 1, 0, 0], [OUR_OPT, b""]),
        ("an authority", [1, 0, 1, 0], [OUR_OPT, b""]),
        ("half an option", [1, 0, 0, 1], [head, b"\0\x03\0\x64\0"]),
        ("an option beyond the record", [1, 0, 0, 1], [head, b"\0\x05\0\x64\0\x02x"]),
        ("a record beyond the message", [1, 0, 0, 1], [head, b"\0\x09"]),
        ("a missing record", [1, 0, 0, 9], [OUR_OPT, b""]),
        ("too large", [1, 0, 0, 1], [head, &padding]),
    ] {
        client.send(&message(counts, &[QUESTION, parts[0], parts[1]]));
        let mut expected = message([1, 0, 0, 1], &[QUESTION, OUR_OPT]);
        expected[2..4].copy_from_slice(&[0x80, 1]);
        assert_eq!(client.receive(), expected, "{what}");
    }
    client.send(&message([2, 0, 0, 1], &[QUESTION, QUESTION, OUR_OPT]));
    assert_eq!(client.receive()[3..], [&[1, 0, 0, 0, 0, 0, 0, 0, 1], OUR_OPT].concat());
}

#[test]
fn responses_truncated_by_the_rate_limit_keep_their_opt_record() {
    let proxy = serve("responses_per_second = 1", TARGET);
    let client = UdpClient::new(proxy.web());
    let mut update = message([1, 0, 0, 1], &[QUESTION, OUR_OPT]);
    update[2] = 0x28;
    let truncated = (0..1000).find_map(|_| {
        client.send(&update);
        client.receive_within(Duration::from_millis(20)).filter(|response| response[2] & 2 != 0)
    });
    assert_eq!(truncated.unwrap()[4..], update[4..]);
}
