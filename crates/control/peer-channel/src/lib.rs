//! The peer channel: one TLS 1.3 connection between two nodes of a pair or a cluster, which carries
//! reliable messages on several topics.
//!
//! Owns: the handshake, the frames, and the choice of one connection for each peer.
//!
//! Does not know: how nodes find each other, or what their messages mean.
//!
//! A subscriber gets a new [`PeerStream`] for each connection, and must then assume that the peer
//! knows nothing. So nothing has to be kept or repeated here after a connection breaks. The caller
//! dials and accepts.

// This runs on the control plane, which uses the tokio runtime directly.
#![allow(clippy::disallowed_types)]

mod channel;
mod connection;
mod error;
#[cfg(test)]
mod tests;
mod wire;

pub use channel::{Activity, Peer, PeerChannel, PeerId, PeerStream, Route, Topic};
pub use connection::PeerConnection;
pub use error::ChannelError;
pub use wire::{MAX_MESSAGE_BYTES, PEER_PREFACE};
