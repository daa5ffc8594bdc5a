//! Shared by all tests: the binary under test.

pub(crate) use evenkeel_tests::binary;
pub(crate) use evenkeel_tests::common::process::{launch, run_in, start};

/// Skips the current test in the portable build, which lacks this mechanism of Linux.
macro_rules! need_linux {
    ($mechanism:literal) => {
        if $crate::support::is_portable() {
            evenkeel_testkit::skip!("the portable build has no {}", $mechanism);
        }
    };
}
pub(crate) use need_linux;

/// Whether the binary is the portable build, as `.ci/portable` declares.
pub(crate) fn is_portable() -> bool {
    std::env::var_os("EVENKEEL_PORTABLE").is_some()
}
