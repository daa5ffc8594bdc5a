//! The UDP plane: receive, choose, send on, and take answers back.
//!
//! Owns: what happens to a datagram between its client and its target: who is admitted, which target a new flow
//! gets, when a flow leaves its target, and what is counted and logged of it.
//!
//! Does not know: connections, HTTP, probes, discovery or the admin API. Which flow a datagram belongs to is
//! decided by `evenkeel-flow`, without sockets.

mod agents;
mod answers;
mod commands;
mod door;
mod entrance;
mod flow;
mod headers;
mod moves;
mod plane;
mod proxied;
mod questions;
mod responding;
mod serving;
mod upstream;

pub use door::{Closing, Door, MovedSocket};
pub use plane::Plane;
pub use serving::Responder;
