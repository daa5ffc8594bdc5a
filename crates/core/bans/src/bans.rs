//! The bans of this process.
//!
//! ```text
//! workers ─ offenders ─▶ queue ─▶ table ─ publish ─▶ set ─▶ workers
//!                                  ▲ ▼
//!                      operators, other processes
//! ```
//!
//! Only the control plane locks the table. Workers read an immutable set and write to a bounded
//! queue, so they never wait. Publishing is a step of its own, so that many changes share one set.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use arc_swap::ArcSwap;
use evenkeel_config::{BanRule, Listener};
use evenkeel_types::{ListenerName, Reason};
use ipnet::IpNet;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};

use crate::ban::{Ban, BanKey, Cause};
use crate::network::{address_bits, client_network};
use crate::record::BanRecord;
use crate::set::BanSet;
use crate::table::{BanTable, MAX_BANS};

/// If the queue is full, the client's next offence reports it again.
const MAX_QUEUED_OFFENDERS: usize = 4096;

/// All bans. Changes take effect with [`publish`](Self::publish).
#[derive(Debug)]
pub struct Bans {
    clock: Clock,
    table: Mutex<BanTable>,
    /// Spares workers the lookup.
    has_any: AtomicBool,
    published: ArcSwap<BanSet>,
    changed: watch::Sender<()>,
    reports: mpsc::Sender<Offender>,
    offenders: Mutex<Option<mpsc::Receiver<Offender>>>,
    automatic_total: AtomicU64,
}

/// The sources of time. They are functions because most lookups need no time.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// Monotonic, since an arbitrary start.
    pub uptime: fn() -> Duration,
    /// Seconds since 1970.
    pub unix_time: fn() -> i64,
}

/// A client that has reached a listener's `ban.after`.
#[derive(Debug)]
pub struct Offender {
    /// The listener.
    pub listener: ListenerName,
    /// Its rule.
    pub rule: Arc<BanRule>,
    /// The client.
    pub client: IpAddr,
    /// The last offence.
    pub reason: Reason,
}

/// How far a reader has followed the changes. The default is before the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeCursor(u64);

/// There is no room for another ban.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("there are {MAX_BANS} bans already")]
pub struct TableFull;

impl Bans {
    /// `node` must differ between processes.
    pub fn new(node: u64, clock: Clock) -> Self {
        let (reports, offenders) = mpsc::channel(MAX_QUEUED_OFFENDERS);
        Self {
            clock,
            table: Mutex::new(BanTable::new(node)),
            has_any: AtomicBool::new(false),
            published: ArcSwap::default(),
            changed: watch::Sender::default(),
            reports,
            offenders: Mutex::new(Some(offenders)),
            automatic_total: AtomicU64::new(0),
        }
    }

    /// Whether a client is banned on a listener. For workers.
    #[inline]
    pub fn contains(&self, listener: &Listener, client: Option<IpAddr>) -> bool {
        self.has_any.load(Relaxed) && self.look_up(listener, client)
    }

    /// Queues an offender. For workers.
    pub fn report(&self, offender: Offender) {
        let _ = self.reports.try_send(offender);
    }

    /// The offenders that workers report; `Some` only once.
    pub fn take_offenders(&self) -> Option<mpsc::Receiver<Offender>> {
        self.offenders.lock().take()
    }

    /// Bans an offender, and returns its network; `None` if it is banned already.
    ///
    /// # Errors
    /// If only the room for operators' bans is left.
    pub fn ban_offender(&self, offender: &Offender) -> Result<Option<IpNet>, TableFull> {
        let Offender { listener, rule, client, reason } = offender;
        let network = client_network(*client);
        let key = BanKey { network, listener: Some(listener.clone()), is_shared: rule.shared };

        let now = self.now();
        let mut table = self.table();
        if table.is_active(&key, now) {
            return Ok(None);
        }
        if !table.set(key, now + rule.duration, Some(Cause::Known(*reason))) {
            return Err(TableFull);
        }

        self.automatic_total.fetch_add(1, Relaxed);
        Ok(Some(network))
    }

    /// Adds an operator's ban, or changes its duration.
    ///
    /// # Errors
    /// If it is new, and there is no room.
    pub fn add(&self, key: BanKey, duration: Duration) -> Result<(), TableFull> {
        let until = self.now().saturating_add(duration);
        if self.table().set(key, until, None) { Ok(()) } else { Err(TableFull) }
    }

    /// Lifts the selected bans of exactly this network, and returns them.
    pub fn lift(&self, network: IpNet, is_selected: impl Fn(&BanKey) -> bool) -> Vec<Ban> {
        let now = self.now();
        let mut table = self.table();
        let selected = table.active_of(network, now).filter(|(key, _)| is_selected(key));
        let lifted: Vec<Ban> = selected.map(|(key, entry)| entry.to_ban(key, now)).collect();

        for ban in &lifted {
            table.set(ban.key.clone(), Duration::ZERO, None);
        }
        lifted
    }

    /// Takes the records of another process. Returns whether any was new.
    pub fn merge(&self, records: impl IntoIterator<Item = BanRecord>) -> bool {
        let now = self.now();
        let mut table = self.table();
        let mut has_changed = false;
        for record in records {
            has_changed |= table.merge(record, now);
        }
        has_changed
    }

    /// Forgets what no node can have any more. This visits the whole table.
    pub fn expire(&self) {
        self.table().expire(self.now());
    }

    /// Passes the table to workers and subscribers.
    pub fn publish(&self) {
        // The lock keeps an older set from replacing a newer one.
        let table = self.table();
        let set = self.published.load().updated(&table, self.now());

        self.has_any.store(!set.is_empty(), Relaxed);
        self.published.store(Arc::new(set));
        self.changed.send_replace(());
    }

    /// Notified by each [`publish`](Self::publish).
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// The selected bans that are in force, by address.
    pub fn active(&self, is_selected: impl Fn(&BanKey) -> bool) -> Vec<Ban> {
        let now = self.now();
        let table = self.table();
        let selected = table.active(now).filter(|(key, _)| is_selected(key));

        let mut bans: Vec<Ban> = selected.map(|(key, entry)| entry.to_ban(key, now)).collect();
        bans.sort_by_key(|ban| address_bits(ban.key.network));
        bans
    }

    /// The newest `limit` of the operators' bans that are in force, and how many there are in all.
    pub fn of_operators(&self, limit: usize) -> (Vec<Ban>, usize) {
        let now = self.now();
        let table = self.table();
        let mut all: Vec<_> = table.active(now).filter(|(_, one)| one.cause.is_none()).collect();
        all.sort_unstable_by_key(|(_, entry)| Reverse(entry.version()));

        let newest = all.iter().take(limit).map(|(key, entry)| entry.to_ban(key, now));
        (newest.collect(), all.len())
    }

    /// How many bans are in force.
    pub fn active_count(&self) -> usize {
        self.table().active(self.now()).count()
    }

    /// How many bans, also those of other nodes, were not entered because the table was full.
    pub fn rejected_total(&self) -> u64 {
        self.table().rejected
    }

    /// How many automatic bans have begun at this node.
    pub fn automatic_total(&self) -> u64 {
        self.automatic_total.load(Relaxed)
    }

    /// Whether there is nothing to [expire](Self::expire).
    pub fn is_empty(&self) -> bool {
        self.table().is_empty()
    }

    /// The keys that have changed since `cursor`, which is advanced.
    pub fn changed_keys(&self, cursor: &mut ChangeCursor) -> Vec<BanKey> {
        let table = self.table();
        table.changed(cursor.advance(&table)).cloned().collect()
    }

    /// The changes since `cursor`, which is advanced, for another process of this node.
    pub fn records(&self, cursor: &mut ChangeCursor) -> Vec<BanRecord> {
        let table = self.table();
        table.records(cursor.advance(&table), self.now()).collect()
    }

    /// The same for another node, which gets no local bans.
    pub fn shared_records(&self, cursor: &mut ChangeCursor) -> Vec<BanRecord> {
        let table = self.table();
        table.shared_records(cursor.advance(&table), self.now())
    }

    #[inline(never)]
    fn look_up(&self, listener: &Listener, client: Option<IpAddr>) -> bool {
        let Some(ip) = client else { return false };
        let is_exempt = || listener.is_exempt_from_bans(ip);
        self.published.load().contains(listener.name.as_str(), ip, self.clock.uptime, is_exempt)
    }

    fn now(&self) -> Duration {
        (self.clock.uptime)()
    }

    fn table(&self) -> MutexGuard<'_, BanTable> {
        let mut table = self.table.lock();
        table.advance((self.clock.unix_time)().cast_unsigned().saturating_mul(1_000));
        table
    }
}

impl ChangeCursor {
    /// Moves to the end, and returns the position before.
    fn advance(&mut self, table: &BanTable) -> u64 {
        std::mem::replace(&mut self.0, table.changes())
    }
}
