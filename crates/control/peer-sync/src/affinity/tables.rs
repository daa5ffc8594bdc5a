//! The affinity tables of a snapshot, under names that mean the same in other processes.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::hash_bytes;
use evenkeel_flow::AffinityUpdate;
use evenkeel_state::{AffinityTables, ListenerLive, Pool, Snapshot};
use evenkeel_types::TargetId;

use crate::affinity::batch::{self, MAX_ENTRIES, SyncEntry};

/// The tables of pools with affinity, and those of UDP listeners.
#[derive(Debug, Default)]
pub struct SyncTables {
    generation: Option<u64>,
    by_name: HashMap<String, SyncTable>,
}

#[derive(Debug)]
struct SyncTable {
    owner: TableOwner,
    hashes: HashMap<TargetId, u64>,
    targets: HashMap<u64, TargetId>,
}

#[derive(Debug)]
enum TableOwner {
    Pool(Arc<AffinityTables>),
    Listener(Arc<ListenerLive>),
}

impl SyncTables {
    /// Follows a snapshot. Returns whether it has a table or a target that the last one had not.
    pub fn refresh(&mut self, snapshot: &Snapshot) -> bool {
        if self.generation.replace(snapshot.generation) == Some(snapshot.generation) {
            return false;
        }
        let pools = snapshot.pools.iter().filter_map(|(name, pool)| {
            Some((
                format!("pool {name}"),
                SyncTable::new(TableOwner::Pool(pool.clients.clone()?), pool),
            ))
        });
        let listeners = snapshot.listeners.iter().filter_map(|(name, view)| {
            let pool = view.config.udp().and(view.default_pool())?;
            Some((
                format!("listener {name}"),
                SyncTable::new(TableOwner::Listener(Arc::clone(&view.live)), pool),
            ))
        });
        let before = std::mem::replace(&mut self.by_name, pools.chain(listeners).collect());
        self.by_name.iter().any(|(name, table)| {
            before
                .get(name)
                .is_none_or(|old| table.hashes.keys().any(|id| !old.hashes.contains_key(id)))
        })
    }

    /// The clients that were seen since the `now` of an earlier call, or else all, in batches of
    /// less than 40 KiB. Tables are read a shard at a time, as batches are taken.
    pub fn batches(
        &self,
        since: Option<Duration>,
        now: Duration,
    ) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        Box::new(self.by_name.iter().flat_map(move |(name, table)| {
            let sightings = table.clients().sightings(since, now).flatten();
            let mut entries = sightings.filter_map(|sighting| table.entry(sighting)).peekable();
            std::iter::from_fn(move || {
                entries.peek()?;
                Some(batch::encode(name, entries.by_ref().take(MAX_ENTRIES)))
            })
        }))
    }

    /// Like [`Self::batches`], for the sessions that targets have issued. With `includes_learned`,
    /// also for those that only other processes have seen.
    pub fn session_batches(
        &self,
        since: Duration,
        includes_learned: bool,
        now: Duration,
    ) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        for (name, table) in self.by_name.iter().filter(|(_, table)| table.clients().has_issued()) {
            let sightings = table.clients().issued_sightings(since, includes_learned, now);
            for part in sightings.chunks(MAX_ENTRIES) {
                batches.push(batch::encode(name, part.iter().filter_map(|one| table.entry(*one))));
            }
        }
        batches
    }

    /// Merges a batch as if its clients had been seen here, so that they are passed on to the peers.
    pub fn adopt(&self, batch: &[u8], now: Duration) {
        let Some((name, entries)) = batch::decode(batch) else { return };
        let Some(table) = self.by_name.get(name) else { return };

        for sighting in entries.iter().filter_map(|entry| table.sighting(entry)) {
            table.clients().learn(sighting, now);
            table.clients().lookup(sighting.client.into(), now);
        }
    }

    /// Merges a batch from another process. Returns how many entries it had, and for how many of
    /// them there is no table or target here; `None` if the batch is malformed.
    pub fn merge(&self, batch: &[u8], now: Duration) -> Option<(u64, u64)> {
        let (name, entries) = batch::decode(batch)?;
        let mut unmatched = entries.len() as u64;
        if let Some(table) = self.by_name.get(name) {
            for sighting in entries.iter().filter_map(|entry| table.sighting(entry)) {
                table.clients().learn(sighting, now);
                unmatched -= 1;
            }
        }
        Some((entries.len() as u64, unmatched))
    }
}

impl SyncTable {
    fn new(owner: TableOwner, pool: &Pool) -> Self {
        let hashes = pool
            .targets
            .iter()
            .map(|target| (target.id, hash_bytes(target.address.to_string().as_bytes())));
        let hashes: HashMap<_, _> = hashes.collect();
        Self { owner, targets: hashes.iter().map(|(id, hash)| (*hash, *id)).collect(), hashes }
    }

    fn clients(&self) -> &AffinityTables {
        match &self.owner {
            TableOwner::Pool(clients) => clients,
            TableOwner::Listener(live) => live.flow_affinity(|| RandomState::new().hash_one(0)),
        }
    }

    fn entry(&self, sighting: AffinityUpdate) -> Option<SyncEntry> {
        let first = self.hashes.get(&sighting.first).copied();
        let issuer = first.filter(|_| sighting.is_issued);
        let target = self.hashes.get(&sighting.target).copied().or(issuer)?;

        let first = issuer.map(|hash| !hash).or(first).unwrap_or(target);
        Some(SyncEntry { client: sighting.client.into(), target, first, age: sighting.age })
    }

    fn sighting(&self, entry: &SyncEntry) -> Option<AffinityUpdate> {
        let issuer = self.targets.get(&!entry.first).copied();
        let target = self.targets.get(&entry.target).copied().or(issuer)?;

        let first = issuer.or(self.targets.get(&entry.first).copied()).unwrap_or(target);
        let is_issued = issuer.is_some();
        Some(AffinityUpdate {
            client: entry.client.into(),
            target,
            first,
            age: entry.age,
            is_issued,
        })
    }
}
