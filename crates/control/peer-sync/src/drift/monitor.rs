//! Keeps this node's summary current while it has peers, and records since when each one differs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, TlsFiles};
use evenkeel_net::task::{spawn_blocking, spawn_in};
use evenkeel_peer_channel::PeerStream;
use evenkeel_state::{Registry, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinSet};
use tokio::time::{Instant, sleep};
use tracing::error;

use crate::drift::digest::Digest;
use crate::drift::exchange::{self, Comparison};
use crate::drift::object::Object;
use crate::drift::pools;
use crate::drift::summary::Summary;

/// How long a difference is tolerated, so that nodes can be reloaded one after the other.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// Keys are renewed without a new snapshot, so changes are polled. That also combines rapid edits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Compares the routes and guards of this node with those of its peers.
#[derive(Debug, Default)]
pub struct DriftMonitor {
    /// By the task of the stream, since names need not be unique.
    peers: Mutex<HashMap<task::Id, PeerDrift>>,
}

#[derive(Debug)]
struct PeerDrift {
    name: String,
    /// Each with the time when it was first seen.
    differences: BTreeMap<String, Instant>,
    servers: Vec<Digest>,
}

/// What a summary was made from. Most snapshots change none of it.
struct Inputs {
    config: Arc<Config>,
    tls_files: Vec<Arc<TlsFiles>>,
    key_versions: Vec<Option<u64>>,
    generation: u64,
    pools: Arc<[Object]>,
}

impl DriftMonitor {
    /// The lasting differences of each peer that can be compared, by its name. They name listeners,
    /// routes and keys, and contain neither the values of those keys nor digests.
    pub fn differences(&self) -> BTreeMap<String, Vec<String>> {
        let mut nodes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for peer in self.peers().values() {
            let lasting = peer.differences.iter().filter(|(_, at)| at.elapsed() >= GRACE_PERIOD);

            let all = nodes.entry(peer.name.clone()).or_default();
            all.extend(lasting.map(|(what, _)| what.clone()));
            all.sort();
            all.dedup();
        }
        nodes
    }

    /// For each peer that can be compared, its name, and which of these addresses it lists as targets.
    pub fn users_of(&self, addresses: &[String]) -> Vec<(String, Vec<String>)> {
        let used_by = |peer: &PeerDrift| {
            let is_used = |address: &&String| peer.servers.contains(&pools::server(address));
            (peer.name.clone(), addresses.iter().filter(is_used).cloned().collect())
        };

        let mut users: Vec<_> = self.peers().values().map(used_by).collect();
        users.sort();
        users
    }

    /// Serves the streams of the peer channel for the node with this name, until `is_stopping`: after
    /// an upgrade, the old process must not speak for the node.
    pub async fn run(
        self: Arc<Self>,
        registry: Arc<Registry>,
        node: String,
        mut streams: mpsc::Receiver<PeerStream>,
        is_stopping: impl Fn() -> bool,
    ) {
        let mut tasks = JoinSet::new();
        let mut known: Option<Inputs> = None;
        let mut ours: Option<watch::Sender<Arc<Summary>>> = None;
        loop {
            // Without peers, nothing is computed and no timer runs.
            let stream = tokio::select! {
                Some(stream) = streams.recv() => Some(stream),
                () = sleep(POLL_INTERVAL), if !tasks.is_empty() => None,
                Some(ended) = tasks.join_next_with_id() => {
                    self.peers().remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                    continue;
                }
                else => break,
            };
            if is_stopping() {
                break;
            }

            let snapshot = registry.snapshot();
            let inputs = Inputs::of(&snapshot, known.as_ref());
            let is_known = known.as_ref().is_some_and(|known| known.is_same(&inputs));
            known = Some(inputs);
            if !is_known {
                let Some(summary) = summarize(snapshot, node.clone()).await else {
                    error!("the routes of this node cannot be compared with those of others");
                    break;
                };

                let ours = ours.get_or_insert_with(|| watch::Sender::new(Arc::clone(&summary)));
                if ours.borrow().digest != summary.digest {
                    ours.send_replace(summary);
                }
            }

            if let (Some(stream), Some(ours)) = (stream, &ours) {
                let monitor = Arc::clone(&self);
                let name = stream.peer.name.clone();
                let report = move |found| monitor.record(task::id(), &name, found);
                spawn_in(&mut tasks, exchange::run(stream, ours.subscribe(), report));
            }
        }

        self.peers().clear();
    }

    /// Each difference has its own time, so that successive rolling changes do not add up.
    fn record(&self, id: task::Id, name: &str, found: Comparison) {
        let mut peers = self.peers();
        let before = peers.remove(&id).map(|peer| peer.differences).unwrap_or_default();

        let mut differences = BTreeMap::new();
        for what in found.differences {
            let since = before.get(&what).copied().unwrap_or_else(Instant::now);
            differences.insert(what, since);
        }
        peers.insert(id, PeerDrift { name: name.to_owned(), differences, servers: found.servers });
    }

    fn peers(&self) -> MutexGuard<'_, HashMap<task::Id, PeerDrift>> {
        self.peers.lock()
    }
}

/// Runs on another thread, since thousands of routes would delay probes and heartbeats.
async fn summarize(snapshot: Arc<Snapshot>, node: String) -> Option<Arc<Summary>> {
    spawn_blocking(move || Summary::new(&snapshot, &node)).await.ok()?.map(Arc::new)
}

impl Inputs {
    fn of(snapshot: &Snapshot, known: Option<&Self>) -> Self {
        let pools = match known {
            Some(known) if known.generation == snapshot.generation => Arc::clone(&known.pools),
            _ => pools::objects(snapshot).into(),
        };

        Self {
            generation: snapshot.generation,
            pools,
            config: Arc::clone(&snapshot.base),
            tls_files: snapshot.certificates.files(),
            key_versions: snapshot.key_sets.iter().map(|set| set.version()).collect(),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
            && self.tls_files.iter().map(Arc::as_ptr).eq(other.tls_files.iter().map(Arc::as_ptr))
            && self.key_versions == other.key_versions
            && self.pools == other.pools
    }
}
