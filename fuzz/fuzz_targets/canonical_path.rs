#![no_main]

#[allow(dead_code)]
#[path = "../../crates/route/tests/any_bytes/mod.rs"]
mod any_bytes;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_bytes::path(bytes));
