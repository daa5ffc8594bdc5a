//! Subcommands of the command line.

pub(crate) mod addresses;
pub(crate) mod commands;
pub(crate) mod defaults;
pub(crate) mod demo;
pub(crate) mod explain;
pub(crate) mod origin;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod replay;
pub(crate) mod shadowing;
pub(crate) mod status_views;
pub(crate) mod tail;
pub(crate) mod target_names;
