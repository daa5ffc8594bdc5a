//! Seeded mutations of HTTP/3 streams.

use evenkeel_test_harness::http3;
use evenkeel_test_support::mutations;

#[test]
fn mutated_streams() {
    let all: [&[u8]; 4] = [
        // A request with a length, an unknown frame, a body and trailers.
        b"\x01\x0b\0\0\xd4\xd7\xc1\x50\x01a\x54\x012\x21\x01x\0\x02hi\x01\x06\0\0\x21a\x01b",
        // A control stream with settings, MAX_PUSH_ID and GOAWAY.
        b"\0\x04\x05\x06\x40\x64\x01\0\x0d\x01\x01\x07\x01\0",
        b"\x03\x44\x7f\x80\x01",
        // A field section with the Huffman code.
        b"\0\0\x50\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
    ];
    mutations::check_mutations(&all, 13, 30_000, http3::stream);
}
