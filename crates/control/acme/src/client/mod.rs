//! The ACME client (RFC 8555), on `instant-acme`.

pub(crate) mod account;
pub(crate) mod order;
pub(crate) mod transport;
