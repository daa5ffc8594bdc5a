//! Obtains and renews automatic certificates.
//!
//! Owns: which names need a certificate (`wanted`), when each is ordered and from whom
//! (`schedule`), ACME accounts and orders (`client`), challenges, the clients of DNS providers, the
//! `local` CA, and their storage. The [`Manager`] follows the snapshot and runs one task per name (`renewal`), which publishes its
//! certificate in the index that handshakes read.
//!
//! With other nodes, one of them orders for all (`peers`). All requests go through `network`, and all
//! times come from `clock`, which the tests in `simulation` replace.
//!
//! Does not know: handshakes, listeners' sockets, the admin API, or how nodes find each other.

mod ask;
mod attempt;
mod challenge;
mod client;
mod clock;
mod credentials;
mod diagnose;
mod error;
mod leftover_records;
mod local;
mod manager;
mod method;
mod network;
mod peers;
mod renewal;
mod retry;
mod retry_after;
mod schedule;
#[cfg(test)]
mod simulation;
mod storage;
mod wanted;

pub use credentials::{CredentialsTrial, try_credentials};
pub use diagnose::diagnose;
pub use local::{local_root, stored_local_roots};
pub use manager::Manager;
pub use storage::files::{StateDirs, StorageError};
pub use storage::import::import_certificate;
pub use storage::owner::transfer_state;
