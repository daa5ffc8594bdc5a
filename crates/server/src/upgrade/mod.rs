//! Hot upgrade: replacing the running process with a new one without losing clients.

pub(crate) mod carry_over;
pub(crate) mod control;
pub(crate) mod early;
pub(crate) mod failure;
mod outbox;
pub(crate) mod preserved;
pub(crate) mod program;
pub(crate) mod progress;
pub(crate) mod protocol;
pub(crate) mod receive;
pub(crate) mod relays;
pub(crate) mod restart_keys;
pub(crate) mod send;
pub(crate) mod spawn;
pub(crate) mod supervisor;
