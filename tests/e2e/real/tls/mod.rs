//! TLS with third-party clients and servers.

pub(crate) mod clients;
pub(crate) mod examples;
mod handshakes;
mod ocsp;
mod pem_files;
mod revocation;
pub(crate) mod targets;
