#![no_main]

use evenkeel_test_harness::http2;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| http2::client(bytes));
