//! The I/O side of tunnels: multiplexed streams, WebSocket framing and stream resumption.

pub(crate) mod driver;
pub(crate) mod framing;
pub(crate) mod liveness;
pub mod resumable;
pub(crate) mod resume_deadline;
pub(crate) mod unconfirmed;
pub(crate) mod upgraded_stream;
pub(crate) mod window_memory;
