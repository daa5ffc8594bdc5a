//! End to end: what happens to the process. The real binary, real sockets, one topic per file.
pub(crate) mod cli;
mod config;
mod lifecycle;
pub(crate) mod observability;
mod resources;

mod api_fuzz;
mod clock;
mod dns_resolution;
mod keys;
mod packaging;

pub(crate) use evenkeel_tests::common::cli as helpers;
