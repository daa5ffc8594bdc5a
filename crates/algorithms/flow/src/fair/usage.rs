//! How much of a pool's time each client has recently used.
//!
//! The times are in a count-min sketch, so the memory does not depend on the number of clients, and no
//! client pushes another out. Workers share it without a lock.

use std::time::Duration;

use super::known::KnownClients;
use super::times::{DecayingTime, MAX_CHARGE, RunningTime};
use super::{Consumer, hash};

/// A flood of addresses adds about 0.4 % to each cell, which is well below [`EQUAL_BELOW_PERCENT`].
const CELLS: usize = 1_024;
/// Otherwise each visitor would queue behind every client that has used nothing yet.
const EQUAL_BELOW_PERCENT: u8 = 2;
/// Below this share, strangers are equal to known clients. Otherwise a pool that known clients fill would
/// never serve a new one.
const STRANGERS_EQUAL_PERCENT: u8 = 10;
/// The strangers' share counts only above this, since ordinary first-time visitors add up too.
const STRANGERS_FREE_PERCENT: u8 = 25;

/// What the clients of a pool have used.
#[derive(Debug)]
pub struct ClientUsage {
    seed: u64,
    cells: Box<[UsedTime]>,
    of_strangers: DecayingTime,
    total: UsedTime,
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

#[derive(Debug, Default)]
struct UsedTime {
    ended: DecayingTime,
    running: RunningTime,
}

impl ClientUsage {
    /// Clients do not know `seed`, so they cannot choose addresses that share the cells of another.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            cells: (0..CELLS).map(|_| UsedTime::default()).collect(),
            of_strangers: DecayingTime::default(),
            total: UsedTime::default(),
            known: KnownClients::default(),
        }
    }

    /// Records that a request begins to hold a target. Its time counts from now on.
    pub fn begin(&self, consumer: Consumer, now: Duration) {
        self.sums(consumer).for_each(|sum| sum.running.begin(now));
    }

    /// Records the end of a request for which [`Self::begin`] was called at `begun`.
    pub fn end(&self, consumer: Consumer, begun: Duration, now: Duration) {
        self.sums(consumer).for_each(|sum| sum.running.end(begun));
        self.charge(consumer, now.saturating_sub(begun), now);
    }

    /// Records that a request has held a target for this time.
    pub(super) fn charge(&self, consumer: Consumer, time: Duration, now: Duration) {
        let time_us = time.min(MAX_CHARGE).as_micros() as u64;

        self.sums(consumer).for_each(|sum| sum.ended.add(time_us, now));
        if !self.is_known(consumer, now) {
            self.of_strangers.add(time_us, now);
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

    /// The sums that a client's time counts in.
    fn sums(&self, consumer: Consumer) -> impl Iterator<Item = &UsedTime> {
        let own = [consumer.network, consumer.address].into_iter().flat_map(|key| self.cells(key));
        own.chain([&self.total])
    }

    fn cells(&self, key: u64) -> [&UsedTime; 2] {
        let hash = self.mix(key);
        [hash, hash >> 32].map(|bits| &self.cells[bits as usize % CELLS])
    }

    fn mix(&self, key: u64) -> u64 {
        hash(&key.to_le_bytes(), self.seed)
    }
}

impl UsedTime {
    fn get(&self, now: Duration) -> u64 {
        self.ended.get(now) + self.running.get(now)
    }
}
