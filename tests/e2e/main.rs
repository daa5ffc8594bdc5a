//! End-to-end tests: the real binary and real sockets, one suite per folder and one topic per file.
//!
//! The suites share one executable, so that they are linked once and their tests overlap in time.

#![allow(clippy::disallowed_methods, reason = "only the queues of the product must be bounded")]
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests"
)]

mod acme;
mod agents;
mod cache;
mod differential;
mod fleet;
mod http;
mod manual;
mod pair;
mod process;
mod real;
mod stalls;
mod support;
mod targets;
mod tcp;
mod udp;
