//! Latencies in coarse buckets, so that a record for each second stays small.

use crate::tally::Tally;

/// All latencies below 2¹⁰ µs share the first bucket.
const FIRST_POWER: u32 = 10;
/// Each further power of two has four buckets.
const STEP_BITS: u32 = 2;
/// Longer latencies, of more than 19 hours, count as this one.
const MAX_US: u64 = 1 << 36;

/// A range of latencies. Above a millisecond, its limits differ by at most a quarter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LatencyBucket(u8);

impl LatencyBucket {
    /// The bucket of a latency in microseconds.
    #[inline]
    pub fn of(us: u64) -> Self {
        if us < 1 << FIRST_POWER {
            return Self(0);
        }

        let us = us.min(MAX_US);
        let power = us.ilog2();
        let step = (us >> (power - STEP_BITS)) as u32 - (1 << STEP_BITS);
        Self((((power - FIRST_POWER) << STEP_BITS) + step + 1) as u8)
    }

    /// The position among the buckets.
    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }

    /// The shortest latency of the bucket.
    pub fn lower_limit_us(self) -> u64 {
        let Some(number) = u32::from(self.0).checked_sub(1) else { return 0 };

        let power = FIRST_POWER + (number >> STEP_BITS);
        let step = number % (1 << STEP_BITS);
        u64::from((1 << STEP_BITS) + step) << (power - STEP_BITS)
    }
}

/// How many requests had each latency.
pub type Latencies = Tally<LatencyBucket>;

impl Latencies {
    /// The latency that `percent` of all reach at most, rounded down to its bucket; 0 without any.
    pub fn percentile_us(&self, percent: u8) -> u64 {
        let mut rank = self.total().saturating_mul(percent.into()).div_ceil(100);

        for (bucket, count) in self.iter() {
            if rank <= count {
                return bucket.lower_limit_us();
            }
            rank -= count;
        }
        0
    }

    /// How many latencies are certainly longer than `us`.
    pub fn longer_than(&self, us: u64) -> u64 {
        self.count(|bucket| bucket.lower_limit_us() > us)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    #[test]
    fn a_bucket_is_at_most_a_fifth_below_its_latencies() {
        let mut random = SplitMix64::new(1);
        for _ in 0..10_000 {
            let us = 1024 + (random.below(MAX_US / 2) >> random.below(36));
            let lower = LatencyBucket::of(us).lower_limit_us();
            assert!((us * 4 / 5..=us).contains(&lower), "{us}: {lower}");
        }
        assert_eq!(LatencyBucket::of(u64::MAX).lower_limit_us(), MAX_US);
    }
}
