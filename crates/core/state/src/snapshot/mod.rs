//! The immutable snapshot that the proxies read: listeners, and their routes to pools.

mod client_counts;
pub(crate) mod foreign_identities;
pub(crate) mod handshakes;
mod listener_queue;
pub(crate) mod login_listeners;
pub(crate) mod route_filters;
pub(crate) mod route_plan;
pub(crate) mod used_pools;
pub(crate) mod view;
