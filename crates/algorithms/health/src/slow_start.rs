//! Slow start: ramps up traffic to a returning target, whose caches are cold and whose connections
//! are not open yet.

use std::collections::BTreeMap;
use std::time::Duration;

/// Which targets have come back lately, and how much of its weight each of them gets. Shares grow
/// in tenths, those of all targets at the same time, so that the pool need not be rebuilt more
/// often than that.
#[derive(Debug, Clone)]
pub struct SlowStart<K> {
    length: Duration,
    since: BTreeMap<K, RampStart>,
    /// When the shares were last computed.
    at: Duration,
}

/// When a ramp began here, and how long it had already lasted in another process.
#[derive(Debug, Clone, Copy)]
struct RampStart {
    at: Duration,
    head_start: Duration,
}

impl RampStart {
    fn elapsed(self, now: Duration) -> Duration {
        now.saturating_sub(self.at).saturating_add(self.head_start)
    }
}

impl<K: Copy + Ord> SlowStart<K> {
    /// Targets get their whole weight after this time; zero: at once.
    pub fn new(length: Duration) -> Self {
        Self { length, since: BTreeMap::new(), at: Duration::ZERO }
    }

    /// Changes the time for all targets.
    pub fn set_length(&mut self, length: Duration) {
        self.length = length;
        if length.is_zero() {
            self.since.clear();
        }
    }

    /// Whether targets start slowly.
    pub fn is_on(&self) -> bool {
        !self.length.is_zero()
    }

    /// Starts the ramp for a new or recovered target.
    pub fn begin(&mut self, key: K, now: Duration) {
        self.resume(key, Duration::ZERO, now);
    }

    /// How long a target's ramp has lasted; `None` if it has none.
    pub fn elapsed(&self, key: K, now: Duration) -> Option<Duration> {
        self.since.get(&key).map(|since| since.elapsed(now))
    }

    /// Continues a ramp that has already lasted this long.
    pub fn resume(&mut self, key: K, elapsed: Duration, now: Duration) {
        if self.is_on() {
            if self.since.is_empty() {
                self.at = now;
            }
            self.since.insert(key, RampStart { at: now, head_start: elapsed });
        }
    }

    /// Removes a target.
    pub fn forget(&mut self, key: K) {
        self.since.remove(&key);
    }

    /// Advances time. Returns whether any share has changed.
    pub fn poll(&mut self, now: Duration) -> bool {
        let is_due = self.next_deadline().is_some_and(|at| at <= now);
        if is_due {
            self.at = now;
            self.since.retain(|_, since| since.elapsed(now) < self.length);
        }
        is_due
    }

    /// When [`poll`](Self::poll) next has something to do.
    pub fn next_deadline(&self) -> Option<Duration> {
        (!self.since.is_empty()).then(|| self.at.saturating_add(self.length / 10))
    }

    /// A target's share of its weight, 1 to 10.
    pub fn tenths(&self, key: K) -> u8 {
        let Some(since) = self.since.get(&key) else { return 10 };
        let passed = since.elapsed(self.at).as_nanos().saturating_mul(10);
        let tenths = passed.checked_div(self.length.as_nanos()).unwrap_or(9);
        u8::try_from(tenths).unwrap_or(9).min(9) + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn shares_grow_in_tenths_and_all_at_once() {
        let mut slow = SlowStart::new(at(20));
        slow.begin('a', at(100));
        assert_eq!(
            (slow.tenths('a'), slow.tenths('b'), slow.next_deadline()),
            (1, 10, Some(at(102)))
        );
        slow.begin('b', at(101));
        let mut seen = Vec::new();
        for now in 100..125 {
            if slow.poll(at(now)) {
                seen.push((now, slow.tenths('a'), slow.tenths('b')));
            }
        }
        let expected: Vec<_> = (1..=9).map(|n| (100 + 2 * n as u64, n + 1, n)).collect();
        assert_eq!(seen[..9], expected[..]);
        assert_eq!(seen[9..], [(120, 10, 10), (122, 10, 10)]);
        assert_eq!(slow.next_deadline(), None);
    }

    #[test]
    fn it_can_be_switched_off_at_any_time() {
        let mut slow = SlowStart::new(at(20));
        slow.begin('a', at(0));
        slow.set_length(Duration::ZERO);
        assert_eq!((slow.tenths('a'), slow.next_deadline()), (10, None));
        slow.begin('a', at(0));
        assert_eq!((slow.tenths('a'), slow.next_deadline()), (10, None));
        slow.set_length(Duration::MAX);
        slow.begin('a', at(0));
        slow.forget('b');
        assert!(!slow.poll(at(9)) && slow.tenths('a') == 1);
        slow.forget('a');
        assert_eq!(slow.next_deadline(), None);
    }
}
