//! What changed, when and why: one stream for the log, the API and the metrics.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use evenkeel_telemetry::humanize::age;
use evenkeel_types::{AgentId, ListenerName, PoolName, Reason, RouterName, TargetAddr, TargetName};
use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::cluster::vrrp::RouterRole;
use crate::status::error_detail::ErrorDetail;

/// Events kept for late readers: about a day's worth in a calm installation, an hour's in a busy
/// one.
const MAX_RECENT_EVENTS: usize = 1024;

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
    /// A target's status changed; the strings are those of [`crate::TargetStatus::as_str`].
    Target {
        /// Its pool.
        pool: PoolName,
        /// Its address.
        target: TargetAddr,
        /// Its name, if it has one.
        name: Option<TargetName>,
        /// Its previous status; `None` for a new target.
        from: Option<&'static str>,
        /// Its new status; `None` for a removed target.
        to: Option<&'static str>,
        /// What exactly is wrong, if more is known than the reason.
        error: Option<Arc<ErrorDetail>>,
    },
    /// A certificate file was renewed, is broken, or has a certificate that expires soon.
    Certificate {
        /// The file's name, as configured.
        file: String,
        /// What is wrong with it, in one sentence that names it.
        error: Option<String>,
    },
    /// A pool's discovery source fails, or works again.
    Discovery {
        /// The pool.
        pool: PoolName,
        /// Why its targets are not up to date.
        error: Option<String>,
    },
    /// A deployment has switched, was rejected, or no longer applies.
    Deployment {
        /// The pool.
        pool: PoolName,
        /// What happened and why, in one sentence.
        what: String,
        /// After a switch, the targets that the pool had before.
        previous: Vec<TargetAddr>,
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
        /// The agent that owns the tunnel.
        agent: AgentId,
        /// The name of that agent, if it has one.
        name: Option<TargetName>,
        /// The destination node.
        node: String,
        /// Why it was to move, and what became of it and its streams.
        what: String,
    },
    /// The keys for tokens were renewed, or cannot be read.
    Keys {
        /// The file or the URL, as configured.
        source: String,
        /// Why they are not up to date.
        error: Option<String>,
    },
    /// The collector of traces or metrics fails, or works again.
    Collector {
        /// Its URL.
        url: String,
        /// Why it does not get them.
        error: Option<String>,
    },
    /// This machine's role in a virtual router has changed.
    Router {
        /// The virtual router.
        name: RouterName,
        /// The previous role.
        from: RouterRole,
        /// The new role.
        to: RouterRole,
        /// What keeps it from taking part.
        error: Option<String>,
    },
    /// An operator has added, changed or lifted a ban, on any node.
    Ban {
        /// The banned address or network.
        network: String,
        /// The only listener that it applies to.
        listener: Option<ListenerName>,
        /// How long it lasts; zero if it was lifted.
        remaining: Duration,
    },
    /// A contributed route, pool or certificate was rejected.
    Contribution {
        /// One line per problem, each naming the object and its source.
        lines: Vec<String>,
    },
    /// A configuration was applied or rejected.
    Config {
        /// One line per change or problem.
        lines: Vec<String>,
        /// Whether it was applied.
        applied: bool,
    },
}

/// The stream: keeps the latest events, and passes each new one to live readers.
#[derive(Debug)]
pub struct Events {
    recent: Mutex<RecentEvents>,
    /// Made for the first reader, because it reserves room for all recent events.
    live: OnceLock<broadcast::Sender<Event>>,
}

/// The sentence for an [`EventKind::Ban`].
pub fn describe_ban(network: &str, listener: Option<&ListenerName>, remaining: Duration) -> String {
    let scope = listener.map_or(String::new(), |name| format!(" on listener {name}"));
    if remaining.is_zero() {
        return format!("{network} is no longer banned{scope}");
    }

    // The event follows the change by some milliseconds, which must not turn 1h into 59m 59s.
    let seconds = remaining.as_secs_f64().ceil() as u64;
    format!("{network} is banned{scope} for {}", age(seconds))
}

#[derive(Debug, Default)]
struct RecentEvents {
    last_sequence: u64,
    events: VecDeque<Event>,
}

impl Events {
    pub(crate) fn new() -> Self {
        Self { recent: Mutex::default(), live: OnceLock::new() }
    }

    /// Records one event and passes it to every live reader. A reader that lags loses the oldest
    /// events and gets a `Lagged` error.
    pub fn emit(&self, kind: EventKind, reason: Reason) {
        let mut recent = self.recent.lock();
        recent.last_sequence += 1;
        let event = Event { sequence: recent.last_sequence, at: SystemTime::now(), kind, reason };
        if recent.events.len() == MAX_RECENT_EVENTS {
            recent.events.pop_front();
        }
        recent.events.push_back(event.clone());
        // Send under the lock, so that readers get events in order. Sending fails if there are no
        // readers, which is fine.
        if let Some(live) = self.live.get() {
            let _ = live.send(event);
        }
    }

    /// The latest events, oldest first.
    pub fn recent(&self) -> Vec<Event> {
        self.recent.lock().events.iter().cloned().collect()
    }

    /// Events from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.live.get_or_init(|| broadcast::Sender::new(MAX_RECENT_EVENTS)).subscribe()
    }

    /// How many there have been in all.
    pub fn count(&self) -> u64 {
        self.recent.lock().last_sequence
    }
}
