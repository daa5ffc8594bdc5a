//! The tables of the configuration by subject, each with its keys, its checked form and its
//! diagnostics.

mod addresses;
pub(crate) mod catalog;
mod challenges;
pub(crate) mod cluster;
mod endpoint_guards;
mod guard_hints;
pub(crate) mod issuer;
pub(crate) mod listener;
mod logins;
pub(crate) mod pool;
pub(crate) mod process;
pub(crate) mod public;
#[cfg(test)]
mod route_tests;
pub(crate) mod site;
pub(crate) mod sources;
pub(crate) mod top_level;
pub(crate) mod total_limits;
