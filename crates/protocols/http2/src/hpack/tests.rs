#![allow(clippy::disallowed_methods, reason = "a test may look at the world")]

use evenkeel_types::Reason;
use proptest::prelude::*;

use super::decoder::MAX_FIELDS;
use super::*;
use crate::frame::ConnectionError;

fn hex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

/// The fields of a block, a line each.
fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<String, ConnectionError> {
    let mut list = FieldList::default();
    decoder.decode(block, &mut list, 1 << 20)?;
    Ok(list
        .pairs()
        .map(|(name, value)| format!("{}: {}\n", name.escape_ascii(), value.escape_ascii()))
        .collect())
}

fn encoded(encoder: &mut Encoder, status: u16, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    encoder.encode(
        Some(status),
        fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())),
        &mut out,
    );
    out
}

/// RFC 7541 C.3 and C.4: the same requests, without and with the Huffman code.
#[test]
fn decodes_the_rfc_request_examples() {
    let expected = [
        ":method: GET\n:scheme: http\n:path: /\n:authority: www.example.com\n",
        ":method: GET\n:scheme: http\n:path: /\n:authority: www.example.com\ncache-control: no-cache\n",
        ":method: GET\n:scheme: https\n:path: /index.html\n:authority: www.example.com\ncustom-key: custom-value\n",
    ];
    for blocks in [
        [
            "828684410f7777772e6578616d706c652e636f6d",
            "828684be58086e6f2d6361636865",
            "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
        ],
        [
            "828684418cf1e3c2e5f23a6ba0ab90f4ff",
            "828684be5886a8eb10649cbf",
            "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
        ],
    ] {
        let mut decoder = Decoder::default();
        assert_eq!(blocks.map(|block| decoded(&mut decoder, &hex(block)).unwrap()), expected);
    }
}

/// RFC 7541 C.6, after a table size update to 256 bytes.
#[test]
fn rfc_response_examples_evict_old_fields() {
    let mut decoder = Decoder::default();
    let first = "3fe101488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e919d29ad171863c78f0b97c8e9ae82ae43d3";
    let rest = "cache-control: private\ndate: Mon, 21 Oct 2013 20:13:21 GMT\nlocation: https://www.example.com\n";
    assert_eq!(decoded(&mut decoder, &hex(first)), Ok(format!(":status: 302\n{rest}")));
    assert_eq!(
        decoded(&mut decoder, &hex("4883640effc1c0bf")),
        Ok(format!(":status: 307\n{rest}"))
    );
    assert!(decoded(&mut decoder, &hex("c2")).is_err(), "the first status is gone");
}

#[test]
fn a_field_larger_than_the_table_empties_it() {
    let mut decoder = Decoder::default();
    let large = [&b"\x40\x01a\x01b\x7e\x7f\x81\x20"[..], &[b'x'; 4224]].concat();
    assert!(decoded(&mut decoder, &large).unwrap().starts_with("a: b\na: xx"));
    assert!(decoded(&mut decoder, b"\xbe").is_err());
}

#[test]
fn fields_of_every_form_are_counted() {
    let forms: [&[u8]; 4] = [b"\x40\x01a\x02bc", b"\xbe", b"\x7e\x00", b"\x10\x00\x01x"];
    for (count, expected) in [(MAX_FIELDS, None), (MAX_FIELDS + 1, Some(Reason::HeaderFlood))] {
        let block = [forms.concat(), vec![0xbe; count - forms.len()]].concat();
        assert_eq!(
            decoded(&mut Decoder::default(), &block).err().map(|error| error.reason),
            expected
        );
    }
}

#[test]
fn repeated_fields_take_one_byte_unless_sensitive() {
    let mut encoder = Encoder::default();
    let fields = [("Server", "origin"), ("X-Frame-Options", "DENY"), ("Set-Cookie", "a=b")];
    encoded(&mut encoder, 200, &fields);
    assert_eq!(encoded(&mut encoder, 200, &fields), b"\x88\xbf\xbe\x1f\x28\x03a=b");
}

#[test]
fn a_smaller_table_is_confirmed_once() {
    let mut encoder = Encoder::default();
    encoded(&mut encoder, 200, &[("a", "b")]);
    [65_536, 0, 4096].into_iter().for_each(|size| encoder.limit(size));
    assert_eq!(encoded(&mut encoder, 200, &[("a", "b")]), b"\x20\x88\x00\x01a\x01b");
    assert_eq!(encoded(&mut encoder, 418, &[]), b"\x08\x03418");
}

proptest! {
    /// Few names and values, so that they repeat, and are evicted on both sides at different times.
    #[test]
    fn fields_round_trip(
        heads in prop::collection::vec(
            (100_u16..600, prop::option::weighted(0.05, 0_usize..5000), prop::collection::vec((0_usize..6, 0_usize..14), 0..12)),
            1..60,
        ),
    ) {
        let mut encoder = Encoder::default();
        let mut decoder = Decoder::default();
        for (status, limit, fields) in heads {
            limit.into_iter().for_each(|size| encoder.limit(size));
            let name = |number: usize| ["Date", "etag", "set-cookie", "X-A", "x-a", "vary"][number];
            let values: Vec<String> = fields.iter().map(|(_, size)| "v".repeat(size * size * size)).collect();
            let fields: Vec<_> = fields.iter().zip(&values).map(|((number, _), value)| (name(*number), &**value)).collect();
            let lines: String = fields.iter().map(|(name, value)| format!("{}: {value}\n", name.to_lowercase())).collect();
            let block = encoded(&mut encoder, status, &fields);
            prop_assert_eq!(decoded(&mut decoder, &block), Ok(format!(":status: {status}\n{lines}")));
        }
    }
}

#[test]
fn static_names_are_found_in_any_case() {
    use super::table::{STATIC_TABLE, find_static_name};
    for (name, _) in STATIC_TABLE {
        let first = STATIC_TABLE.iter().position(|(known, _)| *known == name);
        assert_eq!(find_static_name(name.as_bytes()), first, "{name}");
        assert_eq!(find_static_name(name.to_uppercase().as_bytes()), first, "{name}");
        assert_eq!(find_static_name(format!("#{}", &name[1..]).as_bytes()), None, "{name}");
    }
    assert_eq!((find_static_name(b""), find_static_name(&[b'a'; 100])), (None, None));
}

#[test]
fn the_huffman_code_is_that_of_the_rfc_for_all_bytes() {
    let mut coded = Vec::new();
    super::huffman::encode(b"www.example.com", &mut coded);
    assert_eq!(coded, hex("f1e3c2e5f23a6ba0ab90f4ff"));

    for last in 0..=u8::MAX {
        let text = Vec::from_iter(0..=last);
        let (mut coded, mut decoded) = (Vec::new(), Vec::new());
        super::huffman::encode(&text, &mut coded);
        super::huffman::decode(&coded, &mut decoded).unwrap();
        assert_eq!((coded.len(), &decoded), (super::huffman::encoded_len(&text), &text));
    }
}

#[test]
fn a_long_security_policy_is_seldom_repeated() {
    let policy = "script-src https://static.cdn.example.com; ".repeat(33);
    let names: Vec<_> = (0..12).map(|index| format!("x-security-option-{index}")).collect();
    let mut encoder = Encoder::default();
    let mut decoder = Decoder::default();

    let mut bytes = 0;
    for request in 0..100 {
        let id = format!("{request:016}");
        let mut fields = vec![("content-security-policy", &*policy), ("x-request-id", &id)];
        fields.extend(names.iter().map(|name| (&**name, "same-origin")));

        let block = encoded(&mut encoder, 200, &fields);
        assert!(decoded(&mut decoder, &block).unwrap().contains(&policy));
        bytes += block.len();
    }
    assert!(bytes / 100 < 130, "{}", bytes / 100);
}
