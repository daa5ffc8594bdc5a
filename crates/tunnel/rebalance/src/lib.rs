//! How the tunnels of agents are shared among the nodes of a cluster.
//!
//! Owns: the share of each node, when a node sheds tunnels and how fast, where they go, whether the
//! destination node agrees, how a shortage of resources lowers a share, and when an endpoint's
//! requests spill to other nodes.
//!
//! Does not know: clocks, sockets, gossip, or how a tunnel is moved.
//!
//! Every node decides for itself, from a slightly stale view. That does not oscillate, because the
//! destination node, which knows its own load exactly, makes the final decision ([`Reservations`]),
//! and because of hysteresis: moves start further from a share than they stop
//! ([`RebalancePolicy`]).

mod cluster_load;
mod headroom;
mod plan;
mod reservations;
#[cfg(test)]
mod simulation;
mod spill;
mod zones;

pub use cluster_load::{AcceptMode, ClusterLoad, NodeLoad, Placement};
pub use headroom::Headroom;
pub use plan::{MOVE_COOLDOWN, RebalancePlanner, RebalancePolicy};
pub use reservations::Reservations;
pub use spill::SpillTracker;
pub use zones::ZoneLoads;
