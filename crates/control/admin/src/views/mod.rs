//! Conversions from the routing state to the types of the API.

pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod convert;
mod firewalls;
pub(crate) mod history_notes;
pub(crate) mod history_sites;
pub(crate) mod mutes;
pub(crate) mod orders;
mod outcomes;
pub(crate) mod overview;
pub(crate) mod problems;
mod silent_targets;
pub(crate) mod sites;
mod sleep;
pub(crate) mod states;
mod subsets;
pub(crate) mod tail;
