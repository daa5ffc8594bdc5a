//! Latencies in narrow buckets, from which percentiles are read.
//!
//! As in HdrHistogram, each power of two is a group of [`STEPS`] buckets of equal width. A
//! percentile is the lower limit of its bucket, so it is at most 1/33 below the exact value and
//! never above it. That also holds for sums and differences of distributions, for which no maximum
//! is known.

use std::sync::OnceLock;

use super::Counter;

/// The buckets of a group.
const STEPS: usize = 32;
/// The first group covers 0 to 31 µs, and each further one a power of two.
const GROUPS: usize = 32;
/// Longer latencies, of more than 19 hours, count as this one.
const MAX_US: u64 = ((STEPS as u64) << (GROUPS - 1)) - 1;

type Group = OnceLock<Box<[Counter; STEPS]>>;

/// What one worker counts. A group is allocated with its first latency, because most targets use
/// few of them: 512 bytes for the table and 256 for each group, 8.5 KiB at most.
#[derive(Debug, Default)]
pub(super) struct DistributionCounters(OnceLock<Box<[Group; GROUPS]>>);

impl DistributionCounters {
    /// Counts one latency. Only for the owning worker.
    #[inline]
    pub(super) fn record(&self, us: u64) {
        if let Some(counter) = self.counter(bucket_of(us)) {
            counter.add(1);
        }
    }

    /// The counter of a bucket, allocated if necessary; `None` if there is no such bucket.
    #[inline]
    pub(super) fn counter(&self, bucket: usize) -> Option<&Counter> {
        let group = self.0.get_or_init(Box::default).get(bucket / STEPS)?;
        Some(&group.get_or_init(Box::default)[bucket % STEPS])
    }

    /// The allocated buckets, with their numbers.
    pub(super) fn buckets(&self) -> impl Iterator<Item = (usize, &Counter)> {
        self.groups().flat_map(|(number, group)| (number * STEPS..).zip(group))
    }

    pub(super) fn add_to(&self, sum: &mut Distribution) {
        for (number, group) in self.groups() {
            sum.add_group(number, group.iter().map(Counter::read));
        }
    }

    fn groups(&self) -> impl Iterator<Item = (usize, &[Counter; STEPS])> {
        let all = self.0.get().into_iter().flat_map(|groups| groups.iter().enumerate());
        all.filter_map(|(number, group)| Some((number, &**group.get()?)))
    }
}

/// A set of latencies, precise enough for percentiles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Distribution {
    /// The groups in use, sorted by their numbers.
    groups: Vec<(usize, [u64; STEPS])>,
}

impl Distribution {
    /// Adds the latencies of another one.
    pub fn add(&mut self, other: &Self) {
        for (number, counts) in &other.groups {
            self.add_group(*number, counts.iter().copied());
        }
    }

    /// The latencies that an earlier reading of the same counters did not have.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let mut new = self.clone();
        for (number, earlier) in &before.groups {
            if let Ok(index) = new.position(*number) {
                let counts = new.groups[index].1.iter_mut().zip(earlier);
                counts.for_each(|(count, earlier)| *count = count.saturating_sub(*earlier));
            }
        }
        new
    }

    /// The latency that `percent` of all do not exceed (nearest rank), in microseconds; 0 if there
    /// are none. It is at most 3.1% too low, and never too high.
    pub fn percentile_us(&self, percent: u8) -> u64 {
        let total: u128 = self.buckets().map(|(_, count)| u128::from(count)).sum();
        let rank = (total * u128::from(percent)).div_ceil(100).max(1);
        let mut seen = 0;
        let found = self.buckets().find(|(_, count)| {
            seen += u128::from(*count);
            seen >= rank
        });
        found.map_or(0, |(bucket, _)| lower_limit_us(bucket))
    }

    /// How many latencies do not exceed this one, at the precision of a bucket.
    pub fn count_up_to(&self, us: u64) -> u64 {
        let within = self.buckets().take_while(|(bucket, _)| *bucket <= bucket_of(us));
        within.map(|(_, count)| count).sum()
    }

    fn buckets(&self) -> impl Iterator<Item = (usize, u64)> {
        self.groups.iter().flat_map(|(number, counts)| (number * STEPS..).zip(*counts))
    }

    fn position(&self, number: usize) -> Result<usize, usize> {
        self.groups.binary_search_by_key(&number, |(number, _)| *number)
    }

    fn add_group(&mut self, number: usize, counts: impl Iterator<Item = u64>) {
        let index = self.position(number).unwrap_or_else(|index| {
            self.groups.insert(index, (number, [0; STEPS]));
            index
        });
        let sums = self.groups[index].1.iter_mut().zip(counts);
        sums.for_each(|(sum, count)| *sum = sum.saturating_add(count));
    }
}

impl FromIterator<u64> for Distribution {
    /// From latencies in microseconds.
    fn from_iter<I: IntoIterator<Item = u64>>(latencies: I) -> Self {
        let counters = DistributionCounters::default();
        latencies.into_iter().for_each(|us| counters.record(us));
        let mut sum = Self::default();
        counters.add_to(&mut sum);
        sum
    }
}

#[inline]
fn bucket_of(us: u64) -> usize {
    let us = us.min(MAX_US);
    let shift = (us | STEPS as u64).ilog2() - STEPS.ilog2();
    shift as usize * STEPS + (us >> shift) as usize
}

fn lower_limit_us(bucket: usize) -> u64 {
    let shift = (bucket / STEPS).saturating_sub(1);
    ((bucket - shift * STEPS) as u64) << shift
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    /// Up to 300 latencies of any magnitude: all equal, close together, or far apart.
    fn latencies(random: &mut SplitMix64) -> Vec<u64> {
        let magnitudes = [random.below(35), random.below(35)];
        let base = random.below(1 << magnitudes[0]);
        let count = 1 + random.below(300);
        let latency = |_| {
            let spread = random.below(magnitudes[1] + 1);
            base + random.below(1 << spread)
        };
        (0..count).map(latency).collect()
    }

    #[track_caller]
    fn assert_close(distribution: &Distribution, mut exact: Vec<u64>, seed: u64) {
        exact.sort_unstable();
        for percent in [1, 50, 90, 99, 100] {
            let expected = exact[(exact.len() * usize::from(percent)).div_ceil(100) - 1];
            let shown = distribution.percentile_us(percent);
            assert!(
                shown <= expected && (expected - shown) * 33 <= expected,
                "seed {seed}: p{percent} is {shown}, not {expected}"
            );
        }
    }

    #[test]
    fn percentiles_of_sums_and_differences_are_close_and_never_too_high() {
        for seed in 0..500 {
            let mut random = SplitMix64::new(seed);
            let earlier = latencies(&mut random);
            let later = latencies(&mut random);
            let before: Distribution = earlier.iter().copied().collect();
            let mut all = before.clone();
            all.add(&later.iter().copied().collect());
            assert_close(&all, [&earlier[..], &later[..]].concat(), seed);
            assert_close(&all.since(&before), later, seed);
            assert_close(&before, earlier, seed);
            assert_eq!(all.since(&all).percentile_us(99), 0);
        }
    }

    #[test]
    fn buckets_are_adjacent_and_bounded() {
        for bucket in 1..GROUPS * STEPS {
            let limit = lower_limit_us(bucket);
            assert_eq!([bucket_of(limit - 1), bucket_of(limit)], [bucket - 1, bucket]);
        }
        assert_eq!(bucket_of(u64::MAX), GROUPS * STEPS - 1);
    }

    /// `distribution.N` in an upgrade identifies a bucket by its number.
    #[test]
    fn bucket_numbers_are_frozen() {
        assert_eq!([0, 63, 64, 1_000, 1_700_000].map(bucket_of), [0, 63, 64, 190, 531]);
    }

    #[test]
    fn only_groups_in_use_take_memory() {
        let counters = DistributionCounters::default();
        assert!(counters.0.get().is_none());
        (1_100..4_000).for_each(|us| counters.record(us));
        assert_eq!(counters.groups().count(), 2);
    }
}
