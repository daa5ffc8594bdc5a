//! End to end: the TCP proxy. The real binary, real sockets, one topic per file.
pub(crate) mod helpers;
mod transport;

mod accounting;
mod affinity;
mod balance;
mod connections;
mod failover;
mod limits;
mod loops;
mod many_listeners;
mod reload;
