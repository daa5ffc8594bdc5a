//! Policies that keep the responses of users apart.

pub(crate) mod cache;
pub mod tables;
