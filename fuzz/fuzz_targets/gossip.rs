#![no_main]

#[path = "../../crates/cluster/tests/any_bytes/mod.rs"]
mod any_bytes;
#[allow(dead_code, reason = "the parts of a message are for `src/room.rs`")]
#[path = "../../crates/cluster/src/vetting.rs"]
mod vetting;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_bytes::gossip(bytes));
