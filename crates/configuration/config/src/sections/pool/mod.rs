//! Pools: targets, discovery, affinity, health checks and TLS.

pub(crate) mod affinity;
pub(crate) mod breaker;
pub(crate) mod discovery;
pub(crate) mod hash_input;
pub(crate) mod health;
pub(crate) mod limits;
pub(crate) mod loops;
pub(crate) mod passive;
pub(crate) mod pools;
pub(crate) mod protocol;
pub(crate) mod protocol_compat;
pub(crate) mod references;
pub(crate) mod retry;
pub(crate) mod sleep;
pub(crate) mod targets;
pub(crate) mod tls;
pub(crate) mod tls_files;
