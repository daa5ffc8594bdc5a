//! Byte streams over sockets, TLS sessions, tunnels and in-process channels.

pub(crate) mod byte_stream;
pub(crate) mod duplex;
pub mod preamble;
mod server_loss;
pub(crate) mod transport;
pub(crate) mod unconfirmed;
pub(crate) mod worker_dial;
