//! The tables of policies that protect the capacity of a route.

pub(crate) mod bandwidth;
pub(crate) mod challenge;
pub(crate) mod client_key;
pub mod rate_limit;
