//! Subcommands that check, explain, import and apply configurations.

pub(crate) mod check;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod import;
pub(crate) mod notify;
pub(crate) mod plan;
pub(crate) mod reload;
pub(crate) mod replay;
pub(crate) mod rollback;
pub(crate) mod upgrade;
