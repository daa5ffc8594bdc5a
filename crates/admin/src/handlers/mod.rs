//! One function per path and method.

pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod configuration;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod listing;
pub(crate) mod revisions;
pub(crate) mod routers;
pub(crate) mod routes;
pub(crate) mod slow;
pub(crate) mod targets;
pub(crate) mod traffic;
