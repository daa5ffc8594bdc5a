//! Many streams over one connection: yamux, version 0, for tunnels.
//!
//! Owns: frames, the state of streams, windows and how they are granted, whose turn it is to send, keep-alive pings,
//! what a peer may ask of us, and how a stream goes on elsewhere when its tunnel is lost. Sans-I/O: received bytes and the time go in, bytes to be sent and events come out. All memory is
//! bounded, and no frame costs a walk over all streams.
//!
//! Does not know: sockets, clocks, tasks, agents, or what streams carry.
//!
//! The protocol: <https://github.com/hashicorp/yamux/blob/master/spec.md>. Peers are Go's yamux, as agents of Piko use it, and
//! this crate.

mod chain;
mod frame;
mod limits;
mod mux;
mod pulse;
mod resume;
mod spares;
mod stream;
mod unsent;

pub use limits::{Limits, Role};
pub use mux::{Event, GoAway, Mux, Read, StreamId};
pub use resume::Resume;
pub use unsent::Payloads;
