//! How the process itself is doing. Only the control side writes this.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tokio::sync::watch;

use crate::cells::Counter;

/// What the watchdog and the sharing of client tables report.
#[derive(Debug, Default)]
pub struct Vitals {
    /// How many workers are stalled now.
    pub stalled: watch::Sender<usize>,
    /// How often one has stalled.
    pub stalls: Counter,
    /// The other machines of `[sync]`, and whether each has confirmed that it knows our clients.
    pub peers: watch::Sender<BTreeMap<SocketAddr, bool>>,
    /// Entries of client tables that they have sent,
    pub learned: Counter,
    /// and those whose table or target does not exist here.
    pub unmatched: Counter,
    /// Connections of others that did not know the secret.
    pub strangers: Counter,
}
