#![no_main]

#[path = "../../crates/policy/tests/any_bytes/mod.rs"]
mod any_bytes;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_bytes::template(bytes));
