//! This process as a node of a cluster.
//!
//! Owns: the cluster's port and who may use it, gossip, which nodes are alive and which agents they
//! have, measuring this node's load, and the steps of moving a tunnel. What it knows is published
//! as a [`NodeDirectory`](evenkeel_state::NodeDirectory).
//!
//! Does not know: how requests get to agents or through other nodes (`evenkeel-tunnel-server`), or the
//! arithmetic of shares (`evenkeel-rebalance`).
//!
//! ```text
//! other nodes ══TLS══ transport ──▶ membership (chitchat) ──▶ liveness ──▶ directory
//!                         └──▶ migration ──commands──▶ tunnels                 │
//!                                                        pools, workers, API ◀─┘
//! ```

// This crate runs on the control plane, whose tasks must be `Send`; the ban is meant for the data
// plane.
#![allow(clippy::disallowed_types)]

mod admission;
mod directory;
mod error;
mod gossip;
mod liveness;
mod membership;
mod migration;
mod node;
mod pace;
mod peers;
mod reachability;
mod rpc;
mod seeds;
#[cfg(test)]
mod simulation;
mod start;
mod transport;
mod usage;

#[doc(hidden)]
pub use error::JoinError;
pub use gossip::validate::validate;
pub use start::{Cluster, ClusterDeps, own_ip};
