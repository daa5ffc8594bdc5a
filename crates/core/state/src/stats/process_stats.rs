//! Stats about the process itself. Only the control plane writes them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::counters::Counter;

/// What the watchdog and affinity table sync report.
#[derive(Debug, Default)]
pub struct ProcessStats {
    /// How many workers are stalled now.
    pub stalled: watch::Sender<usize>,
    /// How often one has stalled.
    pub stalls: Counter,
    /// The longest turn of each worker within the last minute.
    pub longest_turns: watch::Sender<Vec<Duration>>,
    /// The other machines of `[sync]`, and whether each has confirmed that it knows our clients.
    pub peers: watch::Sender<BTreeMap<SocketAddr, bool>>,
    /// Affinity entries received from peers.
    pub learned: Counter,
    /// Received entries whose table or target does not exist here.
    pub unmatched: Counter,
    /// Connections of others that did not know the secret.
    pub unauthenticated_connections: Counter,
    /// How much of each shared counter comes from the old process of an upgrade, by name.
    pub(crate) inherited: Mutex<BTreeMap<String, u64>>,
}
