//! Listeners and the settings of their protocols.

pub(crate) mod bind_conflicts;
pub(crate) mod dns;
pub(crate) mod dsr;
pub(crate) mod listeners;
pub(crate) mod tunnel;
pub(crate) mod udp;
