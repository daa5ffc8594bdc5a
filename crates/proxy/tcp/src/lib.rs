//! The TCP proxy: select, dial, relay, report.
//!
//! Owns: what happens to one TCP connection from its admission to its last byte: which pool serves
//! the host that it names in the TLS handshake, fail-over to the next target while the client
//! waits, and the reason for its end.
//!
//! Does not know: HTTP, probes, discovery, the admin API, or how to reach a target (that is a
//! `Dial`).

mod connection;
mod context;
mod early_data;
mod log;
mod outcome;
mod peek;
mod postgres;
mod proxy;
#[cfg(test)]
mod tests;

pub use connection::Routed;
pub use context::LoopDetector;
pub use peek::{ConnectionInfo, match_route};
pub use proxy::TcpProxy;
