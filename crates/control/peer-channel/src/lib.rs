//! The peer channel: one TLS 1.3 connection between two nodes of a pair or a cluster, which carries
//! reliable messages on several topics.
//!
//! Owns: the handshake, the frames, and the choice of one connection for each peer.
//!
//! Does not know: how nodes find each other, or what their messages mean.
//!
//! ```text
//! hello  = version (1) · topics (1, as bits) · process ID (8) · length of name (1) · name
//! frame  = topic (1) · length (4) · message
//! ```
//!
//! Each side first sends a hello, and the topics of both are used. Later versions keep this format
//! for the topics that they share with version 1. An empty message ends its topic; topic 255 is a
//! heartbeat.
//!
//! A subscriber gets a new [`PeerStream`] for each connection, and must then assume that the peer
//! knows nothing. The caller dials and accepts.

// This runs on the control plane, which uses the tokio runtime directly.
#![allow(clippy::disallowed_types)]

mod channel;
mod connection;
#[cfg(test)]
mod tests;

pub use channel::{Peer, PeerChannel, PeerId, PeerStream, Route, Topic};
pub use connection::{MAX_MESSAGE_BYTES, PEER_PREFACE, PeerConnection};
