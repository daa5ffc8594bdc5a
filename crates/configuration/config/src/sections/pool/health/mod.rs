//! Health checks.

pub(crate) mod agent_check;
pub(crate) mod checks;
pub(crate) mod dns_types;
mod payload;
pub(crate) mod reader;
pub(crate) mod script;
pub(crate) mod settings;
pub(crate) mod tls;
pub(crate) mod udp;
