#![no_main]

#[allow(dead_code)]
#[path = "../../crates/wire/tests/any_fields/mod.rs"]
mod any_fields;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| any_fields::cookies(bytes));
