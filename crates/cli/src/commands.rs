//! One file per subcommand. The serving subcommands use `serve`.

pub(crate) mod agent;
pub(crate) mod ban;
pub(crate) mod cache;
pub(crate) mod certificate;
pub(crate) mod config;
pub(crate) mod connection;
mod drain;
pub(crate) mod fleet;
pub(crate) mod forward;
pub(crate) mod health;
pub(crate) mod help;
pub(crate) mod log;
pub(crate) mod node;
pub(crate) mod one_line;
pub(crate) mod origin;
pub(crate) mod password;
pub(crate) mod pool;
pub(crate) mod route;
pub(crate) mod status;
pub(crate) mod tail;
pub(crate) mod target;
pub(crate) mod top;
pub(crate) mod vrrp;
