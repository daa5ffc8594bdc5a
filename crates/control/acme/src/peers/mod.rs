//! One order per name across nodes.
//!
//! A node orders only while it holds the name's claim (`claims`). With each grant, a peer sends what
//! it knows of the name, so a node that lacks a certificate gets it instead of ordering. The owner
//! replicates the order, its challenge and the certificate, and continues only when all peers have
//! acknowledged. If it dies, the next owner resumes its order. An account is created in the same way.
//!
//! Apart from orders, nodes offer each other their certificates, so that a standby has on-demand
//! names that no client has requested from it.

mod claims;
mod exchange;
mod handle;
mod link;
mod message;
#[cfg(test)]
mod simulation;

pub(crate) use exchange::Exchange;
pub(crate) use handle::{Claim, MAX_NAMES, Peers, SharedRecords, share};
