#![no_main]

use evenkeel_test_harness::http2_client;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| http2_client::server(bytes));
