//! Configuration drift: finds the nodes whose routes, guards, deployments or drains differ from those of this one.
//!
//! Owns: which settings must be equal on all nodes, their digests, the messages of the peer
//! channel's topic for them, and how long a difference is tolerated.
//!
//! Does not know: how nodes find each other, which of them is right, or how differences are shown.

mod compare;
mod digest;
mod exchange;
mod guards;
mod monitor;
mod object;
mod pools;
mod settings;
mod summary;
#[cfg(test)]
mod tests;

pub use monitor::DriftMonitor;
