#![no_main]

use evenkeel_test_harness::http3;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| http3::stream(bytes));
