//! What changed, when and why: one stream for the log, the API and the metrics.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use evenkeel_base::{AgentId, PoolName, Reason, RouterName, TargetAddr};
use tokio::sync::broadcast;

use crate::routers::RouterRole;
use crate::target::Fault;

/// Events kept for late readers: about a day's worth in a calm installation, an hour's in a busy one.
const KEPT: usize = 1024;

/// One change.
#[derive(Debug, Clone)]
pub struct Event {
    /// Counts from 1, without gaps.
    pub sequence: u64,
    /// Wall-clock time.
    pub at: SystemTime,
    /// What changed.
    pub kind: EventKind,
    /// Why.
    pub reason: Reason,
}

/// What an event is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// A target's standing changed; the words are those of [`crate::Standing::as_str`].
    Target {
        /// Its pool.
        pool: PoolName,
        /// Its address.
        target: TargetAddr,
        /// Its standing before; `None` for a new target.
        from: Option<&'static str>,
        /// Its standing now; `None` for a removed target.
        to: Option<&'static str>,
        /// What exactly is wrong, if more is known than the reason.
        fault: Option<Arc<Fault>>,
    },
    /// A certificate file was renewed, is broken, or has a certificate that expires soon.
    Certificate {
        /// The file's name, as configured.
        file: String,
        /// What is wrong with it, in one sentence that names it.
        fault: Option<String>,
    },
    /// The feed of a pool's targets fails, or works again.
    Discovery {
        /// The pool.
        pool: PoolName,
        /// Why its targets are not up to date.
        fault: Option<String>,
    },
    /// Something has happened to a node of the cluster.
    Node {
        /// Its name or, if that is not known, its address.
        node: String,
        /// What, such as `active → unreachable`.
        what: String,
    },
    /// A tunnel of an agent was moved to another node, or could not be moved.
    Move {
        /// Whose it is.
        agent: AgentId,
        /// The landing node.
        node: String,
        /// Why it was to move, and what became of it and its streams.
        what: String,
    },
    /// The keys for tokens were renewed, or cannot be read.
    Keys {
        /// The file or the URL, as configured.
        source: String,
        /// Why they are not up to date.
        fault: Option<String>,
    },
    /// The collector of traces or metrics fails, or works again.
    Collector {
        /// Its URL.
        url: String,
        /// Why it does not get them.
        fault: Option<String>,
    },
    /// This machine has become something else for a virtual router.
    Router {
        /// The virtual router.
        name: RouterName,
        /// What it was.
        from: RouterRole,
        /// What it is.
        to: RouterRole,
        /// What keeps it from taking part.
        fault: Option<String>,
    },
    /// A configuration was adopted or refused.
    Config {
        /// One line per change or problem.
        lines: Vec<String>,
        /// Whether it was adopted.
        adopted: bool,
    },
}

/// The stream: keeps the latest events, and passes each new one to live readers.
#[derive(Debug)]
pub struct Events {
    recent: Mutex<Recent>,
    live: broadcast::Sender<Event>,
}

#[derive(Debug, Default)]
struct Recent {
    last_sequence: u64,
    kept: VecDeque<Event>,
}

impl Events {
    pub(crate) fn new() -> Self {
        let (live, _) = broadcast::channel(KEPT);
        Self { recent: Mutex::default(), live }
    }

    /// Records one event and passes it to every live reader. A reader that lags loses the oldest events, and
    /// is told so.
    pub fn emit(&self, kind: EventKind, reason: Reason) {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.last_sequence += 1;
        let event = Event { sequence: recent.last_sequence, at: SystemTime::now(), kind, reason };
        if recent.kept.len() == KEPT {
            recent.kept.pop_front();
        }
        recent.kept.push_back(event.clone());
        // Sent under the lock, so that readers get them in order. It fails if nobody reads, which is fine.
        let _ = self.live.send(event);
    }

    /// The latest events, oldest first.
    pub fn recent(&self) -> Vec<Event> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).kept.iter().cloned().collect()
    }

    /// Events from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.live.subscribe()
    }

    /// How many there have been in all.
    pub fn count(&self) -> u64 {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).last_sequence
    }
}
