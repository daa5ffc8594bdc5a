//! Listeners and the settings of their protocols.

pub(crate) mod dns;
pub(crate) mod dsr;
pub(crate) mod forwarded;
pub(crate) mod listeners;
pub(crate) mod tunnel;
