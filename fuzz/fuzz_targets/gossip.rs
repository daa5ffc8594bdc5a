#![no_main]

#[path = "../../crates/cluster/tests/any_bytes/mod.rs"]
mod any_bytes;
#[path = "../../crates/cluster/src/vetting.rs"]
mod vetting;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_bytes::gossip(bytes));
