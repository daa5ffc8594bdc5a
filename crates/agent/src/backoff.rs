//! How long to wait before connecting again.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

const FIRST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_secs(15);

/// Pauses between attempts that fail: each is a random part of a time that doubles, so that a thousand agents that have lost
/// the same node do not come back at the same moment.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// The next pause; `random`: fresh bits.
    pub(crate) fn pause(&mut self, random: u64) -> Duration {
        let most = (FIRST * 2_u32.saturating_pow(self.failures.min(16))).min(LONGEST);
        self.failures += 1;
        most.mul_f64((random >> 11) as f64 / (1_u64 << 53) as f64)
    }

    /// An attempt has succeeded.
    pub(crate) fn succeed(&mut self) {
        self.failures = 0;
    }
}

/// Fresh bits, not for cryptography.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_use_their_whole_range() {
        let mut backoff = Backoff::default();
        let longest: Vec<u128> = (0..10).map(|_| backoff.pause(u64::MAX).as_millis()).collect();
        assert_eq!(longest, [100, 200, 400, 800, 1600, 3200, 6400, 12800, 15000, 15000]);
        assert_eq!(backoff.pause(0), Duration::ZERO);
        backoff.succeed();
        assert_eq!(backoff.pause(1 << 63), FIRST / 2);
    }
}
