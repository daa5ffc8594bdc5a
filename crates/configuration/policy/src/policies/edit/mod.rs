//! Policies that change messages, or how they are transferred.

pub(crate) mod buffer;
pub(crate) mod compress;
pub(crate) mod cors;
pub(crate) mod errors;
pub(crate) mod headers;
pub(crate) mod security_headers;
pub mod tables;
pub(crate) mod timeouts;
