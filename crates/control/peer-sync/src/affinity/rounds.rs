//! Rounds of batches on the peer channel. They flow both ways, and a first byte tells a batch from an
//! acknowledgement. An empty batch ends a round.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::PeerStream;
use evenkeel_state::{Registry, uptime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::affinity::node::LocalNode;
use crate::affinity::tables::SyncTables;

/// The pause between two rounds, and between two attempts to connect. It is shorter than a machine
/// that has just started waits before it takes an address.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_millis(250);
/// A new session starts a round early, after this many times the duration of the last one.
const MIN_PAUSE_FACTOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_millis(2);
const BATCH: u8 = 0;
const ACKNOWLEDGEMENT: u8 = 1;
/// An acknowledgement is one of these, and requests the next round.
const WANT_UPDATES: &[u8] = b"news";
const WANT_ALL: &[u8] = b"all";

/// Sends all entries, and then updates, until there is an error.
async fn send_rounds(
    registry: &Registry,
    sink: &mut ChannelSink,
    mut on_confirmed: impl FnMut(),
) -> io::Result<()> {
    let mut tables = SyncTables::default();
    let mut since = None;
    loop {
        let issued = registry.sessions().next_issued();
        let now = uptime();
        tables.refresh(&registry.snapshot());
        for batch in tables.batches(since, now) {
            sink.send(batch).await?;
            // Other tasks of the control plane must not wait for a large table.
            tokio::task::yield_now().await;
        }
        sink.send(Vec::new()).await?;
        let effort = uptime() - now;
        since = (sink.acknowledgement().await? != WANT_ALL).then_some(now);
        on_confirmed();

        // However many sessions begin, rounds must leave time for other work.
        let pause = (effort * MIN_PAUSE_FACTOR).clamp(MIN_PAUSE, SYNC_INTERVAL);
        sleep(pause).await;
        let _ = timeout(SYNC_INTERVAL - pause, issued).await;
    }
}

/// Merges the batches of one peer.
#[derive(Default)]
pub(crate) struct RoundReceiver {
    tables: SyncTables,
    /// Machines learn of a new target at different times. Once it is known here, all entries are
    /// requested again.
    has_missed: bool,
    wants_all: bool,
}

impl RoundReceiver {
    /// Returns the acknowledgement at the end of a round.
    pub(crate) fn handle_batch(
        &mut self,
        registry: &Registry,
        batch: &[u8],
    ) -> io::Result<Option<&'static [u8]>> {
        if self.tables.refresh(&registry.snapshot()) {
            self.wants_all |= std::mem::take(&mut self.has_missed);
        }
        if batch.is_empty() {
            registry.sessions().note_exchange();
            return Ok(Some(if std::mem::take(&mut self.wants_all) {
                WANT_ALL
            } else {
                WANT_UPDATES
            }));
        }
        let (entries, unmatched) =
            self.tables.merge(batch, uptime()).ok_or(ErrorKind::InvalidData)?;
        registry.process_stats().learned.add(entries);
        registry.process_stats().unmatched.add(unmatched);
        self.has_missed |= unmatched > 0;
        Ok(None)
    }
}

struct ChannelSink {
    sender: mpsc::Sender<Vec<u8>>,
    acknowledgements: mpsc::Receiver<Vec<u8>>,
}

impl ChannelSink {
    async fn send(&mut self, batch: Vec<u8>) -> io::Result<()> {
        self.sender
            .send([&[BATCH][..], &batch].concat())
            .await
            .map_err(|_| ErrorKind::BrokenPipe.into())
    }

    async fn acknowledgement(&mut self) -> io::Result<Vec<u8>> {
        Ok(self.acknowledgements.recv().await.ok_or(ErrorKind::BrokenPipe)?)
    }
}

/// Exchanges rounds with each peer on the channel, until dropped.
pub(crate) async fn serve_channel(node: Arc<LocalNode>, mut streams: mpsc::Receiver<PeerStream>) {
    let mut tasks = JoinSet::new();
    while let Some(stream) = streams.recv().await {
        while tasks.try_join_next().is_some() {}
        spawn_in(&mut tasks, exchange(Arc::clone(&node), stream));
    }
}

async fn exchange(node: Arc<LocalNode>, PeerStream { peer, sender, mut receiver }: PeerStream) {
    let (acknowledged, acknowledgements) = mpsc::channel(1);
    let mut sink = ChannelSink { sender: sender.clone(), acknowledgements };
    let confirm = || {
        node.confirmed.send_if_modified(|all| all.insert(peer.id));
    };
    let (due, mut to_acknowledge) = watch::channel(WANT_UPDATES);
    let receiving = async {
        let mut rounds = RoundReceiver::default();
        while let Some(message) = receiver.recv().await {
            match message.split_first() {
                Some((&BATCH, batch)) => {
                    let acknowledgement = rounds.handle_batch(&node.registry, batch).ok()?;
                    if let Some(text) = acknowledgement {
                        due.send_replace(text);
                    }
                    if acknowledgement == Some(WANT_UPDATES) && !rounds.has_missed {
                        node.received.send_if_modified(|all| all.insert(peer.id));
                    }
                    tokio::task::yield_now().await;
                }
                Some((&ACKNOWLEDGEMENT, text)) => acknowledged.try_send(text.to_vec()).ok()?,
                _ => {}
            }
        }
        Some(())
    };
    let acknowledging = async {
        while to_acknowledge.changed().await.is_ok() {
            let message = [&[ACKNOWLEDGEMENT], *to_acknowledge.borrow()].concat();
            let _ = sender.send(message).await;
        }
    };
    tokio::select! {
        _ = send_rounds(&node.registry, &mut sink, confirm) => {}
        _ = receiving => {}
        () = acknowledging => {}
    }
    node.confirmed.send_if_modified(|all| all.remove(&peer.id));
    node.received.send_modify(|all| all.retain(|id| *id != peer.id));
}
