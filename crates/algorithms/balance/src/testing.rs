//! Helpers for the tests of all algorithms.

use std::cell::Cell;

use proptest::test_runner::{Config, RngSeed};

use crate::candidate::{Candidate, TargetIndex};
use crate::member::Member;
use crate::pick_context::{Loads, PickContext};

/// Fixed loads that count how often they are read.
#[derive(Debug)]
pub(crate) struct FakeLoads {
    open: Vec<bool>,
    pub(crate) in_flight: Vec<u32>,
    pub(crate) latency_us: Vec<u32>,
    history: crate::ResponseHistory,
    reads: Cell<u64>,
}

impl FakeLoads {
    pub(crate) fn idle(targets: usize) -> Self {
        Self {
            open: vec![true; targets],
            in_flight: vec![0; targets],
            latency_us: vec![0; targets],
            history: crate::ResponseHistory::default(),
            reads: Cell::new(0),
        }
    }

    /// Builds loads from `(weight, in flight, admitted)` per target, and also returns the weights.
    pub(crate) fn of(targets: &[(u16, u32, bool)]) -> (Vec<u16>, Self) {
        let (open, in_flight) = targets.iter().map(|&(_, load, admitted)| (admitted, load)).unzip();
        let weights = targets.iter().map(|target| target.0).collect();
        (weights, Self { open, in_flight, ..Self::idle(targets.len()) })
    }

    pub(crate) fn close(&mut self, slot: u32) {
        self.open[slot as usize] = false;
    }

    pub(crate) fn is_open(&self, slot: TargetIndex) -> bool {
        self.open[slot.0 as usize]
    }

    /// How many reads there were since the last call.
    pub(crate) fn reads(&self) -> u64 {
        self.reads.take()
    }

    fn count_read<T>(&self, response: T) -> T {
        self.reads.set(self.reads.get() + 1);
        response
    }
}

impl Loads for FakeLoads {
    fn history(&self, _: TargetIndex) -> Option<&crate::ResponseHistory> {
        Some(&self.history)
    }

    fn admits(&self, slot: TargetIndex) -> bool {
        self.count_read(self.is_open(slot))
    }

    fn in_flight(&self, slot: TargetIndex) -> u32 {
        self.count_read(self.in_flight[slot.0 as usize])
    }

    fn in_flight_in_all(&self) -> u64 {
        self.count_read(self.in_flight.iter().map(|&count| u64::from(count)).sum())
    }

    fn latency_us(&self, slot: TargetIndex) -> u32 {
        self.count_read(self.latency_us[slot.0 as usize])
    }
}

/// A ticket whose parts are all `n`: the least entropy that a caller can provide.
pub(crate) fn ticket(n: u64) -> PickContext {
    PickContext { sequence: n, hash: n, random: n }
}

/// Available candidates with the same priority and the keys 0, 1, 2, …
pub(crate) fn pool(weights: &[u16]) -> Vec<Candidate> {
    let candidate = |(key, &weight)| Candidate { key, weight, priority: 0, available: true };
    (0..).zip(weights).map(candidate).collect()
}

/// The members of [`pool`].
pub(crate) fn members(weights: &[u16]) -> Vec<Member> {
    (0..)
        .zip(weights)
        .map(|(slot, &weight)| Member { slot: TargetIndex(slot), key: slot.into(), weight })
        .collect()
}

/// How often each of `targets` slots is chosen in `picks` calls of `pick`, which gets their
/// numbers.
pub(crate) fn shares(
    targets: usize,
    picks: u64,
    mut pick: impl FnMut(u64) -> Option<TargetIndex>,
) -> Vec<u64> {
    let mut counts = vec![0; targets];
    for n in 0..picks {
        counts[pick(n).unwrap().0 as usize] += 1;
    }
    counts
}

/// A fixed seed, so that the cases are always the same.
pub(crate) fn cases(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(0x4556_454e),
        failure_persistence: None,
        ..Config::default()
    }
}
