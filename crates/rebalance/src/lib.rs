//! How the tunnels of agents are shared among the nodes of a cluster.
//!
//! Owns: the share of each node, when a node gives tunnels away and how fast, where they land, whether the landing node agrees,
//! how a shortage of resources lowers a share, and when an endpoint's requests spill to other nodes.
//!
//! Does not know: clocks, sockets, gossip, or how a tunnel is moved.
//!
//! Every node decides for itself, with a view that is a little old. That does not oscillate, because the landing node, which knows
//! its own load exactly, has the last word ([`Grants`]), and because moves start further from a share than they stop ([`Policy`]).

mod grants;
mod headroom;
mod plan;
#[cfg(test)]
mod simulation;
mod spill;
mod survey;

pub use grants::Grants;
pub use headroom::Headroom;
pub use plan::{Planner, Policy, REST};
pub use spill::Spill;
pub use survey::{Intake, Load, Site, Survey};
