//! The I/O side of tunnels, which agents and the tunnel server share.
//!
//! Owns: driving the multiplexer over a connection ([`Tunnel`]), WebSocket framing, liveness checks,
//! streams that resume on another tunnel ([`resumable`]), and the memory budget of large windows.
//!
//! Does not know: handshakes, tokens, endpoints, nodes, or what a stream carries.

mod driver;
mod framing;
mod liveness;
pub mod resumable;
mod resume_deadline;
mod upgraded_stream;
mod window_memory;

pub use driver::Tunnel;
pub use framing::Framing;
pub use liveness::Liveness;
pub use resume_deadline::retry_until;
pub use upgraded_stream::upgraded_stream;
pub use window_memory::limit_window_memory;
