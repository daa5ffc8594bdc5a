//! Tests of the tools themselves: what tests the product must be able to fail.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests, helpers included, stop at the first surprise"
)]

mod audit;
mod client;
mod guarantees;
mod link;
mod load;
mod origin;
mod process;
mod programs;
mod udp;
