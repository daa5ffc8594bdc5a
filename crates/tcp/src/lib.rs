//! The TCP plane: choose, dial, relay, report.
//!
//! Owns: what happens to one TCP connection from its admission to its last byte: which pool serves the host
//! that it names in the TLS handshake, fail-over to the next target while the client waits, and the reason
//! for its end.
//!
//! Does not know: HTTP, probes, discovery, the admin API, or how to reach a target (that is a `Dial`).

mod connection;
mod log;
mod offer;
mod peek;
mod plane;
mod shared;

pub use peek::{Asked, choose};
pub use plane::Plane;
pub use shared::OwnListeners;
