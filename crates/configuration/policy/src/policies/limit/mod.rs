//! Policies that protect the capacity of a route.

pub(crate) mod ban_on;
pub(crate) mod bandwidth;
pub(crate) mod challenge;
pub(crate) mod max_body_bytes;
pub(crate) mod max_requests;
pub(crate) mod rate_limit;
pub mod tables;
