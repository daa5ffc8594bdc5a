//! What the nodes of a pair or a cluster tell each other over the peer channel.
//!
//! Owns: one topic in each module: entries of affinity tables, rate limits and bans, digests of the
//! configuration, purges of the cache, renewals of logins, and the choices of primaries, of the generated
//! secret and of the nodes with virtual addresses.
//!
//! Does not know: how nodes find each other, or the proxies.
// This crate runs on the control plane, which uses the tokio runtime directly.
#![allow(clippy::disallowed_types)]

pub mod affinity;
pub mod choices;
pub mod drift;
pub mod limits;
pub mod logins;
pub mod purge;
