//! The exchange of summaries with one peer. Each message is a [`Message`] in JSON.
//!
//! Each side sends a header at the start and after every change. The objects follow only if the
//! digests in the two headers differ, so equal nodes exchange and store almost nothing.

use std::sync::{Arc, LazyLock};

use evenkeel_config::all_sections;
use evenkeel_peer_channel::PeerStream;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use crate::drift::compare::differences;
use crate::drift::digest::Digest;
use crate::drift::object::Object;
use crate::drift::pools::servers;
use crate::drift::summary::Summary;

/// Raise it when the messages change, or what a digest covers.
const FORMAT_VERSION: u32 = 2;
/// An object has less than 4 KiB, so these fit in a message of the peer channel.
const OBJECTS_PER_MESSAGE: usize = 128;
/// Enough for some 200,000 routes.
const MAX_SUMMARY_BYTES: usize = 64 << 20;

/// Another release may print the same configuration differently, and so may a build between releases
/// with other keys or defaults. Digests are compared only if this text is equal.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let keys = all_sections().into_iter().flat_map(|section| section.keys);
    let schema = Digest::of_list(keys.map(|key| format!("{} {:?}", key.name, key.default_value)));
    let schema = u64::from_be_bytes(schema.to_bytes());
    format!("{FORMAT_VERSION} {} {schema:x}", env!("CARGO_PKG_VERSION"))
});

#[derive(Serialize, Deserialize)]
enum Message {
    Header { version: String, digest: Digest, count: usize },
    Objects(Vec<Object>),
}

/// What has arrived of the peer's latest summary.
#[derive(Default)]
struct PeerSummary {
    digest: Option<Digest>,
    count: usize,
    objects: Vec<Object>,
}

/// What is known of a peer.
pub(crate) struct Comparison {
    pub(crate) differences: Vec<String>,
    /// The targets that it lists.
    pub(crate) servers: Vec<Digest>,
}

/// Calls `report` with all differences whenever they may have changed. Returns when the peer has
/// gone, or cannot be compared.
pub(crate) async fn run(
    stream: PeerStream,
    ours: watch::Receiver<Arc<Summary>>,
    report: impl Fn(Comparison),
) {
    let (received, theirs) = watch::channel(PeerSummary::default());
    tokio::select! {
        () = receive(&stream.peer.name, stream.receiver, received) => {}
        _ = send_and_compare(&stream.sender, ours, theirs, report) => {}
    }
}

async fn receive(
    node: &str,
    mut receiver: mpsc::Receiver<Vec<u8>>,
    theirs: watch::Sender<PeerSummary>,
) {
    let mut total_bytes = 0;
    while let Some(bytes) = receiver.recv().await {
        total_bytes += bytes.len();
        if total_bytes > MAX_SUMMARY_BYTES {
            return warn!(%node, "node {node} has too many routes to compare them");
        }

        match serde_json::from_slice(&bytes) {
            Ok(Message::Header { version, digest, count }) if version == *VERSION => {
                total_bytes = 0;
                theirs.send_replace(PeerSummary { digest: Some(digest), count, objects: vec![] });
            }
            Ok(Message::Objects(more)) => theirs.send_modify(|known| known.objects.extend(more)),
            Ok(Message::Header { .. }) | Err(_) => {
                return info!(%node, "node {node} runs another version; its routes are not compared");
            }
        }
    }
}

async fn send_and_compare(
    sender: &mpsc::Sender<Vec<u8>>,
    mut ours: watch::Receiver<Arc<Summary>>,
    mut theirs: watch::Receiver<PeerSummary>,
    report: impl Fn(Comparison),
) -> Option<()> {
    loop {
        let own = Arc::clone(&ours.borrow_and_update());
        let count = own.objects.len();
        send(sender, Message::Header { version: VERSION.clone(), digest: own.digest, count })
            .await?;

        let mut unsent = own.objects.chunks(OBJECTS_PER_MESSAGE);
        loop {
            // While objects are under way, the previous report stands.
            if let Some(found) = theirs.borrow_and_update().compare(&own) {
                report(found);
            }

            let differs = theirs.borrow().digest.is_some_and(|digest| digest != own.digest);
            if differs {
                for objects in unsent.by_ref() {
                    send(sender, Message::Objects(objects.to_vec())).await?;
                }
            }

            tokio::select! {
                changed = ours.changed() => break changed.ok()?,
                changed = theirs.changed() => changed.ok()?,
            }
        }
    }
}

async fn send(sender: &mpsc::Sender<Vec<u8>>, message: Message) -> Option<()> {
    sender.send(serde_json::to_vec(&message).ok()?).await.ok()
}

impl PeerSummary {
    /// `None` until enough has arrived.
    fn compare(&self, own: &Summary) -> Option<Comparison> {
        if self.digest? == own.digest {
            return Some(Comparison { differences: Vec::new(), servers: servers(&own.objects) });
        }

        (self.objects.len() == self.count).then(|| Comparison {
            differences: differences(&own.objects, &self.objects),
            servers: servers(&self.objects),
        })
    }
}
