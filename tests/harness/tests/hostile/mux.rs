//! Peers that send anything: random bytes, and seeded mutations of real conversations.

use evenkeel_test_harness::mux;
use evenkeel_test_support::mutations;
use proptest::prelude::*;

#[test]
#[ignore = "takes long"]
fn mutated_conversations() {
    let all: [&[u8]; 4] = [
        // An agent's response to a request on stream 2, and its FIN.
        b"\0\x01\0\x02\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\x05hello\0\x01\0\x04\0\0\0\x02\0\0\0\0",
        // Streams of the peer, one with data and one without, then a reset of the first.
        b"\0\0\0\x01\0\0\0\x01\0\0\0\x02hi\0\x01\0\x01\0\0\0\x03\0\0\0\0\0\x01\0\x08\0\0\0\x01\0\0\0\0",
        b"\0\0\0\x05\0\0\0\x02\0\0\0\x02hi\0\x01\0\0\0\0\0\x01\0\x04\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01x",
        // A ping, its pong, and both kinds of GoAway.
        b"\0\x02\0\x01\0\0\0\0\0\0\0\x07\0\x02\0\x02\0\0\0\0\0\0\0\x07\0\x03\0\0\0\0\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\0\0\x02",
    ];
    mutations::check_mutations(&all, 7, 30_000, mux::peer);
}

proptest! {
    #[test]
    fn any_bytes_at_all(bytes: Vec<u8>) {
        mux::peer(&bytes);
    }
}
