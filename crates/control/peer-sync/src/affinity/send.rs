//! Keeps a connection to one peer, and reports its state.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_mux::Role;
use evenkeel_peer_channel::{PeerId, Route};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use crate::affinity::connection::{Side, handshake, with_timeout};
use crate::affinity::node::LocalNode;
use crate::affinity::rounds::SYNC_INTERVAL;

/// Ends only if the peer turns out to be this process. `first_attempt` is dropped when that is over.
pub(crate) async fn sync_to_peer(
    node: Arc<LocalNode>,
    address: SocketAddr,
    first_attempt: mpsc::Sender<()>,
) {
    let mut peer = PeerSender {
        node: &node,
        address,
        failures: 0,
        error: None,
        first_attempt: Some(first_attempt),
    };
    while let Err(error) = peer.connect().await {
        peer.lost(&error);
        sleep(SYNC_INTERVAL).await;
    }
    let peers = &node.registry.process_stats().peers;
    peers.send_modify(|peers| peers.retain(|peer, _| *peer != address));
    if peer.first_attempt.is_none() {
        node.channel.set_expected(Route::Sync, Some(peers.borrow().len()));
    }
}

struct PeerSender<'n> {
    node: &'n LocalNode,
    address: SocketAddr,
    /// Consecutive failures.
    failures: u32,
    /// The error that was last reported.
    error: Option<String>,
    first_attempt: Option<mpsc::Sender<()>>,
}

impl PeerSender<'_> {
    async fn connect(&mut self) -> io::Result<()> {
        let node = self.node;
        let stream = with_timeout(TcpStream::connect(self.address)).await?;
        let own_id = node.channel.own().id;
        let (connection, id) = handshake(stream, Side::Sender, &node.config, own_id).await?;
        if id == own_id {
            return Ok(());
        }
        Err(self.follow_channel(connection, id).await)
    }

    /// Returns when neither this connection nor one from the peer is in use.
    async fn follow_channel(&mut self, connection: TcpStream, id: PeerId) -> io::Error {
        let node = self.node;
        let running = async {
            let result = if node.channel.is_connected(Route::Sync, id) {
                drop(connection);
                Ok(())
            } else {
                node.run_channel(connection, Role::Client).await
            };
            node.channel.disconnected(Route::Sync, id).await;
            result.err().unwrap_or_else(|| ErrorKind::ConnectionAborted.into())
        };
        let confirming = async {
            let _ = node.confirmed.subscribe().wait_for(|all| all.contains(&id)).await;
            self.handle_confirmation();
            std::future::pending().await
        };
        tokio::select! {
            error = running => error,
            never = confirming => never,
        }
    }

    fn handle_confirmation(&mut self) {
        self.failures = 0;
        self.first_attempt = None;
        self.report(None);
    }

    fn lost(&mut self, error: &io::Error) {
        self.first_attempt = None;
        self.failures = self.failures.saturating_add(1);
        // An upgrade of the peer costs one connection, which is not worth a warning.
        if self.failures > 1 {
            self.report(Some(
                error.get_ref().map_or_else(|| error.kind().to_string(), ToString::to_string),
            ));
        }
    }

    fn report(&mut self, error: Option<String>) {
        self.node
            .registry
            .process_stats()
            .peers
            .send_modify(|peers| peers.extend([(self.address, error.is_none())]));
        if error != self.error {
            match &error {
                Some(error) => {
                    warn!("sync: cannot replicate affinity tables to {}: {error}", self.address);
                }
                None => {
                    warn!("sync: replicating affinity tables to {}", self.address);
                }
            }
            self.error = error;
        }
    }
}
