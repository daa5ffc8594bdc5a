//! The budgets of all clients, shared by all workers.
//!
//! Each client has one 64-bit word: a 28-bit fingerprint, and the TAT at which its budget is full
//! again ([`GcraClock`]). An allowed request replaces the word by compare-and-swap. A rejected one
//! only reads it, so a flood causes no writes. Once the TAT has passed, the entry is equivalent to
//! an empty one, and any client may take it.
//!
//! If two workers see a new client just as an entry becomes free, they may choose different
//! entries. The client then gets one extra request, and no more.

use std::hint::black_box;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::atomic::AtomicU64;
use crate::gcra::{GcraClock, TICKS_PER_REQUEST};
use crate::key::RateLimitKey;
use crate::rate::Quota;

/// The bits that hold the TAT. It wraps around after 4 billion requests of one client.
const TAT_MASK: u64 = (1 << 36) - 1;

/// Buckets per level: together 19 MiB, for 2.4 million clients with a used budget.
const LEVEL_SIZES: [usize; LEVELS] = [1 << 6, 1 << 9, 1 << 12, 1 << 15, 1 << 18];
const LEVELS: usize = 5;
/// How many levels are small enough to stay in the CPU cache.
const CACHED_LEVELS: usize = 2;

/// The clients that have used some of their budgets.
///
/// Most limits have few clients at a time: the first level takes 4 KiB. The next one, which is
/// eight times as large, is added once a client finds no room.
#[derive(Debug)]
pub struct BudgetTable {
    levels: [Level; LEVELS],
    evictions: AtomicU64,
}

#[derive(Debug)]
struct Level {
    /// A power of two.
    size: usize,
    buckets: OnceLock<Box<[Bucket]>>,
}

/// The entries that a client can occupy on one level: one cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Bucket([AtomicU64; 8]);

/// What one client has used of its budget, independent of any clock. It is valid in every table
/// whose keys come from the same seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsedBudget {
    /// The level of its entry.
    pub level: u8,
    /// The known bits of the client's key: its fingerprint, and its bucket on that level.
    pub key: u64,
    /// In sixteenths of a request.
    pub ticks: u64,
}

/// An entry as it was read.
struct EntrySnapshot<'t> {
    entry: &'t AtomicU64,
    word: u64,
    /// How many ticks its TAT is ahead; 0 if the budget is full or the entry is empty.
    ahead: u64,
    /// Whether the entry belongs to the client being looked up.
    is_own: bool,
}

impl Default for BudgetTable {
    fn default() -> Self {
        Self::of(LEVEL_SIZES)
    }
}

impl BudgetTable {
    fn of(sizes: [usize; LEVELS]) -> Self {
        Self {
            levels: sizes.map(|size| Level { size, buckets: OnceLock::new() }),
            evictions: AtomicU64::default(),
        }
    }

    /// Takes one request from a client's budget.
    ///
    /// # Errors
    /// If the budget is exhausted, the time until the next request is allowed.
    #[inline]
    pub fn take(
        &self,
        pace: &GcraClock,
        client: RateLimitKey,
        now: Duration,
    ) -> Result<(), Duration> {
        let tick = pace.tick(now);
        loop {
            let slot = self.find(pace, client, tick);
            let used = if slot.is_own { slot.ahead } else { 0 };
            if used > pace.burst_tolerance {
                let excess = used.saturating_sub(pace.tolerance(now));
                if excess > 0 {
                    return Err(pace.ticks_to_duration(excess));
                }
            }
            let next =
                fingerprint(client) | (tick.wrapping_add(used + TICKS_PER_REQUEST) & TAT_MASK);
            // Relaxed is enough: no other memory access depends on this word.
            if slot.entry.compare_exchange(slot.word, next, Relaxed, Relaxed).is_ok() {
                if !slot.is_own && slot.ahead > 0 {
                    self.evictions.fetch_add(1, Relaxed);
                }
                return Ok(());
            }
        }
    }

    /// Takes requests that another node has admitted, into debt if necessary.
    pub fn charge(&self, pace: &GcraClock, client: RateLimitKey, count: u32, now: Duration) {
        let tick = pace.tick(now);
        loop {
            let slot = self.find(pace, client, tick);
            let used = if slot.is_own { slot.ahead } else { 0 };
            let used = (used + u64::from(count) * TICKS_PER_REQUEST).min(pace.max_used.max(used));
            let next = fingerprint(client) | (tick.wrapping_add(used) & TAT_MASK);
            if slot.entry.compare_exchange(slot.word, next, Relaxed, Relaxed).is_ok() {
                self.evictions.fetch_add(u64::from(!slot.is_own && slot.ahead > 0), Relaxed);
                return;
            }
        }
    }

    /// Gives a client its whole budget back.
    pub fn reset(&self, pace: &GcraClock, client: RateLimitKey, now: Duration) {
        let slot = self.find(pace, client, pace.tick(now));
        if slot.is_own {
            slot.entry.store(0, Relaxed);
        }
    }

    /// How many requests a client may make now. Takes none of them.
    ///
    /// # Errors
    /// Like [`BudgetTable::take`].
    pub fn remaining(
        &self,
        pace: &GcraClock,
        client: RateLimitKey,
        now: Duration,
    ) -> Result<u32, Duration> {
        let slot = self.find(pace, client, pace.tick(now));
        let used = if slot.is_own { slot.ahead } else { 0 };
        let tolerance = pace.tolerance(now);
        match tolerance.checked_sub(used) {
            Some(room) => Ok((room / TICKS_PER_REQUEST + 1) as u32),
            None => Err(pace.ticks_to_duration(used - tolerance)),
        }
    }

    /// How long the request that was just [taken](Self::take) must wait for its turn.
    pub fn delay(&self, pace: &GcraClock, client: RateLimitKey, now: Duration) -> Duration {
        let slot = self.find(pace, client, pace.tick(now));
        let used = if slot.is_own { slot.ahead } else { 0 };
        let wait = pace.time_until(used.saturating_sub(pace.burst_ticks()), now);

        // Other nodes may have charged the client meanwhile.
        wait.min(pace.max_delay())
    }

    /// Changes the quota and the [longest delay](GcraClock::delayed), and returns the new clock.
    /// Used budget stays used, capped at what they allow.
    pub fn set_quota(
        &self,
        old: &GcraClock,
        quota: Quota,
        max_delay: Duration,
        now: Duration,
    ) -> GcraClock {
        let new = old.with_quota(quota, max_delay, now);
        let tick = old.tick(now);
        let cut = |word: u64| {
            let is_too_much = ahead(word, tick, old.max_valid_ahead) > new.max_used;
            is_too_much.then(|| (word & !TAT_MASK) | (tick.wrapping_add(new.max_used) & TAT_MASK))
        };
        for bucket in self.levels.iter().filter_map(|level| level.buckets.get()).flatten() {
            for entry in &bucket.0 {
                // An error means that the entry needed no capping.
                let _ = entry.try_update(Relaxed, Relaxed, cut);
            }
        }
        new
    }

    /// The clients that have used some of their budgets.
    pub fn used(&self, pace: &GcraClock, now: Duration) -> Vec<UsedBudget> {
        let tick = pace.tick(now);
        let mut used = Vec::new();
        for (level, Level { buckets, .. }) in (0..).zip(&self.levels) {
            for (index, bucket) in (0_u64..).zip(buckets.get().into_iter().flatten()) {
                for word in bucket.0.iter().map(|entry| entry.load(Relaxed)) {
                    let ticks = ahead(word, tick, pace.max_valid_ahead);
                    if word != 0 && ticks > 0 {
                        used.push(UsedBudget { level, key: (word & !TAT_MASK) | index, ticks });
                    }
                }
            }
        }
        used
    }

    /// Enters a budget from another table, capped at what it can be here. Call it before the table is used,
    /// or the client may get two entries.
    pub fn restore(&self, pace: &GcraClock, used: UsedBudget, now: Duration) {
        let Some(levels) = self.levels.get(..=usize::from(used.level)) else { return };
        let client = RateLimitKey(used.key);
        let tick = pace.tick(now);
        // A lookup stops at the first level that is not allocated, so allocate the lower ones too.
        let mut entries = &[][..];
        for level in levels {
            entries = &level.bucket(client).0[..];
        }
        let mut slots = entries.iter().map(|entry| EntrySnapshot::read(entry, client, pace, tick));
        if let Some(slot) = slots.find(|slot| slot.is_own || slot.ahead == 0) {
            let full_at = tick.wrapping_add(used.ticks.min(pace.max_used));
            slot.entry.store(fingerprint(client) | (full_at & TAT_MASK), Relaxed);
        }
    }

    /// How many clients were evicted, losing their used budget, because the table was full.
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    /// The client's own entry, or else the one that it gets: a free one, or that of the client that
    /// has used least.
    fn find(&self, pace: &GcraClock, client: RateLimitKey, tick: u64) -> EntrySnapshot<'_> {
        let read = |entry| EntrySnapshot::read(entry, client, pace, tick);
        // The large levels are not in the CPU cache. Touch their lines first, so that they load in
        // parallel while the small levels are searched.
        for level in
            self.levels[CACHED_LEVELS..].iter().take_while(|level| level.buckets.get().is_some())
        {
            black_box(level.bucket(client).0[0].load(Relaxed));
        }
        let mut best = read(&self.levels[0].bucket(client).0[0]);
        for level in &self.levels {
            if best.ahead == 0 && level.buckets.get().is_none() {
                break;
            }
            for slot in level.bucket(client).0.iter().map(read) {
                if slot.is_own {
                    return slot;
                }
                if slot.ahead < best.ahead {
                    best = slot;
                }
            }
        }
        best
    }
}

impl<'t> EntrySnapshot<'t> {
    fn read(entry: &'t AtomicU64, client: RateLimitKey, pace: &GcraClock, tick: u64) -> Self {
        let word = entry.load(Relaxed);
        let ahead = ahead(word, tick, pace.max_valid_ahead);
        let is_own = word & !TAT_MASK == fingerprint(client);
        Self { entry, word, ahead, is_own }
    }
}

impl Level {
    /// The client's bucket on this level. The level is allocated on first use.
    fn bucket(&self, client: RateLimitKey) -> &Bucket {
        let make = || (0..self.size).map(|_| Bucket::default()).collect();
        &self.buckets.get_or_init(make)[client.0 as usize & (self.size - 1)]
    }
}

/// The part of a client's key that is stored in its entry. The bucket index covers further bits.
fn fingerprint(client: RateLimitKey) -> u64 {
    client.0 & !TAT_MASK
}

/// How many ticks the TAT in `word` is ahead of the clock.
fn ahead(word: u64, tick: u64, farthest: u64) -> u64 {
    let ahead = word.wrapping_sub(tick) & TAT_MASK;
    if ahead > farthest { 0 } else { ahead }
}

#[cfg(test)]
mod interleavings;
#[cfg(test)]
mod tests;
