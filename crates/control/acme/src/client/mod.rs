//! The ACME client (RFC 8555), on `instant-acme`.

pub(crate) mod account;
mod jws;
pub(crate) mod order;
mod registration;
pub(crate) mod revocation;
pub(crate) mod transport;
