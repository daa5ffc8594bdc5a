#![no_main]

use evenkeel_test_harness::fastcgi;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fastcgi::response(bytes));
