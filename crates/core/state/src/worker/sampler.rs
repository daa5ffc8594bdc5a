//! Selects a few requests in each tick, however many there are.

use std::cell::Cell;

use evenkeel_types::SplitMix64;

/// After this many samples in one tick, the distance between samples grows.
const SAMPLES_PER_TICK: u64 = 8;

/// Selects one request in `stride`, at random distances, so that a client that repeats a sequence of
/// requests is sampled evenly.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The requests to skip before the next sample.
    skip: Cell<u64>,
    stride: Cell<u64>,
    /// The samples of this tick.
    taken: Cell<u64>,
    seed: Cell<u64>,
}

impl Sampler {
    /// Counts a request. If it is selected, returns how many requests it stands for.
    #[inline]
    pub(super) fn select(&self) -> Option<u64> {
        let Some(skip) = self.skip.get().checked_sub(1) else { return Some(self.take()) };
        self.skip.set(skip);
        None
    }

    /// Samples more often if the last tick had few samples.
    pub(super) fn tick(&self) {
        let taken = self.taken.take();
        if taken < SAMPLES_PER_TICK / 2 {
            self.stride.set(self.stride.get() / 2);
            self.skip.set(self.skip.get() / 2);
        }
    }

    #[cold]
    fn take(&self) -> u64 {
        let weight = self.stride.get().max(1);
        self.taken.set(self.taken.get() + 1);

        let has_enough = self.taken.get().is_multiple_of(SAMPLES_PER_TICK);
        let stride = if has_enough { weight * 2 } else { weight };
        self.stride.set(stride);

        self.seed.set(SplitMix64::new(self.seed.get()).next_u64());
        self.skip.set(self.seed.get() % (2 * stride - 1));
        weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_estimate_each_kind_of_a_repeating_sequence() {
        for per_tick in [2, 64, 10_000] {
            let sampler = Sampler::default();
            let mut estimates = [0; 2];
            let mut samples = 0;

            for _ in 0..200 {
                for number in 0..per_tick {
                    let weight = sampler.select();
                    estimates[number % 2] += weight.unwrap_or(0) as usize;
                    samples += u64::from(weight.is_some());
                }
                sampler.tick();
            }

            assert!(samples <= 200 * SAMPLES_PER_TICK, "{samples}");
            let expected = per_tick * 80..=per_tick * 120;
            assert!(estimates.iter().all(|sum| expected.contains(sum)), "{estimates:?}");
        }
    }
}
