//! Peers that send anything: random frames, and seeded mutations of real conversations.

use evenkeel_test_harness::{http2, http2_client};
use evenkeel_test_support::mutations;
use proptest::prelude::*;

#[test]
fn mutated_conversations() {
    let all: [&[u8]; 4] = [
        // Two requests of RFC 7541 C.4.
        b"\0\0\x11\x01\x05\0\0\0\x01\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff\
          \0\0\x0c\x01\x05\0\0\0\x03\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
        // A head in pieces, with a length; a padded body; trailers.
        b"\0\0\x03\x01\0\0\0\0\x01\x83\x86\x84\0\0\x03\x09\x04\0\0\0\x01\x5c\x012\
          \0\0\x04\0\x08\0\0\0\x01\x01hi\0\0\0\x05\x01\x05\0\0\0\x01\x40\x01a\x01b",
        // Settings, a priority, a window update and a reset.
        b"\0\0\x0c\x04\0\0\0\0\0\0\x04\0\0\0\x01\0\x01\0\0\0\x40\0\0\x08\x01\x24\0\0\0\x01\0\0\0\0\x09\x83\x86\x84\
          \0\0\x02\0\0\0\0\0\x01hi\0\0\x04\x08\0\0\0\0\x01\0\0\0\x09\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08",
        b"\0\0\0\x04\x01\0\0\0\0\0\0\x08\x06\0\0\0\0\0pingpong\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0",
    ];
    mutations::check_mutations(&all, 11, 30_000, http2::client);
}

#[test]
#[ignore = "takes long"]
fn mutated_responses() {
    let all: [&[u8]; 3] = [
        // An interim head; a head in pieces, with a length; a padded body; trailers.
        b"\0\0\x05\x01\x04\0\0\0\x01\x08\x03103\
          \0\0\x01\x01\0\0\0\0\x01\x88\0\0\x03\x09\x04\0\0\0\x01\x5c\x012\
          \0\0\x04\0\x08\0\0\0\x01\x01hi\0\0\0\x05\x01\x05\0\0\0\x01\x40\x01a\x01b",
        // Settings, a window update, a malformed head and a reset.
        b"\0\0\x0c\x04\0\0\0\0\0\0\x04\0\0\0\x01\0\x01\0\0\0\x40\0\0\x04\x08\0\0\0\0\x03\0\0\0\x09\
          \0\0\x06\x01\x05\0\0\0\x05\x88\x40\x01A\x01b\0\0\x04\x03\0\0\0\0\x03\0\0\0\x07",
        b"\0\0\x08\x06\0\0\0\0\0pingpong\0\0\x08\x07\0\0\0\0\0\0\0\0\x03\0\0\0\0",
    ];
    mutations::check_mutations(&all, 12, 30_000, http2_client::server);
}

proptest! {
    #[test]
    fn any_frames_at_all(
        frames in prop::collection::vec((0_u8..11, any::<u8>(), 0_u8..6, prop::collection::vec(any::<u8>(), 0..12)), 0..20),
    ) {
        let frame = |(kind, flags, stream, payload): &(u8, u8, u8, Vec<u8>)| {
            [&[0, 0, payload.len() as u8, *kind, *flags, 0, 0, 0, *stream], &payload[..]].concat()
        };
        let bytes: Vec<u8> = frames.iter().flat_map(frame).collect();
        http2::client(&bytes);
        http2_client::server(&bytes);
    }
}
