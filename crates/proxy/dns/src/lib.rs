//! The DNS server: an authoritative name server whose records are the available targets of pools.
//!
//! Owns: the response to each query, its maximum size, response rate limiting, and the framing over
//! TCP. `query` and `zone` do no I/O.
//!
//! Does not know: UDP sockets, how a target is chosen, probes or the admin API. It never queries
//! another name server.

mod connection;
mod edns;
mod exchange;
mod query;
#[cfg(test)]
mod tests;
mod zone;

pub use connection::serve;
pub use exchange::respond_to_datagram;
