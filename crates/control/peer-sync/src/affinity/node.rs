//! This machine among its peers.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_mux::Role;
use evenkeel_peer_channel::{PeerChannel, PeerConnection, PeerId, Route};
use evenkeel_state::Registry;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// What all connections of this machine share.
pub(crate) struct LocalNode {
    pub(crate) registry: Arc<Registry>,
    pub(crate) config: Arc<AffinitySyncConfig>,
    pub(crate) channel: Arc<PeerChannel>,
    /// The peers on the channel that have confirmed a round.
    pub(crate) confirmed: watch::Sender<BTreeSet<PeerId>>,
    /// The peers on the channel whose whole tables have arrived.
    pub(crate) received: watch::Sender<BTreeSet<PeerId>>,
}

impl LocalNode {
    /// Waits until the tables of all connected peers have arrived.
    pub(crate) async fn tables_received(&self) {
        let mut received = self.received.subscribe();
        let _ = received.wait_for(|all| all.is_superset(&self.confirmed.borrow())).await;
    }

    /// Continues a connection as the peer channel, until that ends.
    pub(crate) async fn run_channel(&self, connection: TcpStream, role: Role) -> io::Result<()> {
        let keys = &self.config.channel_keys;
        let opening =
            PeerConnection::open(&self.channel, connection, role, Route::Sync, keys.clone());
        Ok(opening.await?.run(&self.channel, || Some(keys.clone())).await?)
    }
}
