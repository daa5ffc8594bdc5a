//! The decisions of a fleet, as sans-I/O state machines.
//!
//! These modules take the time and what was read from etcd as arguments, and return what to do. The
//! tasks in `node` carry that out.

pub(crate) mod baseline;
pub(crate) mod coordinator;
pub(crate) mod proposal;
#[cfg(test)]
mod simulation;
pub(crate) mod trial;
