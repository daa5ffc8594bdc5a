//! A subset is a pool of its own for selection, with fewer targets.
//!
//! It shares the name, the limits, the queue, the counters and the targets of the whole pool, and has only
//! its own tables. So health, priorities and retries work in it without further code.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_utils::CachePadded;
use evenkeel_balance::{Algorithm, HashKey, Table, TargetIndex, hash_bytes};
use evenkeel_types::{IdMap, SplitMix64, Subset, TargetAddr, TargetName};
use parking_lot::Mutex;

use crate::atomic::AtomicU64;
use crate::pools::affinity_cookies::subset_suffix;
use crate::pools::agent_kinds::AgentSlots;
use crate::pools::label_index::LabelIndex;
use crate::pools::pool::{Canary, FailOpen, KnownSubsets, Pool, SubsetInfo, TargetSlot};
use crate::pools::supply::PoolSupply;
use crate::pools::tables::Members;
use crate::pools::target::Target;

/// The sum of the sizes of the subsets that a pool keeps. Further ones are built again when needed.
const MAX_KNOWN_SIZE: usize = 1 << 18;
/// A subset's size is its number of targets, and this much for its fixed parts.
const BASE_SIZE: usize = 16;
/// No whole pool has a number from this one on.
const FIRST_NUMBER: u32 = 1 << 31;
/// Subsets share this many numbers, which bounds how many of them a worker holds.
const NUMBERS: u64 = 1 << 12;

impl Pool {
    /// The subset that it stands for; `None` for a whole pool.
    pub fn subset(&self) -> Option<&Subset> {
        self.subset.as_ref().map(|info| &info.subset)
    }

    /// Its name, followed by the conditions of its subset. The keys of stored responses contain it, so it must
    /// stay as it is.
    #[inline]
    pub fn cache_name(&self) -> &str {
        self.subset.as_ref().map_or(self.name().as_str(), |info| &info.cache_name)
    }

    /// Whether it is a subset that none of the pool's targets belongs to.
    pub(crate) fn is_unmatched(&self) -> bool {
        self.subset.as_ref().is_some_and(|info| info.is_unmatched)
    }

    /// Whether some requests in the pool's queue may wait for other targets than these.
    pub(crate) fn shares_queue_with_subsets(&self) -> bool {
        self.subset.is_some() || !self.subsets.lock().pools.is_empty()
    }

    /// Whether it is this subset of this version of a pool.
    pub(crate) fn is_subset_of(&self, whole: &Arc<Self>, subset: &Subset) -> bool {
        let is_same =
            |info: &SubsetInfo| info.whole.as_ptr() == Arc::as_ptr(whole) && info.subset == *subset;
        self.subset.as_deref().is_some_and(is_same)
    }

    /// The [`number`](Pool::number) of this subset of the pool.
    pub(crate) fn subset_number(&self, subset: &Subset) -> u32 {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((self.number, subset));
        FIRST_NUMBER | (hash % NUMBERS) as u32
    }

    /// This whole pool with only the targets of `subset`.
    pub(crate) fn narrowed_to(self: &Arc<Self>, subset: &Subset) -> Arc<Self> {
        if subset.is_whole() {
            return Arc::clone(self);
        }
        if let Some(known) = self.subsets.lock().pools.get(subset) {
            return Arc::clone(known);
        }

        let built = Arc::new(self.build_subset(subset));
        let size = BASE_SIZE + built.targets.len();
        let KnownSubsets { pools, size: known_size, .. } = &mut *self.subsets.lock();
        // Clients can make up any number of subsets without a target.
        if built.targets.iter().all(|target| target.emergency)
            || *known_size + size > MAX_KNOWN_SIZE
        {
            return built;
        }

        *known_size += size;
        Arc::clone(pools.entry(subset.clone()).or_insert(built))
    }

    /// The indexes of the targets in a subset. The emergency target stands in for those that are unavailable,
    /// so it belongs to each subset that is not unmatched.
    fn members_of(&self, subset: &Subset) -> Vec<usize> {
        let name = subset.target.as_deref();
        let address = name.and_then(|name| name.parse::<TargetAddr>().ok());
        let is_named = |target: &Target| {
            name.is_none()
                || target.name.as_ref().map(TargetName::as_str) == name
                || Some(&target.address) == address.as_ref()
        };
        let is_member =
            |target: &Target| target.labels.includes(&subset.labels) && is_named(target);

        // The emergency target is the last one.
        let has_emergency = self.targets.last().is_some_and(|target| target.emergency);
        let regular = self.targets.len() - usize::from(has_emergency);

        let index = self.label_index();
        let candidates = index.candidates(&subset.labels);
        let mut members = candidates.map_or_else(|| (0..regular).collect(), <[usize]>::to_vec);
        members.retain(|index| *index < regular && is_member(&self.targets[*index]));
        if !members.is_empty() || regular == 0 {
            members.extend(regular..self.targets.len());
        }
        members
    }

    fn label_index(&self) -> Arc<LabelIndex> {
        if let Some(known) = &self.subsets.lock().labels {
            return Arc::clone(known);
        }

        // Without the lock, which workers take.
        let built = Arc::new(LabelIndex::new(self.targets.iter().map(|target| &target.labels)));
        Arc::clone(self.subsets.lock().labels.get_or_insert(built))
    }

    fn build_subset(self: &Arc<Self>, subset: &Subset) -> Self {
        let indexes = self.members_of(subset);
        let targets: Vec<_> =
            indexes.iter().map(|index| Arc::clone(&self.targets[*index])).collect();
        let weights: Box<[_]> = indexes.iter().map(|index| self.weights[*index]).collect();
        let tenths: Box<[_]> = indexes.iter().map(|index| self.slow_start_tenths[*index]).collect();

        // A worker may build this, and a ring or a Maglev table would take too long there.
        let is_hashed = self.config.algorithm.key() != HashKey::None;
        let algorithm = if is_hashed { Algorithm::Rendezvous } else { self.config.algorithm };
        let members = Members { targets: &targets, weights: &weights };
        let fail_open = FailOpen::of(&self.config, &targets);
        let tiers = members.tiers(&self.config, algorithm, fail_open, &tenths);
        let canary = self.canary.as_ref().map(|canary| {
            Box::new(Canary { table: members.canary_table(algorithm), percent: canary.percent })
        });

        let is_unmatched = targets.is_empty() && !self.targets.is_empty();
        let supply = PoolSupply {
            config: &self.config,
            admin_state: self.admin_state,
            sleep_phase: self.sleep.as_ref().map(|sleep| sleep.phase),
            targets: &targets,
            has_choice: !tiers.iter().all(Table::is_empty),
            has_lost_agents: false,
        };
        let expected = self.expected.or_else(|| supply.expectation());
        let slots = targets.iter().map(|target| target.id).zip((0..).map(TargetIndex));
        let cache_name = cache_name(self.name().as_str(), subset);
        let hash = hash_bytes(cache_name.as_bytes());
        Self {
            number: self.subset_number(subset),
            config: Arc::clone(&self.config),
            site_host: self.site_host.clone(),
            script_routes: self.script_routes.clone(),
            target_slots: targets.iter().map(|target| TargetSlot::of(target)).collect(),
            slots: if self.config.affinity.is_some() { slots.collect() } else { IdMap::default() },
            live: Arc::clone(&self.live),
            sleep: self.sleep.clone(),
            clients: self.clients.clone(),
            cookies: self.cookies.clone(),
            header_hash_table: self
                .header_hash_table
                .as_ref()
                .map(|_| members.header_hash_table(fail_open)),
            canary,
            expected,
            agent_slots: AgentSlots::of(&targets),
            tiers,
            fail_open,
            several_primaries: self.several_primaries.clone(),
            sequence: Arc::new(CachePadded::new(AtomicU64::new(first_turn()))),
            subset: Some(Box::new(SubsetInfo {
                subset: subset.clone(),
                cache_name,
                // A filter that names the target binds the client to it for the whole pool.
                cookie_suffix: if subset.target.is_some() {
                    "".into()
                } else {
                    subset_suffix(hash)
                },
                hash,
                is_unmatched,
                whole: Arc::downgrade(self),
            })),
            subsets: Mutex::default(),
            targets,
            weights,
            slow_start_tenths: tenths,
            ..**self
        }
    }
}

/// Each part has a line of its own, and no part has a line feed. The name of a label is never empty.
fn cache_name(pool: &str, subset: &Subset) -> Box<str> {
    let target = subset.target.as_deref().map(|target| ("", target));
    let mut name = pool.to_owned();
    for (label, value) in subset.labels.iter().chain(target) {
        name.extend(["\n", label, "=", value]);
    }
    name.into()
}

/// A subset is built again after each change of its pool. If its turns always began at 0, its first target would
/// get more than its share.
fn first_turn() -> u64 {
    static BUILT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    SplitMix64::new(BUILT.fetch_add(1, Relaxed)).below(u32::MAX.into())
}
