//! The affinity table.

mod issued;
mod sync;

use std::fmt;
use std::time::Duration;

use evenkeel_types::TargetId;

use crate::index::HashIndex;
use crate::key::ClientKey;
use crate::records::{AffinityEntry, ClientRecords};

pub use sync::AffinityUpdate;

/// Remembers where a limited number of clients were sent. When it is full, a new client replaces
/// the least recently seen one. Only another issued session replaces an [issued](Self::issue) one, so a
/// table with such sessions can have an eighth more entries than its capacity.
///
/// Every operation takes constant time unless stated otherwise. Only a new entry can allocate:
/// memory grows by half when it is full, and the index is rebuilt when the number of entries has
/// doubled. Either delays that one call by 10 to 30 ns per entry, or some 20 ms for a million. If
/// that is too long, split the clients over several tables.
///
/// An entry takes 48 bytes, plus up to half as much allocated in advance, plus 8 to 16 bytes in the
/// index: a million take less than 100 MB. While growing, the old memory is also in use.
///
/// `now` is monotonic; if it is earlier than before, the latest value is used.
#[derive(Clone)]
pub struct AffinityTable {
    records: ClientRecords,
    index: HashIndex,
    seed: u64,
    capacity: u32,
    /// `None`: entries never expire.
    ttl_ns: Option<u64>,
    latest_ns: u64,
    /// How many clients were removed before they expired, to make room or because the capacity was
    /// reduced.
    evictions: u64,
    /// How many entries are sessions that a target has issued.
    issued: usize,
}

impl AffinityTable {
    /// A table for `capacity` clients. Each is forgotten when it has not been seen for longer than
    /// `ttl`.
    ///
    /// With a capacity of 0 no client is remembered; with a `ttl` of 0 entries never expire (like
    /// pen's tracking time). Clients must not be able to guess `seed`, and it should differ between
    /// tables: it makes it hard to attack the index with chosen addresses. The hash (XXH3) is fast,
    /// but not cryptographic.
    pub fn new(capacity: u32, ttl: Duration, seed: u64) -> Self {
        Self {
            records: ClientRecords::new(),
            index: HashIndex::new(),
            seed,
            capacity,
            ttl_ns: ttl_ns(ttl),
            latest_ns: 0,
            evictions: 0,
            issued: 0,
        }
    }

    /// Where the client was sent, if it is remembered. This counts as a use, which the returned
    /// entry already reflects. An expired entry is removed. Never allocates.
    pub fn lookup(&mut self, key: ClientKey, now: Duration) -> Option<AffinityEntry> {
        let now_ns = self.advance(now);
        let cell = self.find(key)?;
        let record = self.index.record(cell);
        let found = self.records.at_mut(record);
        if self.ttl_ns.is_some_and(|ttl_ns| found.age_ns(now_ns) > ttl_ns) {
            self.remove_cell(cell);
            return None;
        }
        found.mark_seen(now_ns);
        found.count_use();
        let entry = found.entry();
        self.records.touch(record);
        Some(entry)
    }

    /// Like [`Self::lookup`], but does not count as a use, and changes nothing.
    pub fn peek(&self, key: ClientKey, now: Duration) -> Option<AffinityEntry> {
        let record = self.index.record(self.find(key)?);
        let is_expired = self.is_expired(record, self.latest_ns.max(nanos(now)));
        (!is_expired).then(|| self.records.at(record).entry())
    }

    /// Sends the client to `target` from now on. A new or expired client starts with 1 use and this
    /// as its first target; a known one keeps `first` and `uses`.
    pub fn remember(&mut self, key: ClientKey, target: TargetId, now: Duration) {
        if self.issued > 0 {
            self.make_room_for_guess(key, now);
        }
        self.put(key, target, now);
    }

    fn put(&mut self, key: ClientKey, target: TargetId, now: Duration) {
        let now_ns = self.advance(now);
        if let Some(cell) = self.find(key) {
            let record = self.index.record(cell);
            if !self.is_expired(record, now_ns) {
                self.records.touch(record);
                let found = self.records.at_mut(record);
                found.mark_seen(now_ns);
                found.target = target;
                return;
            }
            self.remove_cell(cell);
        }
        if self.capacity == 0 {
            return;
        }
        self.evict_guesses_down_to(self.max_len() - 1);
        self.insert(key, target, now_ns);
    }

    /// Changes the limits, which mean the same as in [`Self::new`]. Takes time for each client that
    /// no longer fits (least recently seen first), and frees its memory.
    pub fn set_limits(&mut self, capacity: u32, ttl: Duration) {
        self.ttl_ns = ttl_ns(ttl);
        self.capacity = capacity;
        self.evict_sessions_down_to(capacity as usize);
        self.evict_guesses_down_to(self.max_len());
        self.records.shrink_to(self.max_len());
        self.shrink();
    }

    /// Forgets a client. Returns whether it was remembered.
    pub fn remove(&mut self, key: ClientKey) -> bool {
        let cell = self.find(key);
        cell.map(|cell| self.remove_cell(cell)).is_some()
    }

    /// Forgets all clients that are sent to this target, and returns how many there were. Others no
    /// longer have it as their first. Issued sessions stay, since the target may return. Takes time for
    /// each entry of the table.
    pub fn remove_target(&mut self, target: TargetId) -> usize {
        let before = self.len();
        let mut record = 0;
        while (record as usize) < self.len() {
            let seen = self.records.at_mut(record);
            if seen.is_issued() {
                record += 1;
            } else if seen.target == target {
                // Another record now has this number, so examine it again.
                self.remove_slot(record);
            } else {
                if seen.first == target {
                    seen.first = seen.target;
                }
                record += 1;
            }
        }
        self.shrink();
        before - self.len()
    }

    /// How many clients were forgotten before they expired, for lack of room.
    pub fn evictions(&self) -> u64 {
        self.evictions
    }

    /// Forgets all clients and frees the memory. The count of evictions stays.
    pub fn clear(&mut self) {
        self.records = ClientRecords::new();
        self.index = HashIndex::new();
        self.issued = 0;
    }

    /// Removes up to `at_most` expired clients, oldest first, and returns how many. Call it now and
    /// then to free their memory: otherwise they are removed only when they return or when room is
    /// needed.
    pub fn expire(&mut self, now: Duration, at_most: usize) -> usize {
        let now_ns = self.advance(now);
        let mut removed = 0;
        while removed < at_most
            && let Some(record) = self.records.oldest()
            && self.is_expired(record, now_ns)
        {
            self.remove_slot(record);
            removed += 1;
        }
        if removed > 0 {
            self.shrink();
        }
        removed
    }

    /// The `n` most recently seen clients, which may include expired ones.
    pub fn recent(&self, n: usize) -> impl Iterator<Item = (ClientKey, AffinityEntry)> + '_ {
        self.records.by_recency().take(n).map(|record| (record.key, record.entry()))
    }

    /// How many clients are remembered, including expired ones that have not been removed yet.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether no client is remembered.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The most clients that can be remembered.
    pub fn capacity(&self) -> u32 {
        self.capacity
    }

    /// All allocated memory, used or not, including the table itself.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.records.memory_bytes() + self.index.memory_bytes()
    }

    fn advance(&mut self, now: Duration) -> u64 {
        self.latest_ns = self.latest_ns.max(nanos(now));
        self.latest_ns
    }

    fn find(&self, key: ClientKey) -> Option<usize> {
        self.index.find(key.hash(self.seed), |record| self.records.at(record).key == key)
    }

    fn is_expired(&self, record: u32, now_ns: u64) -> bool {
        let unseen_ns = self.records.at(record).age_ns(now_ns);
        self.ttl_ns.is_some_and(|ttl_ns| unseen_ns > ttl_ns)
    }

    /// Adds a client that is not in the table.
    fn insert(&mut self, key: ClientKey, target: TargetId, now_ns: u64) {
        let record = self.records.push(key, target, now_ns, self.max_len());
        if self.index.has_room_for(self.len()) {
            self.index.insert(key.hash(self.seed), record);
        } else {
            self.rebuild_index();
        }
    }

    fn rebuild_index(&mut self) {
        let hashes = self.records.iter().map(|record| record.key.hash(self.seed));
        self.index.rebuild(self.records.len(), hashes);
    }

    fn evict(&mut self, record: u32) {
        if !self.is_expired(record, self.latest_ns) {
            self.evictions = self.evictions.saturating_add(1);
        }
        self.remove_slot(record);
    }

    fn remove_slot(&mut self, record: u32) {
        let hash = self.records.at(record).key.hash(self.seed);
        if let Some(cell) = self.index.find(hash, |found| found == record) {
            self.empty_cell(cell);
        }
        self.remove_record(record);
    }

    fn remove_cell(&mut self, cell: usize) {
        let record = self.index.record(cell);
        self.empty_cell(cell);
        self.remove_record(record);
    }

    fn empty_cell(&mut self, cell: usize) {
        let records = &self.records;
        let seed = self.seed;
        self.index.remove(cell, |record| records.at(record).key.hash(seed));
    }

    /// Removes a record that is no longer in the index, and updates the index for the record that
    /// takes its number.
    fn remove_record(&mut self, record: u32) {
        self.issued -= usize::from(self.records.at(record).is_issued());
        if self.records.swap_remove(record) {
            let moved_from = self.len() as u32;
            let hash = self.records.at(record).key.hash(self.seed);
            if let Some(cell) = self.index.find(hash, |found| found == moved_from) {
                self.index.renumber(cell, record);
            }
        }
    }

    /// Its cost is amortised over the removals that made the table sparse.
    fn shrink(&mut self) {
        self.records.shrink();
        if self.index.is_sparse_for(self.len()) {
            self.rebuild_index();
        }
    }
}

impl fmt::Debug for AffinityTable {
    /// Omits the entries, of which there may be a million, and the seed, which is secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("AffinityTable");
        shown
            .field("len", &self.len())
            .field("capacity", &self.capacity)
            .field("evictions", &self.evictions);
        shown.finish_non_exhaustive()
    }
}

fn ttl_ns(ttl: Duration) -> Option<u64> {
    (!ttl.is_zero()).then(|| nanos(ttl))
}

/// Saturates at 2^64 nanoseconds, which is 584 years.
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
