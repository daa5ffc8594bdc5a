//! The bans of this process. Workers read an immutable copy, and report offenders on a bounded queue.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use evenkeel_bans::{BanSet, BanTable};
use evenkeel_config::{BanRule, Listener};
use evenkeel_types::{ListenerName, Reason};
use tokio::sync::{mpsc, watch};

use crate::clock::{unix_time, uptime};
use crate::counters::Counter;

/// If the queue is full, the client's next offence reports it again.
const MAX_PENDING_REQUESTS: usize = 4096;

/// A client that has reached a listener's `ban.after`.
#[derive(Debug)]
pub struct BanRequest {
    /// The listener.
    pub listener: ListenerName,
    /// Its rule.
    pub rule: Arc<BanRule>,
    /// The client.
    pub client: IpAddr,
    /// The last offence.
    pub reason: Reason,
}

/// All bans.
#[derive(Debug)]
pub struct Bans {
    table: Mutex<BanTable>,
    /// Spares workers the lookup.
    has_any: AtomicBool,
    published: ArcSwap<BanSet>,
    changed: watch::Sender<()>,
    requests: mpsc::Sender<BanRequest>,
    received: Mutex<Option<mpsc::Receiver<BanRequest>>>,
    /// The automatic bans that began at this node.
    pub automatic: Counter,
}

impl Default for Bans {
    fn default() -> Self {
        let (requests, received) = mpsc::channel(MAX_PENDING_REQUESTS);
        let node = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
        let (has_any, published, changed, automatic) = Default::default();
        Self {
            table: Mutex::new(BanTable::new(node)),
            has_any,
            published,
            changed,
            requests,
            received: Mutex::new(Some(received)),
            automatic,
        }
    }
}

impl Bans {
    /// Whether a client is banned on a listener.
    #[inline]
    pub fn contains(&self, listener: &Listener, client: Option<IpAddr>) -> bool {
        self.has_any.load(Relaxed) && self.look_up(listener, client)
    }

    #[inline(never)]
    fn look_up(&self, listener: &Listener, client: Option<IpAddr>) -> bool {
        client.is_some_and(|ip| {
            self.published
                .load()
                .contains(listener.name.as_str(), ip, uptime, || listener.is_exempt_from_bans(ip))
        })
    }

    /// For the control plane. Changes take effect with [`publish`](Self::publish).
    pub fn table(&self) -> MutexGuard<'_, BanTable> {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        table.advance(unix_time().cast_unsigned().saturating_mul(1_000));
        table
    }

    /// Passes the table to workers and subscribers.
    pub fn publish(&self) {
        // The lock keeps an older set from replacing a newer one.
        let table = self.table();
        let set = self.published.load().updated(&table, uptime());
        self.has_any.store(!set.is_empty(), Relaxed);
        self.published.store(Arc::new(set));
        self.changed.send_replace(());
    }

    /// Notified by each [`publish`](Self::publish).
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn request(&self, request: BanRequest) {
        let _ = self.requests.try_send(request);
    }

    /// The offenders that workers report; `Some` only once.
    pub fn take_requests(&self) -> Option<mpsc::Receiver<BanRequest>> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
