//! End to end, with real software where Debian has it: the real binary, real sockets, one topic per file.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // tests

#[allow(dead_code, reason = "shared by all test binaries, each of which uses a part")]
#[path = "../support.rs"]
mod support;
mod world;

mod asides;
mod collector;
mod compression;
mod curl;
mod dashboard;
mod dns;
mod dsr;
mod examples;
mod grpc;
mod guards;
mod haproxy;
mod http2;
mod http2_targets;
mod import;
mod mail;
mod nginx;
mod policies;
mod postgres;
mod proxy_protocol;
mod python;
mod recipes;
mod redis;
mod resilience;
mod route_figures;
mod socat;
mod tls;
mod tls_examples;
mod tls_targets;
mod tokens;
mod top;
mod vrrp;
mod websocket;
mod wrk;
