//! How long to wait before connecting again.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use evenkeel_types::Backoff;

const INITIAL_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(15);

/// Exponential backoff with full jitter, so that a thousand agents that have lost the same node do
/// not reconnect at the same moment.
#[derive(Debug, Default)]
pub(crate) struct ReconnectDelays {
    failures: u32,
}

impl ReconnectDelays {
    /// The next delay. `random` provides the jitter.
    pub(crate) fn next_delay(&mut self, random: u64) -> Duration {
        let max = Backoff::doubling(INITIAL_DELAY, MAX_DELAY).delay(self.failures);
        self.failures += 1;
        max.mul_f64((random >> 11) as f64 / (1_u64 << 53) as f64)
    }

    /// Resets the backoff after a successful attempt.
    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Random bits, not for cryptography.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_a_limit_and_use_their_whole_range() {
        let mut backoff = ReconnectDelays::default();
        let longest: Vec<u128> =
            (0..10).map(|_| backoff.next_delay(u64::MAX).as_millis()).collect();
        assert_eq!(longest, [100, 200, 400, 800, 1600, 3200, 6400, 12800, 15000, 15000]);
        assert_eq!(backoff.next_delay(0), Duration::ZERO);
        backoff.reset();
        assert_eq!(backoff.next_delay(1 << 63), INITIAL_DELAY / 2);
    }
}
