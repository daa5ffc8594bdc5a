//! The subscribers, and the connection that is in use for each peer.
//!
//! Both nodes dial, since a firewall may allow only one direction. If both succeed, each keeps the
//! connection that the lower ID has dialed, so they agree without a message. A newer connection of
//! the same dialer replaces the older one, which that side has given up.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::ChannelError;

/// How many messages may wait in each direction of a stream.
const QUEUE_CAPACITY: usize = 16;
/// How many new streams may wait for a subscriber. A further connection is closed, and made anew.
pub(crate) const MAX_QUEUED_STREAMS: usize = 1024;

/// Identifies a process.
pub type PeerId = u64;

/// What a stream is about. The numbers are part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Affinity tables.
    Affinity = 0,
    /// Automatic certificates.
    Certificates = 1,
    /// Shared rate limits.
    Limits = 2,
    /// Bans.
    Bans = 3,
    /// Digests of routes and guards.
    Drift = 4,
    /// Purges of the cache.
    Purges = 5,
    /// Which notifications have been sent.
    Notifications = 6,
    /// The primaries in use, the generated secret, a node's virtual addresses, and the applications that it keeps awake.
    Choices = 7,
    /// The renewals of the sessions of logins.
    Logins = 8,
}

/// How two nodes have found each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// By gossip. It carries all topics but affinity.
    Cluster,
    /// By `[sync]`. In a cluster it carries only affinity, and otherwise all topics.
    Sync,
}

/// Another process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its ID, which changes with each start.
    pub id: PeerId,
    /// The name of its node.
    pub name: String,
}

/// One topic of one connection. Once either side has dropped its sender, the other's receiver ends.
#[derive(Debug)]
pub struct PeerStream {
    /// The other side.
    pub peer: Peer,
    /// For messages of one byte up to [`MAX_MESSAGE_BYTES`](crate::MAX_MESSAGE_BYTES).
    pub sender: mpsc::Sender<Vec<u8>>,
    /// All topics wait while it is full, so reading must never wait for sending.
    pub receiver: mpsc::Receiver<Vec<u8>>,
}

/// This process's end of all connections.
#[derive(Debug)]
pub struct PeerChannel {
    own: Peer,
    is_in_cluster: bool,
    subscribers: Mutex<BTreeMap<Topic, mpsc::Sender<PeerStream>>>,
    links: watch::Sender<BTreeMap<(Route, PeerId), Link>>,
    /// The nodes that should be connected; `None` until a first attempt has been made for each.
    expected: watch::Sender<BTreeMap<Route, Option<usize>>>,
    cluster_activity: Activity,
}

/// Whether connections are in use, and whether they may leave out heartbeats.
#[derive(Debug, Default)]
pub struct Activity {
    is_quiet: AtomicBool,
    has_sent: AtomicBool,
}

impl Activity {
    /// Makes heartbeats rare, and expects the same of peers. All peers must follow a change within
    /// a few seconds.
    pub fn set_quiet(&self, is_quiet: bool) {
        self.is_quiet.store(is_quiet, Relaxed);
    }

    /// See [`Activity::set_quiet`].
    pub fn is_quiet(&self) -> bool {
        self.is_quiet.load(Relaxed)
    }

    /// Whether a message has been sent since the last call.
    pub fn take_sent(&self) -> bool {
        self.has_sent.swap(false, Relaxed)
    }

    pub(crate) fn mark_sent(&self) {
        self.has_sent.store(true, Relaxed);
    }
}

/// A connection in use, which closes when this is dropped.
#[derive(Debug)]
struct Link {
    dialer: PeerId,
    guard: oneshot::Sender<()>,
}

/// The connection's ends of its streams, by the numbers of their topics.
#[derive(Default)]
pub(crate) struct StreamEnds {
    pub(crate) incoming: Incoming,
    pub(crate) outgoing: Outgoing,
}

pub(crate) type Incoming = HashMap<u8, mpsc::Sender<Vec<u8>>>;
/// In the order of their turns.
pub(crate) type Outgoing = Vec<(u8, mpsc::Receiver<Vec<u8>>)>;

/// Removes a link when its connection ends.
pub(crate) struct Registration<'c> {
    channel: &'c PeerChannel,
    /// Ready if the connection is to be closed.
    pub(crate) closed: oneshot::Receiver<()>,
}

impl Topic {
    fn bit(self) -> u16 {
        1 << self as u8
    }
}

impl PeerChannel {
    /// The channel of the process `own`.
    pub fn new(own: Peer, is_in_cluster: bool) -> Arc<Self> {
        Arc::new(Self {
            own,
            is_in_cluster,
            subscribers: Mutex::default(),
            links: watch::Sender::default(),
            expected: watch::Sender::default(),
            cluster_activity: Activity::default(),
        })
    }

    /// The activity of the connections of [`Route::Cluster`].
    pub fn cluster_activity(&self) -> &Activity {
        &self.cluster_activity
    }

    /// This process.
    pub fn own(&self) -> &Peer {
        &self.own
    }

    /// Replaces the subscriber of a topic. Connections that lack the topic are made anew.
    pub fn subscribe(&self, topic: Topic) -> mpsc::Receiver<PeerStream> {
        let (sender, streams) = mpsc::channel(MAX_QUEUED_STREAMS);
        self.subscribers().insert(topic, sender);

        // Topics are agreed only in the hellos.
        self.links.send_modify(|links| links.retain(|(route, _), _| !self.carries(*route, topic)));
        streams
    }

    /// Sets how many other nodes there are on a route; `None` while some have not been tried.
    pub fn set_expected(&self, route: Route, count: Option<usize>) {
        self.expected.send_if_modified(|all| all.insert(route, count) != Some(count));
    }

    /// Waits until each known node has been tried. Returns whether any is configured.
    pub async fn first_attempts(&self) -> bool {
        let route = self.main_route();
        let mut expected = self.expected.subscribe();
        let _ = expected.wait_for(|all| all.get(&route) != Some(&None)).await;
        self.is_in_cluster || self.counts() != (0, 0)
    }

    /// Whether each known node has been tried.
    pub fn has_tried_all(&self) -> bool {
        self.expected.borrow().get(&self.main_route()) != Some(&None)
    }

    /// How many other nodes are connected, and how many should be.
    pub fn counts(&self) -> (usize, usize) {
        let route = self.main_route();
        let connected = self.links.borrow().keys().filter(|key| key.0 == route).count();
        (connected, self.expected.borrow().get(&route).copied().flatten().unwrap_or(0))
    }

    /// Whether this process has a connection to that one.
    pub fn is_connected(&self, route: Route, peer: PeerId) -> bool {
        self.links.borrow().contains_key(&(route, peer))
    }

    /// Waits until it has none.
    pub async fn disconnected(&self, route: Route, peer: PeerId) {
        let _ = self.links.subscribe().wait_for(|links| !links.contains_key(&(route, peer))).await;
    }

    fn main_route(&self) -> Route {
        if self.is_in_cluster { Route::Cluster } else { Route::Sync }
    }

    fn carries(&self, route: Route, topic: Topic) -> bool {
        match topic {
            Topic::Affinity => route == Route::Sync,
            _ => route == self.main_route(),
        }
    }

    /// The topics to offer, as bits.
    pub(crate) fn topics(&self, route: Route) -> u16 {
        let subscribers = self.subscribers();
        let offered = subscribers
            .iter()
            .filter(|(topic, to)| self.carries(route, **topic) && !to.is_closed());
        offered.map(|(topic, _)| topic.bit()).sum()
    }

    /// Takes a connection into use; `None` if it is not needed.
    pub(crate) fn register(
        &self,
        route: Route,
        peer: PeerId,
        dialer: PeerId,
    ) -> Option<Registration<'_>> {
        // A list of peers may include this node.
        if peer == self.own.id {
            return None;
        }

        let key = (route, peer);
        let has_preferred = self.links.borrow().get(&key).is_some_and(|link| link.dialer < dialer);
        if has_preferred {
            return None;
        }

        let (guard, closed) = oneshot::channel();
        self.links.send_modify(|links| drop(links.insert(key, Link { dialer, guard })));
        Some(Registration { channel: self, closed })
    }

    /// Gives the subscriber of each of these topics a stream to the peer.
    pub(crate) fn open_streams(
        &self,
        peer: &Peer,
        topics: u16,
    ) -> Result<StreamEnds, ChannelError> {
        let mut ends = StreamEnds::default();
        for (&topic, subscriber) in self.subscribers().iter() {
            if topics & topic.bit() == 0 {
                continue;
            }

            let (sender, outgoing) = mpsc::channel(QUEUE_CAPACITY);
            let (incoming, receiver) = mpsc::channel(QUEUE_CAPACITY);
            ends.incoming.insert(topic as u8, incoming);
            ends.outgoing.push((topic as u8, outgoing));

            // If the subscriber has left, dropping the stream ends the topic.
            let stream = PeerStream { peer: peer.clone(), sender, receiver };
            if let Err(TrySendError::Full(_)) = subscriber.try_send(stream) {
                return Err(ChannelError::SubscriberBusy);
            }
        }
        Ok(ends)
    }

    fn subscribers(&self) -> MutexGuard<'_, BTreeMap<Topic, mpsc::Sender<PeerStream>>> {
        self.subscribers.lock()
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        // Not by its key, under which a newer connection may be registered.
        self.closed.close();
        self.channel.links.send_modify(|links| links.retain(|_, link| !link.guard.is_closed()));
    }
}
