//! End to end: the UDP plane. The real binary, real sockets, one topic per file.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // tests

mod kit;
#[allow(dead_code, reason = "shared by all test binaries, each of which uses a part")]
#[path = "../support.rs"]
mod support;

mod addresses;
mod balance;
mod dns;
mod ends;
mod floods;
mod health;
mod links;
mod listing;
mod moves;
mod proxied;
mod relay;
mod zones;
