//! Startup, signals, upgrades, restarts, panics and shutdown.

pub(crate) mod panic;
pub(crate) mod restart;
pub(crate) mod shutdown;
pub(crate) mod signals;
pub(crate) mod startup;
pub(crate) mod upgrade;
