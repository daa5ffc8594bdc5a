//! Orders addresses so that recently failed ones are dialed last.
//!
//! ```text
//!         failure               backoff ends                failure
//! normal ────────▶ dialed last ─────────────▶ normal order ────────▶ dialed last, twice as long
//!    ▲                  │ success                  │ success
//!    └──────────────────┴──────────────────────────┘
//! ```

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use evenkeel_types::Backoff;

/// How long an address is tried last after its first failure: about as long as a machine takes to
/// restart.
const INITIAL_BACKOFF: Duration = Duration::from_secs(30);
/// The maximum backoff. When it expires, one dial tests whether the address works again.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::doubling(INITIAL_BACKOFF, MAX_BACKOFF);
/// The maximum number of addresses remembered.
const MAX_ENTRIES: usize = 4096;

/// Remembers which addresses, or other keys that the caller dials, have failed.
#[derive(Debug)]
pub struct FailedAddrs<K> {
    backoffs: HashMap<K, BackoffState>,
}

#[derive(Debug, Clone, Copy)]
struct BackoffState {
    until: Duration,
    pause: Duration,
}

impl<K> Default for FailedAddrs<K> {
    fn default() -> Self {
        Self { backoffs: HashMap::new() }
    }
}

impl<K: Eq + Hash> FailedAddrs<K> {
    /// Whether nothing is remembered, so that there is no reason to reorder anything.
    pub fn is_empty(&self) -> bool {
        self.backoffs.is_empty()
    }

    /// Records a failed dial. Several that were in progress at the same time count as one.
    pub fn record_failure(&mut self, key: K, now: Duration) {
        if let Some(backoff) = self.backoffs.get_mut(&key) {
            if backoff.until <= now {
                backoff.pause = BACKOFF.after(backoff.pause);
                backoff.until = now.saturating_add(backoff.pause);
            }
            return;
        }
        if self.backoffs.len() >= MAX_ENTRIES {
            self.backoffs.retain(|_, backoff| backoff.until > now);
        }
        // With so many failures at once, one more is not worth remembering.
        if self.backoffs.len() < MAX_ENTRIES {
            self.backoffs.insert(
                key,
                BackoffState { until: now.saturating_add(INITIAL_BACKOFF), pause: INITIAL_BACKOFF },
            );
        }
    }

    /// Records a successful dial.
    pub fn record_success(&mut self, key: &K) {
        self.backoffs.remove(key);
    }

    /// Moves recently failed keys to the end, ordered by when their backoff expires. The other keys
    /// keep their order.
    pub fn sort(&self, keys: &mut [K], now: Duration) {
        let until = |key: &K| {
            self.backoffs.get(key).map(|backoff| backoff.until).filter(|until| *until > now)
        };
        keys.sort_by_key(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_types::SplitMix64;

    fn order(failed_addrs: &FailedAddrs<char>, seconds: u64) -> String {
        let mut keys = ['a', 'b', 'c'];
        failed_addrs.sort(&mut keys, Duration::from_secs(seconds));
        keys.iter().collect()
    }

    #[test]
    fn failed_address_is_dialed_last_with_growing_backoff() {
        let mut failed_addrs = FailedAddrs::default();
        // What happens at which second, and the order from then on.
        for (second, event, expected) in [
            (0, "", "abc"),
            (1, "a failed", "bca"),
            (2, "b failed", "cab"),
            (3, "c failed", "abc"),
            (4, "c served", "cab"),
            (30, "", "cab"),
            (31, "", "acb"),
            (32, "", "abc"),
            (33, "a failed", "bca"),
            // Another dial that was already in progress; it changes nothing.
            (34, "a failed", "bca"),
            (92, "", "bca"),
            (93, "", "abc"),
            (94, "a served", "abc"),
            (95, "a failed", "bca"),
            (125, "", "abc"),
        ] {
            let now = Duration::from_secs(second);
            match event.split_once(' ') {
                Some((key, "failed")) => {
                    failed_addrs.record_failure(key.chars().next().unwrap(), now);
                }
                Some((key, _)) => failed_addrs.record_success(&key.chars().next().unwrap()),
                None => {}
            }
            assert_eq!(order(&failed_addrs, second), expected, "second {second}: {event}");
        }
    }

    #[test]
    fn a_dead_address_costs_few_dials_and_is_found_when_it_comes_back() {
        for seed in 0..64 {
            let mut random = SplitMix64::new(seed);
            let mut failed_addrs = FailedAddrs::default();
            let back = Duration::from_secs(3_600 + random.below(600));
            let mut now = Duration::ZERO;
            let mut lost = 0;
            let mut first = None;
            while now < back + MAX_BACKOFF + Duration::from_secs(2) {
                now += Duration::from_millis(random.below(1_000));
                let mut keys = ["dead", "good"];
                failed_addrs.sort(&mut keys, now);
                if keys[0] == "dead" && now < back {
                    lost += 1;
                    failed_addrs.record_failure("dead", now);
                } else {
                    failed_addrs.record_success(&keys[0]);
                    first = first.or((keys[0] == "dead").then_some(now));
                }
            }
            // After 30 s, then 1, 2 and 4 minutes, then every 5 minutes.
            assert!((15..=18).contains(&lost), "seed {seed}: {lost} dials in an hour");
            assert!(
                first.is_some_and(|first| first <= back + MAX_BACKOFF + Duration::from_secs(1)),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn entries_are_bounded() {
        let mut failed_addrs = FailedAddrs::default();
        (0..2 * MAX_ENTRIES).for_each(|key| failed_addrs.record_failure(key, Duration::ZERO));
        assert_eq!(failed_addrs.backoffs.len(), MAX_ENTRIES);
        failed_addrs.record_failure(usize::MAX, INITIAL_BACKOFF);
        assert_eq!(failed_addrs.backoffs.len(), 1, "those whose time is over make room");
    }
}
