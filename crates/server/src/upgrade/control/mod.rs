//! Makes the serving process and the old processes of upgrades one balancer.
//!
//! The serving process has a [`channel`] to each old process, on which it sends requests
//! ([`client`]) and the old process responds ([`server`]). In the next upgrade, it asks each of them
//! for a channel to the new process, so no process has to stay for the sake of an older one.

mod channel;
pub(crate) mod client;
mod config_changes;
pub(crate) mod counters;
mod routes;
pub(crate) mod server;
mod sessions;
