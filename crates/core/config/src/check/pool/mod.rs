//! Pools: targets, discovery, affinity, health checks and TLS.

pub(crate) mod affinity;
pub(crate) mod discovery;
pub(crate) mod health;
pub(crate) mod health_tls;
pub(crate) mod loops;
pub(crate) mod pool_references;
pub(crate) mod pool_tls;
pub(crate) mod pools;
pub(crate) mod protocol_compat;
pub(crate) mod udp_health;
