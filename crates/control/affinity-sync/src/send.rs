//! Keeps one peer up to date.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::uptime;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tracing::warn;

use crate::connection::{PeerConnection, Side, WANT_ALL, with_timeout};
use crate::node::LocalNode;
use crate::tables::SyncTables;

/// The pause between two rounds, and between two attempts to connect. It is shorter than a machine
/// that has just started waits before it takes an address.
const SYNC_INTERVAL: Duration = Duration::from_millis(250);

/// Ends only if the peer turns out to be this process.
pub(crate) async fn sync_to_peer(node: Arc<LocalNode>, address: SocketAddr) {
    let mut peer = PeerSender { node: &node, address, failures: 0, error: None };
    while let Err(error) = peer.send_rounds().await {
        peer.lost(&error);
        sleep(SYNC_INTERVAL).await;
    }
    node.registry
        .process_stats()
        .peers
        .send_modify(|peers| peers.retain(|peer, _| *peer != address));
}

struct PeerSender<'n> {
    node: &'n LocalNode,
    address: SocketAddr,
    /// Consecutive failures.
    failures: u32,
    /// The error that was last reported.
    error: Option<String>,
}

impl PeerSender<'_> {
    async fn send_rounds(&mut self) -> io::Result<()> {
        let stream = with_timeout(TcpStream::connect(self.address)).await?;
        let (mut connection, other) =
            PeerConnection::open(stream, Side::Sender, &self.node.config.key, &self.node.identity)
                .await?;
        if other == self.node.identity {
            return Ok(());
        }
        let mut tables = SyncTables::default();
        let mut since = None;
        loop {
            let now = uptime();
            tables.refresh(&self.node.registry.snapshot());
            for batch in tables.batches(since, now) {
                connection.send(batch).await?;
                // This thread also sends the advertisements of VRRP.
                tokio::task::yield_now().await;
            }
            connection.send(Vec::new()).await?;
            since = (connection.receive().await? != WANT_ALL).then_some(now);
            self.failures = 0;
            self.report(None);
            sleep(SYNC_INTERVAL).await;
        }
    }

    fn lost(&mut self, error: &io::Error) {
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
                None => warn!("sync: replicating affinity tables to {}", self.address),
            }
            self.error = error;
        }
    }
}
