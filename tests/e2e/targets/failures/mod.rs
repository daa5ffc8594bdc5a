//! Targets that die, hang or are unreachable, and retries.

pub(crate) mod bad_responses;
pub(crate) mod cpu_starvation;
pub(crate) mod failover;
pub(crate) mod hanging;
pub(crate) mod killed;
pub(crate) mod one_client;
pub(crate) mod refusals;
pub(crate) mod retry;
pub(crate) mod silent_peers;
pub(crate) mod unreachable;
