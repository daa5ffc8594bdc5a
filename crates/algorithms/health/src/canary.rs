//! Decides whether a bad outcome is more frequent at new targets than at the old ones.
//!
//! Both get requests at random, in the same period, so a fault that they share raises both rates
//! alike. The test is the likelihood ratio of "two rates" against "one rate" (a G-test). It is
//! repeated as requests arrive, so its threshold is far above that of a single test; a simulation in
//! `evenkeel-deploy` measures what follows from it.

/// The least logarithm of the likelihood ratio, about 3.6 standard deviations.
const MIN_EVIDENCE: f64 = 6.5;
/// One or two errors never decide, however small the canary's share is.
const MIN_BAD: u64 = 3;
/// With enough requests, every difference is significant. It must also be this large.
const MIN_FACTOR: f64 = 1.2;

/// How many of some requests had a bad outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BadShare {
    /// Those with the bad outcome.
    pub bad: u64,
    /// All of them.
    pub total: u64,
}

impl BadShare {
    /// From 0 to 1.
    pub fn rate(self) -> f64 {
        self.bad.min(self.total) as f64 / self.total.max(1) as f64
    }

    /// Whether this rate exceeds the `old` one by more than `margin`, and not by chance.
    pub fn is_worse_than(self, old: Self, margin: f64) -> bool {
        let least = (old.rate() * MIN_FACTOR).max(old.rate() + margin);
        if self.bad < MIN_BAD || self.rate() <= least {
            return false;
        }

        let both = Self { bad: self.bad + old.bad, total: self.total + old.total };
        self.log_likelihood() + old.log_likelihood() - both.log_likelihood() >= MIN_EVIDENCE
    }

    /// Of these outcomes, at the rate that fits them best.
    fn log_likelihood(self) -> f64 {
        let term = |rate: f64| if rate > 0.0 { rate * rate.ln() } else { 0.0 };
        self.total as f64 * (term(self.rate()) + term(1.0 - self.rate()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_must_be_both_certain_and_large() {
        let share = |bad, total| BadShare { bad, total };
        assert!(share(3, 3).is_worse_than(share(0, 30), 0.0));
        assert!(!share(2, 2).is_worse_than(share(0, 3_000), 0.0));
        assert!(!share(3, 30).is_worse_than(share(10, 300), 0.0));
        assert!(!share(11_000, 100_000).is_worse_than(share(100_000, 1_000_000), 0.0));
        assert!(!share(0, 100).is_worse_than(share(500, 1_000), 0.0));
        assert!(!share(9, 9).is_worse_than(share(0, 0), 0.0));
    }
}
