//! How much of a pool's time each client has recently used.
//!
//! The times are in a count-min sketch, so the memory does not depend on the number of clients, and no
//! client pushes another out. Workers share it without a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::known::KnownClients;
use super::{Consumer, hash};

/// A flood of addresses adds about 0.4 % to each cell, which is well below [`EQUAL_BELOW_PERCENT`].
const CELLS: usize = 1_024;
const HALF_LIFE: Duration = Duration::from_secs(10);
/// A long wait for a target is charged when it ends, and must not outweigh all recent requests.
const MAX_CHARGE: Duration = Duration::from_secs(30);
/// Otherwise each visitor would queue behind every client that has used nothing yet.
const EQUAL_BELOW_PERCENT: u8 = 2;
/// Below this share, strangers are equal to known clients. Otherwise a pool that known clients fill would
/// never serve a new one.
const STRANGERS_EQUAL_PERCENT: u8 = 10;
/// The strangers' share counts only above this, since ordinary first-time visitors add up too.
const STRANGERS_FREE_PERCENT: u8 = 25;
const TIME_BITS: u32 = 40;

/// What the clients of a pool have used.
#[derive(Debug)]
pub struct ClientUsage {
    seed: u64,
    cells: Box<[DecayingTime]>,
    of_strangers: DecayingTime,
    total: DecayingTime,
    known: KnownClients,
}

/// How a pool regards a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientClass {
    /// The client is known, and its share is too small to count.
    Light,
    /// The client is known, and it or its network has used a share that counts.
    Heavy,
    /// The pool has not served the client.
    Stranger,
}

/// A place in the order; the lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The share of a known client's network or pass, or that of all strangers.
    group_percent: u8,
    goes_after_known: bool,
    /// The share of a known client's address, or that of a stranger's network.
    own_percent: u8,
}

/// Microseconds that halve with each [`HALF_LIFE`]. The upper bits have the period of the last change.
#[derive(Debug, Default)]
struct DecayingTime(AtomicU64);

impl ClientUsage {
    /// Clients do not know `seed`, so they cannot choose addresses that share the cells of another.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            cells: (0..CELLS).map(|_| DecayingTime::default()).collect(),
            of_strangers: DecayingTime::default(),
            total: DecayingTime::default(),
            known: KnownClients::default(),
        }
    }

    /// Records that a request has held a target for this time.
    pub fn charge(&self, consumer: Consumer, time: Duration, now: Duration) {
        let time_us = time.min(MAX_CHARGE).as_micros() as u64;

        self.total.add(time_us, now);
        if !self.is_known(consumer, now) {
            self.of_strangers.add(time_us, now);
        }
        for cell in [consumer.network, consumer.address].into_iter().flat_map(|key| self.cells(key))
        {
            cell.add(time_us, now);
        }

        if !consumer.is_verified {
            self.known.insert(self.mix(consumer.address), now);
        }
    }

    /// How the pool regards a client at present.
    pub fn client_class(&self, consumer: Consumer, now: Duration) -> ClientClass {
        if !self.is_known(consumer, now) {
            ClientClass::Stranger
        } else if self.rank(consumer, now).group_percent > 0 {
            ClientClass::Heavy
        } else {
            ClientClass::Light
        }
    }

    pub(super) fn rank(&self, consumer: Consumer, now: Duration) -> Rank {
        let total = self.total.get(now).max(1);
        let percent = |time: u64| {
            let percent = (time * 100 / total).min(100) as u8;
            if percent < EQUAL_BELOW_PERCENT { 0 } else { percent }
        };
        let share = |key| {
            let [first, second] = self.cells(key);
            percent(first.get(now).min(second.get(now)))
        };

        let network = share(consumer.network);
        if self.is_known(consumer, now) {
            let own_percent = share(consumer.address);
            let group_percent = network.max(own_percent);
            return Rank { group_percent, goes_after_known: false, own_percent };
        }

        let strangers = percent(self.of_strangers.get(now));
        Rank {
            // A new address in a busy network does not go ahead of that network.
            group_percent: strangers.saturating_sub(STRANGERS_FREE_PERCENT).max(network),
            goes_after_known: strangers >= STRANGERS_EQUAL_PERCENT,
            own_percent: network,
        }
    }

    fn is_known(&self, consumer: Consumer, now: Duration) -> bool {
        consumer.is_verified || self.known.contains(self.mix(consumer.address), now)
    }

    fn cells(&self, key: u64) -> [&DecayingTime; 2] {
        let hash = self.mix(key);
        [hash, hash >> 32].map(|bits| &self.cells[bits as usize % CELLS])
    }

    fn mix(&self, key: u64) -> u64 {
        hash(&key.to_le_bytes(), self.seed)
    }
}

impl DecayingTime {
    const MAX_US: u64 = (1 << TIME_BITS) - 1;

    fn get(&self, now: Duration) -> u64 {
        Self::decay(self.0.load(Relaxed), now).1
    }

    fn add(&self, time_us: u64, now: Duration) {
        let _ = self.0.try_update(Relaxed, Relaxed, |bits| {
            let (period, before_us) = Self::decay(bits, now);
            Some(period << TIME_BITS | (before_us + time_us).min(Self::MAX_US))
        });
    }

    /// The current period, and what is left of the time by then.
    fn decay(bits: u64, now: Duration) -> (u64, u64) {
        let written = bits >> TIME_BITS;
        let period = (now.as_secs() / HALF_LIFE.as_secs()).clamp(written, u64::MAX >> TIME_BITS);

        let halvings = (period - written).min(TIME_BITS.into());
        (period, (bits & Self::MAX_US) >> halvings)
    }
}
