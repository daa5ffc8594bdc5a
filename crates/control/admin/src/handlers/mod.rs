//! One function per path and method.

pub(crate) mod bans;
pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod configuration;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod fleet;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod listing;
pub(crate) mod log;
pub(crate) mod pool_changes;
pub(crate) mod revisions;
pub(crate) mod routes;
pub(crate) mod target_changes;
mod target_names;
pub(crate) mod target_origin;
pub(crate) mod targets;
pub(crate) mod traffic;
pub(crate) mod vrrp;
