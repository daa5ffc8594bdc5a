//! The ClientHello after a HelloRetryRequest must repeat the server name.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use evenkeel_testkit::{Config, Origin, TempDir, TestCa, WAIT_TIMEOUT};
use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384};

use crate::support::start;

const CHANGE_CIPHER_SPEC: &[u8] = b"\x14\x03\x03\x00\x01\x01";
const USER_CANCELED: &[u8] = b"\x15\x03\x03\x00\x02\x01\x5a";
const SECP384R1: &[u8] = &[0, 24];

/// The prefix, the length of the content in two bytes, and the content.
fn vector(prefix: &[u8], content: &[u8]) -> Vec<u8> {
    [prefix, &(content.len() as u16).to_be_bytes(), content].concat()
}

/// A `server_name` extension. The length of the name ends at a `|`.
fn name(text: &str) -> Vec<u8> {
    let (host, rest) = text.split_once('|').unwrap_or((text, ""));
    vector(&[0, 0], &vector(&[], &[&vector(&[0], host.as_bytes()), rest.as_bytes()].concat()))
}

/// A ClientHello for TLS 1.3 with P-384. Without a key share, it causes a HelloRetryRequest.
fn hello(name: &[u8], has_key_share: bool) -> Vec<u8> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let share = if has_key_share { vector(SECP384R1, key.public_key_raw()) } else { Vec::new() };
    let versions = vector(&[0, 43], &[2, 3, 4]);
    let groups = vector(&[0, 10], &vector(&[], SECP384R1));
    let schemes = vector(&[0, 13], &vector(&[], &[4, 3]));
    let shares = vector(&[0, 51], &vector(&[], &share));
    let fixed = [&[3, 3][..], &[7; 32], &[0, 0, 2, 0x13, 1, 1, 0]].concat();
    vector(&[1, 0], &vector(&fixed, &[name, &versions, &groups, &schemes, &shares].concat()))
}

fn records(messages: &[u8]) -> Vec<u8> {
    messages.chunks(1_000).flat_map(|chunk| vector(&[22, 3, 3], chunk)).collect()
}

/// Sends `second` after the first record of the reply. Returns whether encrypted records follow.
fn is_accepted(web: SocketAddr, first: &[u8], mut second: &[u8]) -> bool {
    let mut stream = TcpStream::connect(web).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(first).unwrap();
    let mut head = [0; 5];
    while stream.read_exact(&mut head).is_ok() && head[0] != 23 {
        let length = usize::from(u16::from_be_bytes([head[3], head[4]]));
        // A rejection may reset the connection.
        let _ = stream.read_exact(&mut vec![0; length]);
        let _ = stream.write_all(std::mem::take(&mut second));
    }
    head[0] == 23
}

#[test]
fn an_altered_name_is_rejected_however_it_arrives() {
    let dir = TempDir::new();
    TestCa::new("Known").issue(&["a.test"]).write(&dir.path().join("own.pem"));
    let origin = Origin::start("a");
    let keys = dir.expand("tls.certificates = '{dir}/own.pem'");
    let proxy = start(Config::http().target(&origin).listener(keys));
    let private_type = [&[0xff, 0x7e], &name("[::1]:443")[2..]].concat();
    let padded = [name("a.test|:443"), vector(&[0, 21], &[0; 17_000])].concat();
    let cases = [
        ("a.test:443", name("a.test|:443"), false),
        ("a.test:443", name("a.test:444"), false),
        ("a.test:443", name("a.test"), false),
        ("a.test:443", name("b.test:443"), false),
        ("a.test:443", padded, false),
        ("a.test", name("a.test|:443"), false),
        ("[::1]:443", private_type, false),
        ("[::1]:443", name("[::2]:443"), false),
        ("a.test", name("a.test"), true),
        ("a.test:443", name("a.test:443"), true),
        ("[::1]:443", name("[::1]:443"), true),
    ];
    for (index, (first, second, expected)) in cases.into_iter().enumerate() {
        let first = hello(&name(first), false);
        let second = hello(&second, true);
        for between in [&[], CHANGE_CIPHER_SPEC, &CHANGE_CIPHER_SPEC.repeat(2), USER_CANCELED] {
            let first = records(&first);
            let all = [&first, between, &records(&second)].concat();
            for split in [first.len(), first.len() + 20, all.len()] {
                let actual = is_accepted(proxy.web(), &all[..split], &all[split..]);
                assert_eq!(actual, expected, "case {index}, {between:?}, split at {split}");
            }
        }
        assert!(!is_accepted(proxy.web(), &records(&[first, second].concat()), &[]), "{index}");
    }
}
