#![no_main]

use evenkeel_test_harness::parsers;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| parsers::http2(bytes));
