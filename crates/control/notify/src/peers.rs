//! Tells the other nodes which problems this one has, and which of them have been sent.
//!
//! Each message is a [`Report`] in JSON, and replaces the one before it.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::Notify;
use evenkeel_peer_channel::{MAX_MESSAGE_BYTES, PeerId, PeerStream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task;
use xxhash_rust::xxh3::xxh3_64;

use crate::tracker::Summary;

const FORMAT_VERSION: u32 = 1;

/// The last report on each stream.
pub(crate) type Reports = Arc<Mutex<HashMap<task::Id, (PeerId, Report)>>>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    version: u32,
    /// Nodes with different receivers all send.
    pub(crate) receiver: u64,
    pub(crate) problems: Summary,
}

impl Report {
    pub(crate) fn new(receiver: u64, problems: Summary) -> Self {
        Self { version: FORMAT_VERSION, receiver, problems }
    }
}

pub(crate) fn receiver_digest(config: &Notify) -> u64 {
    match &config.url {
        Some(url) => xxh3_64(url.0.url.as_bytes()),
        None => xxh3_64(config.command.join("\0").as_bytes()),
    }
}

/// Returns when the peer has gone. It needs a task of its own.
pub(crate) async fn exchange(
    stream: PeerStream,
    mut own: watch::Receiver<Report>,
    reports: Reports,
) {
    let PeerStream { peer, sender, mut receiver } = stream;
    own.mark_changed();

    let send = async {
        while own.changed().await.is_ok() {
            let bytes = serde_json::to_vec(&*own.borrow_and_update()).unwrap_or_default();
            if bytes.len() > MAX_MESSAGE_BYTES || sender.send(bytes).await.is_err() {
                return;
            }
        }
    };
    let receive = async {
        while let Some(bytes) = receiver.recv().await {
            // Beside a node of an unknown version, a message is rather sent twice than lost.
            let Ok(report @ Report { version: FORMAT_VERSION, .. }) =
                serde_json::from_slice(&bytes)
            else {
                return;
            };
            reports.lock().insert(task::id(), (peer.id, report));
        }
    };

    tokio::select! {
        () = send => {}
        () = receive => {}
    }
    reports.lock().remove(&task::id());
}
