#![no_main]

#[path = "../../crates/http2/tests/any_bytes/mod.rs"]
mod any_bytes;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_bytes::client(bytes));
