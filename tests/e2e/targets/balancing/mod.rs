//! Target selection: algorithms, affinity, limits and queues.

pub(crate) mod affinity;
pub(crate) mod algorithms;
pub(crate) mod auto;
mod keys;
pub(crate) mod limits;
pub(crate) mod permit_leaks;
pub(crate) mod request_affinity;
pub(crate) mod round_robin;
mod sessions;
pub(crate) mod splits;
