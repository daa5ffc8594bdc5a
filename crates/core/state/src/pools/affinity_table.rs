//! A pool's affinity tables: one table and one lock per shard.
//!
//! A client's connections may land on any worker, so the table is shared. With 64 shards, two
//! workers rarely meet; the lock is held for one look-up, never across an await.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_config::limits::MIN_AFFINITY_CLIENTS;
use evenkeel_flow::{AffinityEntry, AffinityTable, AffinityUpdate, ClientKey};
use evenkeel_types::{SplitMix64, TargetAddr, TargetId};
use parking_lot::{Mutex, MutexGuard};

/// How many removed targets get their sessions back if they return.
const MAX_REMOVED_TARGETS: usize = 1024;
/// While no target has issued a session, only this many requests wait for one.
const MAX_VAIN_WAITS: u64 = 8;
const SHARDS: usize = 64;
const _: () = assert!(SHARDS as u64 <= MIN_AFFINITY_CLIENTS, "every shard needs room for a client");

/// One remembered client, for the status view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientAffinity {
    /// The client's address.
    pub ip: IpAddr,
    /// Where it is sent, since when it has been idle, and how often it came.
    pub entry: AffinityEntry,
}

/// Remembers which target each client was sent to.
#[derive(Debug)]
pub struct AffinityTables {
    shards: Box<[Mutex<AffinityTable>]>,
    /// A target has issued a session, here or in another process.
    has_issued: AtomicBool,
    /// How many requests have waited in vain for their session.
    vain_waits: AtomicU64,
    /// The last targets that have left the pool, with their former IDs. Only for the control plane.
    removed: Mutex<VecDeque<(TargetAddr, TargetId)>>,
}

impl AffinityTables {
    pub(crate) fn new(capacity: u32, ttl: Duration, seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let shard = |share| Mutex::new(AffinityTable::new(share, ttl, random.next_u64()));
        Self {
            shards: shard_capacities(capacity).map(shard).collect(),
            has_issued: false.into(),
            vain_waits: 0.into(),
            removed: Mutex::default(),
        }
    }

    pub(crate) fn set_limits(&self, capacity: u32, ttl: Duration) {
        for (shard, share) in self.shards.iter().zip(shard_capacities(capacity)) {
            lock(shard).set_limits(share, ttl);
        }
    }

    fn shard(&self, ip: IpAddr) -> MutexGuard<'_, AffinityTable> {
        let index = evenkeel_balance::hash_ip(ip) as usize % SHARDS;
        lock(&self.shards[index])
    }

    /// Where a client was sent, if it is remembered. This counts as a use.
    pub fn lookup(&self, ip: IpAddr, now: Duration) -> Option<AffinityEntry> {
        self.shard(ip).lookup(ClientKey::from(ip), now)
    }

    /// Like [`AffinityTables::lookup`], but does not count as a use.
    pub(crate) fn peek(&self, ip: IpAddr, now: Duration) -> Option<AffinityEntry> {
        self.shard(ip).peek(ClientKey::from(ip), now)
    }

    /// Sends a client there from now on.
    pub fn remember(&self, ip: IpAddr, target: TargetId, now: Duration) {
        self.shard(ip).remember(ClientKey::from(ip), target, now);
    }

    /// Binds a session to the target that has issued it.
    pub(crate) fn issue(&self, ip: IpAddr, issuer: TargetId, now: Duration) {
        self.has_issued.store(true, Relaxed);
        self.shard(ip).issue(ClientKey::from(ip), issuer, now);
    }

    /// Whether a target has ever issued a session.
    pub fn has_issued(&self) -> bool {
        self.has_issued.load(Relaxed)
    }

    /// Whether it is worth waiting for an unknown session. In some pools, only clients make up values.
    pub(crate) fn expects_sessions(&self) -> bool {
        self.has_issued() || self.vain_waits.load(Relaxed) < MAX_VAIN_WAITS
    }

    pub(crate) fn count_vain_wait(&self) {
        self.vain_waits.fetch_add(1, Relaxed);
    }

    /// See [`AffinityTable::issued_updates`].
    pub fn issued_sightings(
        &self,
        since: Duration,
        includes_learned: bool,
        now: Duration,
    ) -> Vec<AffinityUpdate> {
        let of_shard = |shard| lock(shard).issued_updates(since, includes_learned, now);
        self.shards.iter().flat_map(of_shard).collect()
    }

    /// See [`AffinityTable::updates`]. Iterates lazily, one shard at a time.
    pub fn sightings(
        &self,
        since: Option<Duration>,
        now: Duration,
    ) -> impl Iterator<Item = Vec<AffinityUpdate>> + Send {
        self.shards.iter().map(move |shard| lock(shard).updates(since, now))
    }

    /// See [`AffinityTable::learn`].
    pub fn learn(&self, sighting: AffinityUpdate, now: Duration) {
        self.has_issued.fetch_or(sighting.is_issued, Relaxed);
        self.shard(sighting.client.into()).learn(sighting, now);
    }

    /// Where another process has sent a client, unless it has been seen here since.
    pub fn learned(&self, ip: IpAddr, now: Duration) -> Option<TargetId> {
        self.shard(ip).learned(ClientKey::from(ip), now)
    }

    pub(crate) fn remove_target(&self, address: &TargetAddr, target: TargetId) {
        for shard in &self.shards {
            lock(shard).remove_target(target);
        }

        if self.has_issued() {
            let mut removed = self.removed.lock();
            removed.truncate(MAX_REMOVED_TARGETS - 1);
            removed.push_front((address.clone(), target));
        }
    }

    /// Gives a new target the sessions that its address has issued before, as after a rollback.
    pub(crate) fn add_target(&self, address: &TargetAddr, target: TargetId) {
        let mut removed = self.removed.lock();
        let index = removed.iter().position(|(known, _)| known == address);
        let Some((_, old)) = index.and_then(|index| removed.remove(index)) else { return };

        for shard in &self.shards {
            lock(shard).restore_target(old, target);
        }
    }

    /// Removes expired entries, a bounded number per call. The control plane calls it periodically.
    pub fn expire(&self, now: Duration, at_most_per_shard: usize) -> usize {
        self.shards.iter().map(|shard| lock(shard).expire(now, at_most_per_shard)).sum()
    }

    /// How many clients are remembered.
    pub fn len(&self) -> usize {
        self.shards.iter().map(|shard| lock(shard).len()).sum()
    }

    /// How many clients were forgotten before they expired, for lack of room.
    pub fn evictions(&self) -> u64 {
        self.shards.iter().map(|shard| lock(shard).evictions()).sum()
    }

    /// Whether no client is remembered.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Memory used by all shards, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.shards.iter().map(|shard| lock(shard).memory_bytes()).sum()
    }

    /// The most recently seen clients, at most `n`.
    pub fn recent(&self, n: usize) -> Vec<ClientAffinity> {
        let mut all: Vec<ClientAffinity> = Vec::new();
        for shard in &self.shards {
            let table = lock(shard);
            all.extend(
                table.recent(n).map(|(key, entry)| ClientAffinity { ip: IpAddr::from(key), entry }),
            );
        }
        all.sort_by_key(|client| std::cmp::Reverse(client.entry.last_seen));
        all.truncate(n);
        all
    }
}

/// A flow's key in an affinity table: a synthetic unique local address (RFC 4193), the same on all
/// machines.
pub fn flow_affinity_key(client: SocketAddr) -> IpAddr {
    IpAddr::V6(((0xfc_u128 << 120) | u128::from(evenkeel_balance::hash_ip_port(client))).into())
}

/// The capacity of each shard. They add up to exactly `capacity`, or to the minimum table size if
/// that is larger.
fn shard_capacities(capacity: u32) -> impl Iterator<Item = u32> {
    let capacity = capacity.max(MIN_AFFINITY_CLIENTS as u32);
    let shards = SHARDS as u32;
    (0..shards).map(move |shard| capacity / shards + u32::from(shard < capacity % shards))
}

fn lock(shard: &Mutex<AffinityTable>) -> MutexGuard<'_, AffinityTable> {
    shard.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_holds_its_configured_size() {
        let ttl = Duration::from_secs(60);
        let tables = AffinityTables::new(200, ttl, 1);
        for number in 0..10_000_u32 {
            tables.remember(IpAddr::from(number.to_be_bytes()), TargetId(1), Duration::ZERO);
        }
        assert_eq!(tables.len(), 200);
        for size in [127, 65, 64] {
            tables.set_limits(size, ttl);
            assert_eq!(tables.len(), size as usize);
        }
    }
}
