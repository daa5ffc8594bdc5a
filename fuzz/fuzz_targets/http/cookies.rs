#![no_main]

use evenkeel_test_harness::fields;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fields::cookies(bytes));
