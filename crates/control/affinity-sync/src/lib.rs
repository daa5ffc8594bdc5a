//! Affinity table sync: machines exchange which client was sent to which target, so that clients
//! keep their targets after a failover.
//!
//! Owns: the wire format of entries (`batch`), how tables and targets are named between processes
//! (`tables`), and the encrypted connections to peers (`connection`). Each machine connects to
//! every other one, and sends first all of its entries, then updates. Nothing is queued for a peer,
//! and the proxies do no extra work: the tables are only read.
//!
//! Does not know: which machine is active, how targets are chosen, or the proxies.

// This crate runs on the control plane, which uses the tokio runtime directly.
#![allow(clippy::disallowed_types)]

mod batch;
mod connection;
mod node;
mod receive;
mod send;
mod tables;

use std::sync::Arc;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_state::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use node::LocalNode;
pub use tables::SyncTables;

/// Sends entries to the peers and receives theirs, until dropped. Logs a warning when a
/// peer is lost or comes back.
pub async fn run(registry: Arc<Registry>, config: Arc<AffinitySyncConfig>, listener: TcpListener) {
    // Without random numbers, no connection can be opened either, which is reported.
    let identity = evenkeel_net::random_bytes().unwrap_or_default();
    registry
        .process_stats()
        .peers
        .send_replace(config.peers.iter().map(|peer| (*peer, false)).collect());
    let node = Arc::new(LocalNode { registry, config, identity });
    let _senders: JoinSet<()> =
        node.config.peers.iter().map(|peer| send::sync_to_peer(Arc::clone(&node), *peer)).collect();
    receive::accept(&node, &listener).await;
}
