//! Policies that keep the responses of users apart.

pub(crate) mod cache;
mod shared_caches;
pub mod tables;
