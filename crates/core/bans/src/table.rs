//! Bans, and how those of several nodes merge.
//!
//! Each change has a version from a hybrid logical clock, and the higher one wins. Times travel as
//! what remains. A ban that was lifted or shortened stays until it would have expired, so that a
//! node that has missed the change cannot bring it back. As text, an entry is:
//!
//! ```text
//! LISTENER|* NETWORK COUNTER NODE REMAINING_MS KEPT_MS shared|local CAUSE
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use crate::network::Network;

/// The most entries, including lifted ones.
pub const MAX_BANS: usize = 100_000;
/// Of these, automatic bans leave some for operators.
const MAX_AUTOMATIC_BANS: usize = MAX_BANS - 10_000;

/// What a ban applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BanKey {
    /// The clients.
    pub network: Network,
    /// `None` for all.
    pub listener: Option<String>,
    /// Whether other nodes get it. They never see the versions of local bans, so these are apart.
    pub is_shared: bool,
}

/// One entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ban {
    /// When it ends.
    pub until: Duration,
    /// The reason of the last offence; `None` for an operator's ban.
    pub cause: Option<String>,
    version: (u64, u64),
    kept_until: Duration,
    /// The value of [`BanTable::changes`] after it was entered.
    change: u64,
}

/// The bans that one node knows.
#[derive(Debug, Default)]
pub struct BanTable {
    /// Breaks ties between versions.
    node: u64,
    entries: BTreeMap<BanKey, Ban>,
    /// The key of each entry by its [`Ban::change`], to find recent changes without a scan.
    by_change: BTreeMap<u64, BanKey>,
    counter: u64,
    changes: u64,
    /// How many entries have expired so far.
    pub(crate) expired: u64,
}

impl BanTable {
    /// `node` must be unique.
    pub fn new(node: u64) -> Self {
        Self { node, ..Self::default() }
    }

    /// Makes later versions exceed the time of day, so that a change on a restarted node is not taken
    /// for an old one.
    pub fn advance(&mut self, unix_millis: u64) {
        self.counter = self.counter.max(unix_millis);
    }

    /// The keys that have changed since that value of [`changes`](Self::changes).
    pub fn changed(&self, since: u64) -> impl Iterator<Item = &BanKey> {
        self.by_change.range(since + 1..).map(|(_, key)| key)
    }

    /// Grows with each change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The bans in force.
    pub fn active(&self, now: Duration) -> impl Iterator<Item = (&BanKey, &Ban)> {
        self.entries.iter().filter(move |(_, ban)| now < ban.until)
    }

    /// The bans of exactly this network that are in force.
    pub fn active_of(
        &self,
        network: Network,
        now: Duration,
    ) -> impl Iterator<Item = (&BanKey, &Ban)> {
        let first = BanKey { network, listener: None, is_shared: false };
        let own = self.entries.range(first..).take_while(move |(key, _)| key.network == network);
        own.filter(move |(_, ban)| now < ban.until)
    }

    /// Whether exactly this ban is in force.
    pub fn is_active(&self, key: &BanKey, now: Duration) -> bool {
        self.entries.get(key).is_some_and(|ban| now < ban.until)
    }

    /// Bans, or with an `until` that has passed, lifts a ban. Returns `false` if the table is full.
    pub fn set(&mut self, key: BanKey, until: Duration, cause: Option<String>) -> bool {
        let version = (self.counter.saturating_add(1), self.node);
        self.enter(key, Ban { until, cause, version, kept_until: until, change: 0 })
    }

    fn enter(&mut self, key: BanKey, mut ban: Ban) -> bool {
        self.counter = self.counter.max(ban.version.0);
        let limit = if ban.cause.is_some() { MAX_AUTOMATIC_BANS } else { MAX_BANS };
        match self.entries.get(&key) {
            Some(old) if old.version >= ban.version => return false,
            Some(old) => ban.kept_until = ban.kept_until.max(old.kept_until),
            None if self.entries.len() >= limit => return false,
            None => {}
        }
        self.changes += 1;
        self.by_change.insert(self.changes, key.clone());
        if let Some(old) = self.entries.insert(key, Ban { change: self.changes, ..ban }) {
            self.by_change.remove(&old.change);
        }
        true
    }

    /// Forgets what no node can have any more. Returns whether there was any.
    pub fn expire(&mut self, now: Duration) -> bool {
        let before = self.expired;
        for (_, ban) in self.entries.extract_if(.., |_, ban| ban.kept_until <= now) {
            self.by_change.remove(&ban.change);
            self.expired += 1;
        }
        self.expired > before
    }

    /// Whether there is nothing to [expire](Self::expire).
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries that have changed since that value of [`changes`](Self::changes).
    pub fn lines(&self, since: u64, with_local: bool, now: Duration) -> Vec<String> {
        let changed = self.changed(since).filter_map(|key| self.entries.get_key_value(key));
        let changed =
            changed.filter(|(key, ban)| now < ban.kept_until && (key.is_shared || with_local));
        let line = |(BanKey { network, listener, is_shared }, ban): (&BanKey, &Ban)| {
            let [remaining, kept] =
                [ban.until, ban.kept_until].map(|time| time.saturating_sub(now).as_millis());
            let (counter, node) = ban.version;
            let [listener, cause] =
                [listener, &ban.cause].map(|text| text.as_deref().unwrap_or("*"));
            format!(
                "{listener} {network} {counter} {node} {remaining} {kept} {} {cause}",
                if *is_shared { "shared" } else { "local" }
            )
        };
        changed.map(line).collect()
    }

    /// Takes an entry of another process, unless it is malformed or a newer one is known.
    pub fn merge(&mut self, line: &str, now: Duration) -> bool {
        parse(line, now).is_some_and(|(key, ban)| self.enter(key, ban))
    }
}

fn parse(line: &str, now: Duration) -> Option<(BanKey, Ban)> {
    let [listener, network, counter, node, remaining, kept, scope, cause, ..] =
        line.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let [listener, cause] = [listener, cause].map(|text| (text != "*").then(|| text.to_owned()));
    let time = |millis: &str| Some(now.saturating_add(Duration::from_millis(millis.parse().ok()?)));
    let version = (counter.parse().ok()?, node.parse().ok()?);
    let ban = Ban { until: time(remaining)?, cause, version, kept_until: time(kept)?, change: 0 };
    Some((BanKey { network: network.parse().ok()?, listener, is_shared: scope == "shared" }, ban))
}
