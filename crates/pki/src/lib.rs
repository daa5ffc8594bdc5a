//! Certificates: whether they are valid, which one a client gets, what a client's certificate says, and which
//! servers are trusted.
//!
//! Owns: reading a certificate chain and its key, the names and times for which it is valid, choosing among
//! several, OCSP responses, verifying client certificates, verifying servers with an explanation if that fails,
//! tokens that only we can make, and messages and session tickets that only we can read.
//!
//! Does not know: files, clocks, or connections.

mod authorities;
mod certificate;
mod certificates;
mod client;
mod clients;
mod cluster;
mod provider;
mod seal;
mod staple;
mod tickets;
mod token;
mod verify;

pub use authorities::Authorities;
pub use certificate::{Certificate, Fault};
pub use certificates::Certificates;
pub use client::{Client, Peer, Terms, is_server_name};
pub use clients::{AuthorityFault, ClientAuthority, Identity, client_cert, is_same_hash, sha256};
pub use cluster::ClusterKeys;
pub use seal::Seal;
pub use staple::StapleFault;
pub use tickets::TicketKeys;
pub use token::{Token, TokenKey};
pub use verify::{client_fault, server_fault};
