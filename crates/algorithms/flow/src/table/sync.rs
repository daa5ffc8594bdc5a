//! Synchronisation between affinity tables. No change log is needed, because the LRU order already
//! is one.

use std::time::Duration;

use evenkeel_types::TargetId;

use super::{AffinityTable, nanos};
use crate::key::ClientKey;
use crate::records::ClientRecord;

/// An entry as one table sends it to another. It has an age instead of a timestamp, so that clocks
/// need not agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AffinityUpdate {
    /// The client.
    pub client: ClientKey,
    /// Where it is sent.
    pub target: TargetId,
    /// Where it was sent originally.
    pub first: TargetId,
    /// How long ago it was seen.
    pub age: Duration,
    /// `first` has issued the session.
    pub is_issued: bool,
}

impl AffinityTable {
    /// The clients that were seen here since the `now` of an earlier call, oldest first. Without
    /// one: all, including those that were learned. Takes time for each client that was seen or
    /// learned since.
    pub fn updates(&mut self, since: Option<Duration>, now: Duration) -> Vec<AffinityUpdate> {
        self.collect_updates(since.unwrap_or_default(), now, |record| {
            since.is_none() || !record.is_learned()
        })
    }

    /// Like [`Self::updates`], for the issued sessions. With `includes_learned`, also for those that
    /// only another table has seen.
    pub fn issued_updates(
        &mut self,
        since: Duration,
        includes_learned: bool,
        now: Duration,
    ) -> Vec<AffinityUpdate> {
        self.collect_updates(since, now, |record| {
            record.is_issued() && (includes_learned || !record.is_learned())
        })
    }

    fn collect_updates(
        &mut self,
        since: Duration,
        now: Duration,
        is_wanted: impl Fn(&ClientRecord) -> bool,
    ) -> Vec<AffinityUpdate> {
        let now_ns = self.advance(now);
        let since_ns = nanos(since);
        let recent =
            self.records.by_recency().take_while(|record| record.last_seen_ns() >= since_ns);
        let changed = recent.filter(|record| is_wanted(record)).map(|record| AffinityUpdate {
            client: record.key,
            target: record.target,
            first: record.first,
            age: Duration::from_nanos(record.age_ns(now_ns)),
            is_issued: record.is_issued(),
        });

        let mut changed: Vec<_> = changed.collect();
        changed.reverse();
        changed
    }

    /// Applies an entry from another table. An issued session outranks a guess, and otherwise the
    /// newer entry wins.
    pub fn learn(&mut self, update: AffinityUpdate, now: Duration) {
        let AffinityUpdate { client, target, first, age, is_issued } = update;
        let now_ns = self.advance(now);
        if self.ttl_ns.is_some_and(|ttl_ns| nanos(age) > ttl_ns) {
            return;
        }

        let known = self.find(client).map(|cell| self.index.record(cell));
        let competing = if is_issued { self.issued } else { self.len() };
        let is_full = competing >= self.capacity as usize;
        let replaced = known.or_else(|| self.records.oldest().filter(|_| is_full));
        if let Some(replaced) = replaced.map(|record| self.records.at(record))
            && replaced.age_ns(now_ns) < nanos(age)
            && (replaced.is_issued() || !is_issued)
        {
            return;
        }

        if is_issued {
            self.issue(client, first, now);
        }
        self.remember(client, target, now);

        // A guess about an issued session counts as a use here, so the next update corrects its sender.
        let Some(cell) = self.find(client) else { return };
        let record = self.records.at_mut(self.index.record(cell));
        if record.is_issued() == is_issued {
            record.first = first;
            record.mark_learned(age, now_ns);
        }
    }

    /// Where another table has sent a client, unless it has been seen here since.
    pub fn learned(&self, client: ClientKey, now: Duration) -> Option<TargetId> {
        let record = self.records.at(self.index.record(self.find(client)?));
        self.peek(client, now).filter(|_| record.is_learned()).map(|entry| entry.target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn client(number: u8) -> ClientKey {
        std::net::IpAddr::from([192, 0, 2, number]).into()
    }

    fn seen(number: u8, target: u32, age: u64) -> AffinityUpdate {
        AffinityUpdate {
            client: client(number),
            target: TargetId(target),
            first: TargetId(target),
            age: at(age),
            is_issued: false,
        }
    }

    #[test]
    fn sends_updates_once_and_learned_entries_only_in_a_full_sync() {
        let mut table = AffinityTable::new(9, at(100), 1);
        table.remember(client(1), TargetId(1), at(1));
        table.learn(seen(2, 2, 50), at(2));
        assert_eq!(table.updates(Some(at(0)), at(3)), [seen(1, 1, 2)]);
        assert_eq!(table.updates(None, at(3)), [seen(1, 1, 2), seen(2, 2, 51)]);
        assert_eq!(table.updates(Some(at(3)), at(4)), []);
        assert_eq!(table.learned(client(2), at(4)), Some(TargetId(2)));
        // By a worker that has read the clock a while ago.
        table.lookup(client(2), at(3));
        assert_eq!(table.updates(Some(at(4)), at(5)), [seen(2, 2, 1)]);
        assert_eq!(table.learned(client(2), at(5)), None);
    }

    #[test]
    fn latest_update_wins_and_keeps_its_original_expiry() {
        let mut table = AffinityTable::new(1, at(100), 1);
        table.learn(seen(1, 1, 101), at(0));
        assert!(table.is_empty());
        for (received, target) in
            [(seen(1, 1, 60), 1), (seen(1, 2, 70), 1), (seen(2, 2, 70), 1), (seen(1, 3, 50), 3)]
        {
            table.learn(received, at(0));
            assert_eq!(table.learned(client(1), at(0)), Some(TargetId(target)), "{received:?}");
        }
        assert!(table.peek(client(1), at(50)).is_some() && table.peek(client(1), at(51)).is_none());
    }
}
