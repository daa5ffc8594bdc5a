//! Nodes that form a cluster.

mod commands;
mod faults;
mod kit;
mod membership;
mod moves;
mod rebalancing;
mod routing;
mod traffic;
