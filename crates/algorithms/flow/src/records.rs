//! The entries themselves, contiguous in memory, and the order in which they were used.

use std::time::Duration;

use evenkeel_types::TargetId;

use crate::key::ClientKey;

/// What is remembered about a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AffinityEntry {
    /// Where it is sent.
    pub target: TargetId,
    /// Where it was originally sent, so that it can return there after a fail-over. Otherwise the
    /// same as `target`.
    pub first: TargetId,
    /// When it was last looked up, remembered or learned, on the caller's timeline.
    pub last_seen: Duration,
    /// How often it came: 1 for a new client, plus 1 each time it was found. Saturates at
    /// `u32::MAX`.
    pub uses: u32,
    /// `first` has issued the client's session, so it is no guess of ours.
    pub is_issued: bool,
}

/// No record; marks both ends of the order. For this reason, there can be at most `u32::MAX`
/// records.
pub(crate) const NONE: u32 = u32::MAX;

/// Below this capacity, growing and shrinking are not worthwhile.
const MIN_CAPACITY: usize = 64;

/// See [`AffinityEntry::is_issued`]. A field of its own would take eight bytes.
const ISSUED: u32 = 1;

/// One client, in 48 bytes.
#[derive(Debug, Clone)]
pub(crate) struct ClientRecord {
    last_seen_ns: u64,
    pub(crate) key: ClientKey,
    pub(crate) target: TargetId,
    pub(crate) first: TargetId,
    uses: u32,
    /// 0 if the client was last seen here. Otherwise the entry was learned from another table, this
    /// long after that table saw the client. The lowest bit is [`ISSUED`].
    lag_ms: u32,
    /// The record used next after this one.
    newer: u32,
    /// The record used last before this one.
    older: u32,
}

impl ClientRecord {
    pub(crate) fn entry(&self) -> AffinityEntry {
        AffinityEntry {
            target: self.target,
            first: self.first,
            last_seen: Duration::from_nanos(self.last_seen_ns),
            uses: self.uses,
            is_issued: self.is_issued(),
        }
    }

    pub(crate) fn last_seen_ns(&self) -> u64 {
        self.last_seen_ns
    }

    pub(crate) fn mark_seen(&mut self, now_ns: u64) {
        self.last_seen_ns = now_ns;
        self.lag_ms &= ISSUED;
    }

    /// Another table has seen the client, `age` ago.
    pub(crate) fn mark_learned(&mut self, age: Duration, now_ns: u64) {
        self.last_seen_ns = now_ns;
        let lag_ms = u32::try_from(age.as_millis()).unwrap_or(u32::MAX).max(ISSUED + 1);
        self.lag_ms = (lag_ms & !ISSUED) | (self.lag_ms & ISSUED);
    }

    pub(crate) fn is_learned(&self) -> bool {
        self.lag_ms > ISSUED
    }

    pub(crate) fn is_issued(&self) -> bool {
        self.lag_ms & ISSUED != 0
    }

    pub(crate) fn mark_issued(&mut self, issuer: TargetId) {
        self.first = issuer;
        self.lag_ms |= ISSUED;
    }

    /// How long ago any table last saw the client. That may be longer than this process has been
    /// running.
    pub(crate) fn age_ns(&self, now_ns: u64) -> u64 {
        now_ns
            .saturating_sub(self.last_seen_ns)
            .saturating_add(u64::from(self.lag_ms & !ISSUED) * 1_000_000)
    }

    pub(crate) fn count_use(&mut self) {
        self.uses = self.uses.saturating_add(1);
    }
}

/// All records, in a doubly linked list by time of use.
#[derive(Clone)]
pub(crate) struct ClientRecords {
    all: Vec<ClientRecord>,
    newest: u32,
    oldest: u32,
}

impl ClientRecords {
    pub(crate) fn new() -> Self {
        Self { all: Vec::new(), newest: NONE, oldest: NONE }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.all.capacity() * size_of::<ClientRecord>()
    }

    pub(crate) fn at(&self, record: u32) -> &ClientRecord {
        &self.all[record as usize]
    }

    pub(crate) fn at_mut(&mut self, record: u32) -> &mut ClientRecord {
        &mut self.all[record as usize]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ClientRecord> {
        self.all.iter()
    }

    /// The least recently used record.
    pub(crate) fn oldest(&self) -> Option<u32> {
        (self.oldest != NONE).then_some(self.oldest)
    }

    /// The record used next after this one.
    #[cfg(test)]
    pub(crate) fn newer(&self, record: u32) -> Option<u32> {
        let newer = self.at(record).newer;
        (newer != NONE).then_some(newer)
    }

    /// All records, most recently used first.
    pub(crate) fn by_recency(&self) -> impl Iterator<Item = &ClientRecord> {
        let record = |at: u32| (at != NONE).then(|| self.at(at));
        std::iter::successors(record(self.newest), move |seen| record(seen.older))
    }

    /// Adds a record as the newest, and returns its number. Memory grows by half, but not beyond
    /// `capacity` records.
    pub(crate) fn push(
        &mut self,
        key: ClientKey,
        target: TargetId,
        now_ns: u64,
        capacity: usize,
    ) -> u32 {
        let len = self.all.len();
        if len == self.all.capacity() {
            let more = (len / 2).max(MIN_CAPACITY).min(capacity.saturating_sub(len)).max(1);
            self.all.reserve_exact(more);
        }
        let record = ClientRecord {
            last_seen_ns: now_ns,
            key,
            target,
            first: target,
            uses: 1,
            lag_ms: 0,
            newer: NONE,
            older: NONE,
        };
        self.all.push(record);
        self.link_newest(len as u32);
        len as u32
    }

    /// Makes this record the newest.
    #[inline(always)]
    pub(crate) fn touch(&mut self, record: u32) {
        if self.newest != record {
            self.unlink(record);
            self.link_newest(record);
        }
    }

    /// Removes a record. To avoid gaps, the last record moves to its number. Returns whether one
    /// moved; its old number is the new length.
    pub(crate) fn swap_remove(&mut self, record: u32) -> bool {
        self.unlink(record);
        self.all.swap_remove(record as usize);
        if record as usize == self.all.len() {
            return false;
        }
        let ClientRecord { newer, older, .. } = *self.at(record);
        self.set_older_of(newer, record);
        self.set_newer_of(older, record);
        true
    }

    /// Frees memory if less than a quarter is used.
    pub(crate) fn shrink(&mut self) -> bool {
        let sparse = self.all.capacity() > MIN_CAPACITY && self.all.len() < self.all.capacity() / 4;
        if sparse {
            self.all.shrink_to(self.all.len() * 2);
        }
        sparse
    }

    /// Frees memory for more than `capacity` records.
    pub(crate) fn shrink_to(&mut self, capacity: usize) {
        if self.all.capacity() > capacity {
            self.all.shrink_to(capacity);
        }
    }

    fn link_newest(&mut self, record: u32) {
        let second = self.newest;
        let this = self.at_mut(record);
        (this.newer, this.older) = (NONE, second);
        self.newest = record;
        self.set_newer_of(second, record);
    }

    fn unlink(&mut self, record: u32) {
        let ClientRecord { newer, older, .. } = *self.at(record);
        self.set_older_of(newer, older);
        self.set_newer_of(older, newer);
    }

    /// For `NONE`, this sets the newest record.
    fn set_older_of(&mut self, record: u32, older: u32) {
        match record {
            NONE => self.newest = older,
            record => self.at_mut(record).older = older,
        }
    }

    /// For `NONE`, this sets the oldest record.
    fn set_newer_of(&mut self, record: u32, newer: u32) {
        match record {
            NONE => self.oldest = newer,
            record => self.at_mut(record).newer = newer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    fn filled(count: u8) -> ClientRecords {
        let mut records = ClientRecords::new();
        for n in 0..count {
            let key = ClientKey::from(IpAddr::from([10, 0, 0, n]));
            assert_eq!(records.push(key, TargetId(u32::from(n)), 0, 255), u32::from(n));
        }
        records
    }

    fn order(records: &ClientRecords) -> Vec<u32> {
        records.by_recency().map(|record| record.target.0).collect()
    }

    #[test]
    fn a_slot_stays_compact() {
        assert_eq!(size_of::<ClientRecord>(), 48);
    }

    #[test]
    fn touching_moves_to_the_front_from_anywhere() {
        let mut records = filled(4);
        assert_eq!((order(&records), records.oldest()), (vec![3, 2, 1, 0], Some(0)));
        records.touch(3);
        assert_eq!(order(&records), [3, 2, 1, 0]);
        records.touch(0);
        assert_eq!((order(&records), records.oldest()), (vec![0, 3, 2, 1], Some(1)));
        records.touch(3);
        assert_eq!((order(&records), records.oldest()), (vec![3, 0, 2, 1], Some(1)));
    }

    #[test]
    fn removing_keeps_slots_dense_and_the_order_whole() {
        let mut records = filled(4);
        assert!(records.swap_remove(1), "3 moves to 1");
        assert_eq!(
            (order(&records), records.at(1).target, records.len()),
            (vec![3, 2, 0], TargetId(3), 3)
        );
        assert!(!records.swap_remove(2), "2 is the last one");
        assert_eq!(order(&records), [3, 0]);
        assert!(records.swap_remove(0));
        assert!(!records.swap_remove(0));
        assert_eq!((order(&records), records.oldest()), (vec![], None));
        records.push(ClientKey::from(IpAddr::from([1; 4])), TargetId(9), 0, 1);
        assert_eq!((order(&records), records.oldest()), (vec![9], Some(0)));
    }

    #[test]
    fn use_count_saturates() {
        let mut records = filled(1);
        records.at_mut(0).uses = u32::MAX - 1;
        (0..3).for_each(|_| records.at_mut(0).count_use());
        assert_eq!(records.at(0).entry().uses, u32::MAX);
    }
}
