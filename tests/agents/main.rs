//! End to end: servers that connect to the balancer, as agents.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // tests

#[allow(dead_code, reason = "shared by all test binaries, each of which uses a part")]
#[path = "../support.rs"]
mod support;
#[allow(dead_code, reason = "a part of it is enough here")]
#[path = "../udp/kit.rs"]
mod udp;

mod cluster;
mod credentials;
mod datagrams;
mod forward;
mod health;
mod kit;
mod liars;
mod ours;
mod piko;
mod refusals;
mod sdk;
mod tokens;
mod ways;
