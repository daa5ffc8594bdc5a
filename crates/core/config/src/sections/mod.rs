//! The tables of the configuration by subject, each with its keys, its checked form and its
//! diagnostics.

pub(crate) mod cluster;
pub(crate) mod listener;
pub(crate) mod pool;
pub(crate) mod process;
pub(crate) mod route;
pub(crate) mod secret;
