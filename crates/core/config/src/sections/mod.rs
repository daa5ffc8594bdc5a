//! The tables of the configuration by subject, each with its keys, its checked form and its
//! diagnostics.

pub(crate) mod catalog;
pub(crate) mod cluster;
pub(crate) mod extension;
pub(crate) mod issuer;
pub(crate) mod listener;
pub(crate) mod networks;
pub(crate) mod pem_hints;
pub(crate) mod pool;
pub(crate) mod process;
pub(crate) mod public;
pub(crate) mod route;
pub(crate) mod secret;
pub(crate) mod site;
pub(crate) mod sources;
pub(crate) mod top_level;
pub(crate) mod total_limits;
