//! Affinity table sync: machines exchange which client was sent to which target, so that clients
//! keep their targets after a failover.
//!
//! Owns: the wire format of entries (`batch`), how tables and targets are named between processes
//! (`tables`), and the connections to peers (`connection`), which become the peer channel. Each
//! machine sends to every other one first all of its entries, then updates. Nothing is queued for a peer,
//! and the proxies do no extra work: the tables are only read.
//!
//! Does not know: which machine is active, how targets are chosen, or the proxies.

mod batch;
mod connection;
mod node;
mod peer_list;
mod receive;
mod rounds;
mod send;
#[cfg(test)]
mod simulation;
mod tables;

use std::sync::Arc;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::{PeerChannel, Route, Topic};
use evenkeel_state::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use node::LocalNode;
pub use peer_list::PeerList;
pub use tables::SyncTables;

/// Sends entries to the peers and receives theirs, until dropped. Logs a warning when a
/// peer is lost or comes back.
pub fn run(
    registry: Arc<Registry>,
    config: Arc<AffinitySyncConfig>,
    peers: PeerList,
    listener: TcpListener,
    channel: Arc<PeerChannel>,
) -> impl Future<Output = ()> {
    channel.set_expected(Route::Sync, None);
    let streams = channel.subscribe(Topic::Affinity);
    let node = Arc::new(LocalNode {
        registry,
        config,
        channel,
        confirmed: watch::Sender::default(),
        received: watch::Sender::default(),
    });
    async move {
        let mut tasks = JoinSet::new();
        spawn_in(&mut tasks, rounds::serve_channel(Arc::clone(&node), streams));
        tokio::join!(peer_list::follow(&node, peers), receive::accept(&node, &listener));
    }
}
