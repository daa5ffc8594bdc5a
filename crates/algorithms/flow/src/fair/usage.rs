//! How much of a pool's time each client has recently used.
//!
//! The times are in a count-min sketch, so the memory does not depend on the number of clients, and no
//! client pushes another out. Workers share it without a lock.

use std::time::Duration;

use super::backlog::Backlog;
use super::known::KnownClients;
use super::times::{DecayingTime, MAX_CHARGE, RunningTime};
use super::{Consumer, hash};

/// Beside a crawler with a hundred networks, fewer than one visitor in a thousand share all cells with it.
const CELLS: usize = 8_192;
const CELLS_PER_KEY: usize = 3;
/// A smaller share counts as none, so that the rejection of such a client shows that the pool is too small.
const EQUAL_BELOW_PERCENT: u8 = 2;
/// A client that does not keep requests in the queue may take this share. Otherwise the assets of a page
/// would queue behind every client that has used less.
const BURST_PERCENT: u8 = 15;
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
    backlog: Backlog,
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
            backlog: Backlog::new(CELLS),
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

    /// Records that a request has left the queue, with a target or without one.
    pub(super) fn record_wait(&self, consumer: Consumer, joined: Duration, now: Duration) {
        self.indices(consumer).for_each(|index| self.backlog.add(index, joined, now));
    }

    /// How the pool regards a client at present. Its waits do not count, since every client of a pool
    /// that is too small has them.
    pub fn client_class(&self, consumer: Consumer, now: Duration) -> ClientClass {
        if !self.is_known(consumer, now) {
            ClientClass::Stranger
        } else if self.share(consumer.network, now) > 0 || self.share(consumer.address, now) > 0 {
            ClientClass::Heavy
        } else {
            ClientClass::Light
        }
    }

    pub(super) fn rank(&self, consumer: Consumer, now: Duration) -> Rank {
        let network = self.share_with_waits(consumer.network, now);
        if self.is_known(consumer, now) {
            let own_percent = self.share_with_waits(consumer.address, now);
            let group_percent = network.max(own_percent);
            return Rank { group_percent, goes_after_known: false, own_percent };
        }

        let strangers = self.percent(self.of_strangers.get(now), now);
        Rank {
            // A new address in a busy network does not go ahead of that network.
            group_percent: strangers.saturating_sub(STRANGERS_FREE_PERCENT).max(network),
            goes_after_known: strangers >= STRANGERS_EQUAL_PERCENT,
            own_percent: network,
        }
    }

    fn share_with_waits(&self, key: u64, now: Duration) -> u8 {
        let waits = self.cells(key).map(|index| self.backlog.percent(index, now));
        let waits = waits.into_iter().fold(u8::MAX, u8::min);
        let used_us = self.used_us(key, now);
        let share = self.percent(used_us, now);

        // A client with many quick requests also waits all the time, and must stay ahead of a crawler.
        let permille = used_us * 1_000 / self.total.get(now).max(1);
        let waits = u64::from(waits).min(permille) as u8;

        if waits == 0 && share < BURST_PERCENT { 0 } else { share + waits }
    }

    /// The percentage of the pool's time that a network or an address has used.
    fn share(&self, key: u64, now: Duration) -> u8 {
        self.percent(self.used_us(key, now), now)
    }

    fn used_us(&self, key: u64, now: Duration) -> u64 {
        let times_us = self.cells(key).map(|index| self.cells[index].get(now));
        times_us.into_iter().fold(u64::MAX, u64::min)
    }

    fn percent(&self, time_us: u64, now: Duration) -> u8 {
        let percent = (time_us * 100 / self.total.get(now).max(1)).min(100) as u8;
        if percent < EQUAL_BELOW_PERCENT { 0 } else { percent }
    }

    fn is_known(&self, consumer: Consumer, now: Duration) -> bool {
        consumer.is_verified || self.known.contains(self.mix(consumer.address), now)
    }

    /// The sums that a client's time counts in.
    fn sums(&self, consumer: Consumer) -> impl Iterator<Item = &UsedTime> {
        self.indices(consumer).map(|index| &self.cells[index]).chain([&self.total])
    }

    /// The cells of a client's network and of its address.
    fn indices(&self, consumer: Consumer) -> impl Iterator<Item = usize> {
        [consumer.network, consumer.address].into_iter().flat_map(|key| self.cells(key))
    }

    fn cells(&self, key: u64) -> [usize; CELLS_PER_KEY] {
        let hash = self.mix(key);
        std::array::from_fn(|number| (hash >> (16 * number)) as usize % CELLS)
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
