//! Exponential backoff.

use std::time::Duration;

/// Delays that grow by a factor, up to a limit. Callers keep the count or the last delay, since some
/// store it, and add the jitter that suits them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// What each delay is multiplied by.
    pub factor: u32,
    /// The longest delay. It also limits the first.
    pub max: Duration,
}

impl Backoff {
    /// With a factor of 2.
    pub const fn doubling(first: Duration, max: Duration) -> Self {
        Self { first, factor: 2, max }
    }

    /// The delay after this many earlier ones.
    pub fn delay(self, earlier: u32) -> Duration {
        self.first.saturating_mul(self.factor.saturating_pow(earlier)).min(self.max)
    }

    /// The delay that follows `previous`; the first if that is zero.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(self.factor).max(self.first).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_the_limit_and_never_overflow() {
        let seconds = Duration::from_secs;
        for (factor, max, expected) in
            [(2, 30, [5, 10, 20, 30]), (4, 99, [5, 20, 80, 99]), (2, 1, [1; 4])]
        {
            let backoff = Backoff { first: seconds(5), factor, max: seconds(max) };
            let mut previous = Duration::ZERO;
            for (earlier, delay) in (0..).zip(expected.map(seconds)) {
                assert_eq!(backoff.delay(earlier), delay);
                assert_eq!(backoff.after(previous), delay);
                previous = delay;
            }

            assert_eq!(backoff.delay(u32::MAX), backoff.max);
            assert_eq!(backoff.after(Duration::MAX), backoff.max);
        }
    }
}
