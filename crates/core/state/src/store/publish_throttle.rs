//! Limits how often changes of health are published.

use std::time::Duration;

/// Limits the share of time that the control plane spends on publishing health changes.
///
/// Building the snapshot of a pool with ten thousand targets takes some milliseconds. If their
/// network fails, all of them change within seconds, and publishing them one by one would occupy
/// the control plane for a minute. So publishing time accumulates as a debt, which shrinks as time
/// passes, and changes are batched while it is high. Small pools are unaffected: their changes are
/// published at once.
#[derive(Debug, Default)]
pub(crate) struct PublishThrottle {
    debt: Duration,
    as_of: Duration,
}

/// With up to this many listeners, routes, pools and targets, no debt accumulates.
pub(crate) const MAX_UNTHROTTLED_OBJECTS: usize = 64;
/// Debt up to which changes are published at once.
const FREE_DEBT: Duration = Duration::from_millis(10);
/// The debt is capped so that no health change waits longer than a second.
const MAX_DEBT: Duration = Duration::from_millis(210);
/// How much time pays off one unit of time spent: publishing gets at most a fifth.
const REPAYMENT_FACTOR: u32 = 5;

impl PublishThrottle {
    /// When the next change may be published; at once if that has passed.
    pub(crate) fn next(&self) -> Duration {
        self.as_of
            .saturating_add(self.debt.saturating_sub(FREE_DEBT).saturating_mul(REPAYMENT_FACTOR))
    }

    /// Records that publishing took this long, and ended at `now`.
    pub(crate) fn spent(&mut self, took: Duration, now: Duration) {
        let paid = now.saturating_sub(self.as_of) / REPAYMENT_FACTOR;
        self.debt = self.debt.saturating_sub(paid).saturating_add(took).min(MAX_DEBT);
        self.as_of = self.as_of.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// How often it publishes within `length`, if each time takes `each`.
    fn times(each: Duration, length: Duration) -> u32 {
        let mut throttle = PublishThrottle::default();
        let mut now = ms(1000);
        let mut times = 0;
        throttle.spent(Duration::ZERO, now);
        while now < ms(1000) + length {
            now = now.max(throttle.next()) + each;
            throttle.spent(each, now);
            times += 1;
        }
        times
    }

    #[test]
    fn cheap_publishing_is_immediate_and_expensive_publishing_gets_a_fifth_of_the_time() {
        let mut throttle = PublishThrottle::default();
        for n in 0..100 {
            assert!(throttle.next() <= ms(1000 + n), "{n}");
            throttle.spent(Duration::from_micros(50), ms(1000 + n));
        }
        for each in [1, 7, 20, 150] {
            let share = u64::from(times(ms(each), ms(10_000))) * each;
            assert!((1_900..=2_400).contains(&share), "{each} ms each: {share} of 10,000");
        }
    }

    #[test]
    fn a_very_slow_publish_delays_the_next_by_at_most_a_second() {
        let mut throttle = PublishThrottle::default();
        throttle.spent(ms(90_000), ms(95_000));
        assert_eq!(throttle.next(), ms(96_000));
        throttle.spent(Duration::MAX, ms(94_000));
        assert_eq!(throttle.next(), ms(96_000), "time does not go back");
    }
}
