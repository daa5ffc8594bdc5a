//! Settings for running several machines: clustering, affinity sync and VRRP.

pub(crate) mod affinity_sync;
pub(crate) mod fleet;
pub(crate) mod node;
pub(crate) mod vrrp;
