//! Lets one node renew each session of a login, so that no refresh token is spent twice.
//!
//! Owns: the messages of the peer channel's topic for logins, and the choice of the node.
//!
//! Does not know: when a renewal is due (`evenkeel-auth`), or how the provider is asked
//! (`evenkeel-access-sources`).
//!
//! Of the connected nodes, the one with the highest hash of its ID and the session's does the renewal.
//! Every node learns the result, so another one can do the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use evenkeel_auth::login::{RENEWAL_TIMEOUT, SessionRecord};
use evenkeel_net::task::spawn;
use evenkeel_peer_channel::{PeerChannel, PeerId, PeerStream, Topic};
use evenkeel_state::{LoginState, Registry, RenewalEvent};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;

const VERSION: u8 = 1;
/// For each peer. A renewal that finds no room is tried again.
const MAX_WAITING_MESSAGES: usize = 1_024;

/// On the wire, a version byte and JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type", content = "record", rename_all = "lowercase")]
enum Message {
    /// A version of a session.
    Version(SessionRecord),
    /// The receiver is to renew this session.
    Renew(SessionRecord),
    /// The latest version after that. It is the same one if the provider has failed.
    Result(SessionRecord),
    /// The sender does not have the session's login.
    Declined(SessionRecord),
}

struct Coordinator {
    registry: Arc<Registry>,
    own: PeerId,
    peers: Mutex<BTreeMap<PeerId, mpsc::Sender<Message>>>,
}

/// Subscribes at once, and returns the work, which lasts until it is dropped.
pub fn run(registry: Arc<Registry>, channel: &PeerChannel) -> impl Future<Output = ()> + use<> {
    let mut streams = channel.subscribe(Topic::Logins);
    let coordinator =
        Arc::new(Coordinator { registry, own: channel.own().id, peers: Mutex::default() });

    async move {
        let Some(mut events) = coordinator.registry.renewals().take_events() else { return };
        loop {
            tokio::select! {
                Some(stream) = streams.recv() => drop(spawn(Arc::clone(&coordinator).exchange(stream))),
                Some(event) = events.recv() => coordinator.handle_event(event),
                else => return,
            }
        }
    }
}

impl Coordinator {
    fn handle_event(self: &Arc<Self>, event: RenewalEvent) {
        let peers = self.peers.lock();
        match event {
            RenewalEvent::Changed(record) => {
                for peer in peers.values() {
                    // A node that misses it learns of it when it asks for the next renewal.
                    let _ = peer.try_send(Message::Version(record.clone()));
                }
            }
            RenewalEvent::Due(record) => {
                let id = record.id().to_owned();
                let nodes = peers.keys().copied().chain([self.own]);
                let chosen = nodes.max_by_key(|node| rank(*node, &id));

                match chosen.and_then(|node| peers.get(&node)) {
                    None => drop(spawn(Arc::clone(self).renew_here(record))),
                    Some(peer) if peer.try_send(Message::Renew(record)).is_ok() => {}
                    Some(_) => self.registry.renewals().postpone(&id),
                }
            }
        }
    }

    async fn renew_here(self: Arc<Self>, record: SessionRecord) {
        let renewals = self.registry.renewals();
        let id = record.id().to_owned();
        let holder = self.registry.snapshot().secret.fingerprint();

        // A peer may have sent a later version meanwhile.
        let is_current = renewals.get(&id).is_some_and(|latest| latest == record);
        if is_current
            && renewals.may_spend(&id, holder)
            && let Some(login) = self.login_of(&record)
            && let Some(result) = login.renew(record).await
        {
            renewals.publish(result);
        } else {
            renewals.postpone(&id);
        }
    }

    /// Treats the session as if a request had brought it. A node passes it on only to one with a higher
    /// rank, so there is no loop.
    async fn renew_for(self: Arc<Self>, record: SessionRecord, peer: mpsc::Sender<Message>) {
        let renewals = self.registry.renewals();
        let reply = if self.login_of(&record).is_some() {
            renewals.handle_request(record.clone());
            let _ = timeout(RENEWAL_TIMEOUT, renewals.settled(record.id())).await;
            Message::Result(renewals.get(record.id()).unwrap_or(record))
        } else {
            Message::Declined(record)
        };
        let _ = peer.try_send(reply);
    }

    fn login_of(&self, record: &SessionRecord) -> Option<Arc<LoginState>> {
        let snapshot = self.registry.snapshot();
        snapshot.logins.iter().find(|login| login.config.name.as_str() == record.login).cloned()
    }

    async fn exchange(self: Arc<Self>, PeerStream { peer, sender, receiver }: PeerStream) {
        let (outbox, waiting) = mpsc::channel(MAX_WAITING_MESSAGES);
        self.peers.lock().insert(peer.id, outbox.clone());

        tokio::select! {
            _ = self.send(&sender, waiting) => {}
            () = self.receive(receiver, outbox) => {}
        }
        // Not by its ID, under which a newer connection may be registered.
        self.peers.lock().retain(|_, outbox| !outbox.is_closed());
    }

    /// A new peer gets all known sessions, whenever no other message waits.
    async fn send(
        &self,
        sender: &mpsc::Sender<Vec<u8>>,
        mut waiting: mpsc::Receiver<Message>,
    ) -> Option<()> {
        let renewals = self.registry.renewals();
        let mut known = renewals.ids().into_iter().filter_map(|id| renewals.get(&id));
        loop {
            let ready = waiting.try_recv().ok().or_else(|| known.next().map(Message::Version));
            let message = match ready {
                Some(message) => message,
                None => waiting.recv().await?,
            };
            sender.send(message.encode()).await.ok()?;
        }
    }

    async fn receive(
        self: &Arc<Self>,
        mut receiver: mpsc::Receiver<Vec<u8>>,
        outbox: mpsc::Sender<Message>,
    ) {
        let renewals = self.registry.renewals();
        while let Some(bytes) = receiver.recv().await {
            match Message::decode(&bytes) {
                Some(Message::Version(record)) => renewals.merge(record),
                Some(Message::Renew(record)) => {
                    spawn(Arc::clone(self).renew_for(record, outbox.clone()));
                }
                Some(Message::Result(record)) => {
                    let id = record.id().to_owned();
                    renewals.merge(record);
                    renewals.postpone(&id);
                }
                Some(Message::Declined(record)) => drop(spawn(Arc::clone(self).renew_here(record))),
                None => {}
            }
        }
    }
}

impl Message {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        // Writing numbers and strings to memory does not fail.
        let _ = serde_json::to_writer(&mut bytes, self);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes.strip_prefix(&[VERSION])?).ok()
    }
}

/// Rendezvous hashing. The function is part of the protocol.
fn rank(node: PeerId, session: &str) -> Vec<u8> {
    digest(&SHA256, &[&node.to_be_bytes(), session.as_bytes()].concat()).as_ref().to_vec()
}
