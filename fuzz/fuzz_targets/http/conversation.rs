//! Any bytes as a script for a client and its targets: every conversation ends and leaves nothing
//! behind.
#![no_main]

use evenkeel_test_harness::conversation;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| conversation::run_script(bytes));
