//! The dynamic table of responses. The expected bytes follow RFC 9204 §4.3 to §4.5.

use super::*;

const POLICY: (&str, &str) = ("X-Policy", "self");
const POLICY_LITERAL: &[u8] = b"\x27\x01x-policy\x04self";

/// A session whose client allows a table of this size.
fn session(capacity: u64) -> Session {
    let mut session = Session::new(1_000, 100);
    let mut control = vec![0];
    write_numbers(&mut control, 4, &[1, capacity]);
    receive(&mut session, 2, &control).unwrap();
    receive(&mut session, 6, &[3]).unwrap();
    session
}

fn receive(session: &mut Session, id: u64, bytes: &[u8]) -> Result<(), Error> {
    let mut input = Pieces { bytes, end: Input::Pending, random: SplitMix64::new(id) };
    while !input.bytes.is_empty() {
        session.read_unidirectional(id, &mut input)?;
    }
    Ok(())
}

/// The field section, without the header of its frame.
fn section(session: &mut Session, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    let fields = fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
    write_fields(&mut out, &mut session.table, None, fields);
    out.split_off(5)
}

#[test]
fn an_entry_is_used_only_after_its_acknowledgement() {
    let session = &mut session(65_536);
    let literal = [&[0, 0], POLICY_LITERAL].concat();
    assert_eq!(section(session, &[POLICY]), literal);
    assert_eq!(section(session, &[POLICY]), literal);
    assert_eq!(session.table.output, b"\x02\x3f\xe1\x1f\x48x-policy\x04self");

    section(session, &[("a", "1"), ("b", "2")]);
    receive(session, 6, &[2]).unwrap();
    assert_eq!(section(session, &[POLICY]), [2, 1, 0x81]);
    assert_eq!(section(session, &[("a", "1"), POLICY, ("b", "2")]), b"\x03\0\x80\x81\x21b\x012");
    assert_eq!(section(session, &[("a", "2")]), b"\0\0\x21a\x012");
}

#[test]
fn secrets_further_values_and_fields_without_room_are_not_inserted() {
    for (capacity, field) in [(0, POLICY), (43, POLICY), (4_096, ("Set-Cookie", "id=1"))] {
        let session = &mut session(capacity);
        section(session, &[field]);
        assert_eq!(session.table.output, [], "{capacity} {field:?}");
    }

    let session = &mut session(4_096);
    section(session, &[POLICY]);
    session.table.output.clear();
    section(session, &[("x-policy", "none"), ("vary", "origin")]);
    assert_eq!(session.table.output, []);
}

#[test]
fn acknowledgements_are_no_flood_but_must_have_a_cause() {
    let invalid = Err(Code::QpackDecoderStream.into());
    let session = &mut session(4_096);
    section(session, &[POLICY]);
    assert_eq!(receive(session, 6, &[1]), Ok(()));

    for _ in 0..5_000 {
        section(session, &[POLICY]);
        assert_eq!(receive(session, 6, &[0xff, 0x81, 1]), Ok(()));
    }
    assert_eq!(receive(session, 6, &[0x84]), invalid);

    for increment in [0, 2, 0x3f] {
        let session = &mut self::session(4_096);
        section(session, &[POLICY]);
        assert_eq!(receive(session, 6, &[increment]), invalid);
    }
}
