//! End to end: what happens to the process. The real binary, real sockets, one topic per file.
pub(crate) mod cli;
mod config;
pub(crate) mod helpers;
mod lifecycle;
pub(crate) mod observability;
mod resources;

mod api_fuzz;
mod clock;
mod dns_resolution;
mod keys;
mod packaging;
