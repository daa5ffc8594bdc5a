//! Selects a pool of a split, and a target of a pool.

pub(crate) mod dns_selection;
pub(crate) mod dsr_weights;
mod learned_affinity;
pub(crate) mod selection;
pub(crate) mod split;
mod subset_affinity;
