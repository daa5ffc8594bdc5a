//! TLS without I/O: certificates, trust, and inspection of a ClientHello.
//!
//! Owns: reading PEM files, validating certificate chains and keys, choosing a certificate by SNI,
//! OCSP responses, verifying clients and servers, signed tokens, encrypted messages and session
//! tickets, and reading the server name and the JA4 fingerprint from a ClientHello.
//!
//! Does not know: files, clocks, or connections.

mod certificate;
mod cipher;
mod client;
mod client_auth;
mod client_certificate;
mod client_hello;
mod cluster;
mod der;
mod hello_retry;
mod ja4;
mod key_exchange;
mod ocsp;
mod pem;
mod provider;
mod resolver;
mod sni_port;
mod tickets;
mod token;
mod trust_store;
mod verify;

pub use certificate::{Certificate, CertificateLoadError, ExpiringIssuer};
pub use cipher::MessageCipher;
pub use client::{ClientTlsConfig, TlsClient, TlsConnector, is_server_name};
pub use client_auth::{
    ClientCa, ClientCaError, ClientIdentity, CrlError, client_cert, escaped_client_cert,
    is_same_hash, sha256,
};
pub use client_certificate::ClientCertificate;
pub use client_hello::{
    ClientHelloPeek, is_partial_hello, lacks_common_group, peek_hello, sni_host,
};
pub use cluster::{ClusterKeys, NodeCertificateError};
pub use hello_retry::{HelloRetry, RetryInput};
pub use ja4::{Ja4, ja4};
pub use ocsp::OcspError;
pub use pem::{PemError, PemFile, PemKind, pem_text};
pub use provider::{fallback_server_provider, server_provider};
pub use resolver::CertificateResolver;
pub use sni_port::{SniPort, hide_sni_port};
pub use tickets::TicketKeys;
pub use token::{InvalidTokenKey, SignedToken, TokenKey};
pub use trust_store::TrustStore;
pub use verify::{NO_HOST_NAME, ServerVerifier, describe_client_error, describe_server_error};
