//! Processes that stand in for each other: shared client tables, upgrades, dropped privileges, the watchdog, and systemd.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // helpers of tests

mod handed_over;
mod kit;
mod mixed;
mod package;
mod privileges;
mod service;
#[path = "../support.rs"]
mod support;
mod sync;
mod watchdog;
