//! The balancing algorithms, one per module.

pub(crate) mod auto;
pub(crate) mod consistent_hash;
pub(crate) mod custom;
pub(crate) mod first;
pub(crate) mod ip_hash;
pub(crate) mod least_connections;
pub(crate) mod maglev;
pub(crate) mod p2c;
pub(crate) mod peak_ewma;
pub(crate) mod random;
pub(crate) mod rendezvous;
pub(crate) mod round_robin;
