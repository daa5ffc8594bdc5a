//! The tunnel plane: agents connect, and targets are reached through their connections.
//!
//! Owns: what happens to an agent's connection from its admission to its last byte (the handshake, whether the agent may serve
//! its endpoint, and how it is let go), where each agent is connected, and the streams to agents on other workers and nodes, which
//! go on if their way ends. Also the handshake of clients that want a connection to an endpoint ([`Forwarded`]).
//!
//! Does not know: how many streams share a connection (`evenkeel-mux`), which agent gets a request, HTTP beyond
//! the handshake, what streams carry, how nodes find each other, or when a tunnel should move.
//!
//! ```text
//!  an agent ──WebSocket, yamux──▶ [`Plane`] ──which endpoint──▶ [`keep_roll`] ──▶ registry ──▶ pools
//!  a request's target is an agent ──▶ [`Reach`] ──▶ a stream on this worker, by way of the [`Switchboard`], or through a link
//!  a probe of an agent ──[`Switchboard`]──▶ any worker ──▶ [`Reach`]
//! ```

mod admission;
mod authorize;
mod greet;
mod here;
mod hosted;
mod link;
mod outflow;
mod plane;
mod reach;
mod refusal;
mod renewals;
mod review;
mod roll;
mod serve;
mod switchboard;

pub use greet::numbers_of;
pub use plane::Plane;
pub use reach::Reach;
pub use roll::{Roll, keep_roll};
pub use serve::Forwarded;
pub use switchboard::{Handoffs, Switchboard};
