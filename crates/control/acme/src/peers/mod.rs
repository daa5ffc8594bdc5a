//! One order per name across nodes.
//!
//! A node orders only while it holds the name's claim (`claims`). With each grant, a peer sends what
//! it knows of the name, so a node that lacks a certificate gets it instead of ordering. The owner
//! replicates the order, its challenge and the certificate, and continues only when all peers have
//! acknowledged. If it dies, the next owner resumes its order. An account is created in the same way.

mod claims;
mod exchange;
mod handle;
mod message;
#[cfg(test)]
mod simulation;

pub(crate) use exchange::Exchange;
pub(crate) use handle::{Claim, Peers, SharedRecords, share};
