//! End to end: what happens to the process. The real binary, real sockets, one topic per file.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // tests

#[path = "../stalls.rs"]
mod stalls;
#[path = "../support.rs"]
mod support;
mod world;

mod api_fuzz;
mod bad_config;
mod cli;
mod clock;
mod demo;
mod descriptors;
mod explain;
mod keys;
mod listeners_live;
mod log_files;
mod logs;
mod memory;
mod metrics;
mod monitoring;
mod names;
mod origin;
mod packaging;
mod panic;
mod peaks;
mod plan;
mod ports;
mod progress;
mod reload;
mod replay;
mod rollback;
mod routes_live;
mod save;
mod signals;
mod slow;
mod start;
mod stop;
mod upgrade;
