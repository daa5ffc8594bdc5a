//! What shared rate limits need besides their tables: the requests that workers have admitted, and
//! the seed that the nodes have agreed on.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{LazyLock, OnceLock};

use crossbeam_utils::CachePadded;
use evenkeel_rate_limit::RateLimitKey;
use evenkeel_types::WorkerId;

use crate::clock::unix_time;

/// At 300,000 requests per second, a worker fills it in two rounds.
const RING_CAPACITY: usize = 1 << 15;

static SEED: LazyLock<[AtomicU64; 2]> = LazyLock::new(|| {
    let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
    [unix_time().cast_unsigned(), random].map(AtomicU64::new)
});

/// The secret seed of the keys of all shared limits. Of two, the lower one wins, so that a new node
/// takes that of the running ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedSeed {
    /// When it was drawn, in seconds since 1970.
    pub drawn_at: u64,
    /// The seed.
    pub value: u64,
}

impl SharedSeed {
    /// That of this process.
    #[inline]
    pub fn current() -> Self {
        Self { drawn_at: SEED[0].load(Relaxed), value: SEED[1].load(Relaxed) }
    }

    /// Makes it that of this process. Budgets under the former seed are never found again.
    pub fn adopt(self) {
        SEED[0].store(self.drawn_at, Relaxed);
        SEED[1].store(self.value, Relaxed);
    }
}

/// The admitted requests that other nodes have not been told yet.
#[derive(Debug)]
pub struct Sharing {
    rings: Box<[CachePadded<Ring>]>,
    /// Requests that a node was not told of, or was told too late.
    pub unshared: AtomicU64,
    /// How many other nodes are connected, and how many should be.
    pub peers: [AtomicUsize; 2],
}

/// A wait-free queue from one worker to the control plane.
#[derive(Debug, Default)]
struct Ring {
    /// The number of a limiter, and a client's key.
    entries: OnceLock<Box<[[AtomicU64; 2]]>>,
    written: AtomicUsize,
    read: AtomicUsize,
}

impl Sharing {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            rings: (0..workers).map(|_| CachePadded::default()).collect(),
            unshared: AtomicU64::new(0),
            peers: Default::default(),
        }
    }

    /// Only that worker may call it.
    #[inline]
    pub(crate) fn record(&self, worker: WorkerId, limiter: u64, client: RateLimitKey) {
        let ring = &self.rings[usize::from(worker.0)];
        let written = ring.written.load(Relaxed);
        if written.wrapping_sub(ring.read.load(Acquire)) == RING_CAPACITY {
            self.unshared.fetch_add(1, Relaxed);
            return;
        }
        let entries =
            ring.entries.get_or_init(|| (0..RING_CAPACITY).map(|_| Default::default()).collect());
        let [first, second] = &entries[written % RING_CAPACITY];
        first.store(limiter, Relaxed);
        second.store(client.0, Relaxed);
        ring.written.store(written.wrapping_add(1), Release);
    }

    /// Takes all requests, each with the [number](crate::RateLimiter::number) of its limiter. For one
    /// task only.
    pub fn drain(&self, mut take: impl FnMut(u64, RateLimitKey)) {
        for ring in &self.rings {
            let (read, written) = (ring.read.load(Relaxed), ring.written.load(Acquire));
            let Some(entries) = ring.entries.get() else { continue };
            for offset in 0..written.wrapping_sub(read) {
                let [limiter, client] = &entries[read.wrapping_add(offset) % RING_CAPACITY];
                take(limiter.load(Relaxed), RateLimitKey(client.load(Relaxed)));
            }
            ring.read.store(written, Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_is_taken_once_or_counted() {
        let sharing = Sharing::new(1);
        let mut taken = Vec::new();
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                (0..200_000).for_each(|n| sharing.record(WorkerId(0), n, RateLimitKey(!n)));
            });
            while !worker.is_finished() {
                sharing.drain(|limiter, client| taken.push((limiter, client)));
            }
        });
        sharing.drain(|limiter, client| taken.push((limiter, client)));
        assert!(
            taken.is_sorted_by(|a, b| a.0 < b.0)
                && taken.iter().all(|(limiter, client)| *limiter == !client.0)
        );
        assert_eq!(taken.len() as u64 + sharing.unshared.swap(0, Relaxed), 200_000);
        (0..=RING_CAPACITY).for_each(|_| sharing.record(WorkerId(0), 0, RateLimitKey(0)));
        assert_eq!(sharing.unshared.load(Relaxed), 1);
    }
}
