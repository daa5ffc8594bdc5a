//! Target selection: affinity, balancing, queueing, leases and retries.

pub(crate) mod affinity_cookies;
pub(crate) mod affinity_table;
mod broken_page;
pub(crate) mod destination;
pub(crate) mod dns_selection;
pub(crate) mod dsr_weights;
pub(crate) mod lease;
pub(crate) mod queue;
pub(crate) mod request_errors;
pub(crate) mod retry;
pub(crate) mod selection;
pub(crate) mod selector;
pub(crate) mod split;
