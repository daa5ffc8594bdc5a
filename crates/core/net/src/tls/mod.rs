//! TLS sessions with clients, targets and other nodes.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod handshake_limiter;
pub(crate) mod record_size;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod tickets;
