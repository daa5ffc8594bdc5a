//! The DNS plane: an authoritative name server whose records are the available targets of pools.
//!
//! Owns: what a query is answered with, how large an answer may be, who gets how many, and the framing over TCP.
//! `query` and `zone` are pure.
//!
//! Does not know: UDP sockets, how a target is chosen, probes or the admin API. It never asks another name server.

mod connection;
mod exchange;
mod query;
#[cfg(test)]
mod tests;
mod zone;

pub use connection::serve;
pub use exchange::answer_datagram;
