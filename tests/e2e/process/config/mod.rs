//! Changing the configuration of a running process.

pub(crate) mod encodings;
pub(crate) mod invalid;
pub(crate) mod large_plans;
mod listener_changes;
mod planned_moves;
pub(crate) mod reload;
pub(crate) mod rollback;
pub(crate) mod route_changes;
pub(crate) mod save;
mod site_files;
mod sites;
pub(crate) mod variables;
