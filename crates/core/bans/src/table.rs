//! Bans, and how those of several nodes merge.
//!
//! Each change has a version from a hybrid logical clock, and the higher one wins. A ban that was
//! lifted or shortened stays until it would have expired, so that a node that has missed the change
//! cannot bring it back.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;

use crate::ban::{Ban, BanKey, Cause};
use crate::record::{BanRecord, Version};

/// The most entries, including lifted ones.
pub(crate) const MAX_BANS: usize = 100_000;
/// Of these, automatic bans leave some for operators.
const MAX_AUTOMATIC_BANS: usize = MAX_BANS - 10_000;

/// A ban, which may have ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// When it ends.
    pub(crate) until: Duration,
    /// The reason of the last offence; `None` for an operator's ban.
    pub(crate) cause: Option<Cause>,
    version: Version,
    kept_until: Duration,
    /// The value of [`BanTable::changes`] after it was entered.
    change: u64,
}

/// The bans that one node knows.
#[derive(Debug, Default)]
pub(crate) struct BanTable {
    /// Breaks ties between versions.
    node: u64,
    entries: BTreeMap<BanKey, Entry>,
    /// The key of each entry by its [`Entry::change`], to find recent changes without a scan.
    by_change: BTreeMap<u64, BanKey>,
    counter: u64,
    changes: u64,
    /// How many entries have expired so far.
    pub(crate) expired: u64,
    /// How many bans were not entered, because the table was full.
    pub(crate) rejected: u64,
}

impl BanTable {
    /// `node` must be unique.
    pub(crate) fn new(node: u64) -> Self {
        Self { node, ..Self::default() }
    }

    /// Makes later versions exceed the time of day, so that a change on a restarted node is not taken
    /// for an old one.
    pub(crate) fn advance(&mut self, unix_millis: u64) {
        self.counter = self.counter.max(unix_millis);
    }

    /// The keys that have changed since that value of [`changes`](Self::changes).
    pub(crate) fn changed(&self, since: u64) -> impl Iterator<Item = &BanKey> {
        self.by_change.range(since + 1..).map(|(_, key)| key)
    }

    /// Grows with each change.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// The bans in force.
    pub(crate) fn active(&self, now: Duration) -> impl Iterator<Item = (&BanKey, &Entry)> {
        self.entries.iter().filter(move |(_, entry)| now < entry.until)
    }

    /// The bans of exactly this network that are in force.
    pub(crate) fn active_of(
        &self,
        network: IpNet,
        now: Duration,
    ) -> impl Iterator<Item = (&BanKey, &Entry)> {
        let first = BanKey { network, listener: None, is_shared: false };
        let own = self.entries.range(first..).take_while(move |(key, _)| key.network == network);
        own.filter(move |(_, entry)| now < entry.until)
    }

    /// Whether exactly this ban is in force.
    pub(crate) fn is_active(&self, key: &BanKey, now: Duration) -> bool {
        self.entries.get(key).is_some_and(|entry| now < entry.until)
    }

    /// Bans, or with an `until` that has passed, lifts a ban. Returns `false` if the table is full.
    pub(crate) fn set(&mut self, key: BanKey, until: Duration, cause: Option<Cause>) -> bool {
        let version = Version { counter: self.counter.saturating_add(1), node: self.node };
        self.enter(key, Entry { until, cause, version, kept_until: until, change: 0 })
    }

    fn enter(&mut self, key: BanKey, mut entry: Entry) -> bool {
        self.counter = self.counter.max(entry.version.counter);

        let limit = if entry.cause.is_some() { MAX_AUTOMATIC_BANS } else { MAX_BANS };
        match self.entries.get(&key) {
            Some(old) if old.version >= entry.version => return false,
            Some(old) => entry.kept_until = entry.kept_until.max(old.kept_until),
            None if self.entries.len() >= limit => {
                self.rejected += 1;
                return false;
            }
            None => {}
        }

        self.changes += 1;
        self.by_change.insert(self.changes, key.clone());
        if let Some(old) = self.entries.insert(key, Entry { change: self.changes, ..entry }) {
            self.by_change.remove(&old.change);
        }
        true
    }

    /// Forgets what no node can have any more. Returns whether there was any.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        let before = self.expired;
        for (_, entry) in self.entries.extract_if(.., |_, entry| entry.kept_until <= now) {
            self.by_change.remove(&entry.change);
            self.expired += 1;
        }
        self.expired > before
    }

    /// Whether there is nothing to [expire](Self::expire).
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries that have changed since that value of [`changes`](Self::changes).
    pub(crate) fn records(&self, since: u64, now: Duration) -> impl Iterator<Item = BanRecord> {
        let changed = self.changed(since).filter_map(|key| self.entries.get_key_value(key));
        let kept = changed.filter(move |(_, entry)| now < entry.kept_until);

        kept.map(move |(key, entry)| BanRecord {
            ban: entry.to_ban(key, now),
            version: entry.version,
            kept_for: entry.kept_until.saturating_sub(now),
        })
    }

    /// Those of the [`records`](Self::records) that other nodes get.
    pub(crate) fn shared_records(&self, since: u64, now: Duration) -> Vec<BanRecord> {
        self.records(since, now).filter(|record| record.ban.key.is_shared).collect()
    }

    /// Takes an entry of another process, unless a newer one is known.
    pub(crate) fn merge(&mut self, record: BanRecord, now: Duration) -> bool {
        let BanRecord { ban, version, kept_for } = record;
        let until = now.saturating_add(ban.remaining);
        let kept_until = now.saturating_add(kept_for);

        self.enter(ban.key, Entry { until, cause: ban.cause, version, kept_until, change: 0 })
    }
}

impl Entry {
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    pub(crate) fn to_ban(&self, key: &BanKey, now: Duration) -> Ban {
        Ban {
            key: key.clone(),
            remaining: self.until.saturating_sub(now),
            since: self.version.unix_time(),
            cause: self.cause.clone(),
        }
    }
}
