//! The tables of policies that change messages, or how they are transferred.

pub mod buffer;
pub mod compress;
pub mod cors;
pub mod errors;
pub mod headers;
pub mod timeouts;
