//! End to end, with real software where Debian has it: the real binary, real sockets, one topic per
//! file.
pub(crate) mod helpers;
pub(crate) mod http;
mod interop;
mod tls;

mod challenge;
mod dashboard;
mod dsr;
mod everyday_jobs;
mod examples;
mod identity;
mod import;
mod import_balancing;
mod import_guards;
mod import_kept;
mod login;
mod models;
mod otel_collector;
pub(crate) mod php;
mod recipes;
mod top;
mod vrrp;
