//! Jittered delays for probes and retries.

use std::time::Duration;

use evenkeel_types::Backoff;

/// The maximum delay of a target's first probe: short enough to learn health quickly at start-up,
/// but spread so that probes do not all start at once.
pub const MAX_FIRST_PROBE_DELAY: Duration = Duration::from_millis(100);

/// The pause before the next probe: `interval` ± 10 %, chosen uniformly by `random`, so that the
/// probes of many targets and many balancers do not synchronise.
pub fn probe_delay(interval: Duration, random: u64) -> Duration {
    let tenth = interval / 10;
    (interval - tenth).saturating_add(random_fraction(tenth.saturating_mul(2), random))
}

/// The pause before a target's first probe: less than `interval` and [`MAX_FIRST_PROBE_DELAY`],
/// chosen uniformly by `random`.
pub fn first_probe_delay(interval: Duration, random: u64) -> Duration {
    random_fraction(interval.min(MAX_FIRST_PROBE_DELAY), random)
}

/// The delay before the nth retry, counted from 1. The upper bound starts at `base`, doubles with
/// each retry, and is capped at ten times `base`. `random` picks uniformly below it ("full
/// jitter"), so clients that failed together do not retry together.
pub fn retry_delay(base: Duration, nth: u32, random: u64) -> Duration {
    let backoff = Backoff::doubling(base, base.saturating_mul(10));
    random_fraction(backoff.delay(nth.saturating_sub(1)), random)
}

/// `random` / 2^64 of `whole`, rounded down.
fn random_fraction(whole: Duration, random: u64) -> Duration {
    // A Duration has less than 2^94 nanoseconds, so the top 32 random bits fit into 128 bits with
    // it.
    let nanos = (whole.as_nanos() * u128::from(random >> 32)) >> 32;
    let seconds = u64::try_from(nanos / 1_000_000_000).unwrap_or(u64::MAX);
    Duration::new(seconds, (nanos % 1_000_000_000) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn delays_at_extreme_random_values() {
        let second = Duration::from_secs(1);
        assert_eq!(probe_delay(second, 0), Duration::from_millis(900));
        assert!(probe_delay(second, u64::MAX) > Duration::from_micros(1_099_999));
        assert_eq!(probe_delay(Duration::ZERO, 7), Duration::ZERO);
        assert_eq!(first_probe_delay(second, 0), Duration::ZERO);
        assert!(first_probe_delay(second, u64::MAX) > Duration::from_micros(99_999));
        assert!(first_probe_delay(Duration::from_millis(5), u64::MAX) < Duration::from_millis(5));
        assert_eq!(first_probe_delay(second, u64::MAX / 2), Duration::from_nanos(49_999_999));
    }

    #[test]
    fn retries_wait_longer_each_time_up_to_ten_times_the_first() {
        let base = Duration::from_millis(10);
        let longest = |nth| retry_delay(base, nth, u64::MAX).as_micros().div_ceil(1000);
        assert_eq!([1, 2, 3, 4, 5, 6, u32::MAX].map(longest), [10, 20, 40, 80, 100, 100, 100]);
        assert_eq!(retry_delay(base, 3, 0), Duration::ZERO, "or not at all");
        assert_eq!(retry_delay(Duration::ZERO, 3, u64::MAX), Duration::ZERO);
        assert!(retry_delay(Duration::MAX, 9, u64::MAX) <= Duration::MAX);
    }

    proptest! {
        #[test]
        fn delays_stay_within_their_range(seconds: u64, nanos in 0u32..1_000_000_000, random: u64) {
            let interval = Duration::new(seconds, nanos);
            let delay = probe_delay(interval, random);
            prop_assert!(delay >= interval - interval / 10);
            prop_assert!(delay <= interval.saturating_add(interval / 10));
            prop_assert!(first_probe_delay(interval, random) <= interval.min(MAX_FIRST_PROBE_DELAY));
        }
    }
}
