//! What operators are told about targets, discovery sources and key sets.

pub(crate) mod discovery_status;
pub(crate) mod error_detail;
