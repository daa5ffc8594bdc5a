//! The tables of policies that keep the responses of users apart.

pub mod cache;
