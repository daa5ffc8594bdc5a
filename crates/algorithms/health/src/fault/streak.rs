//! A target's failures in a row, and which requests avoid the target because of them.
//!
//! Beside an idle target, nothing shows whether a client or a page is the cause, and the limits on
//! ejections may keep a broken target in use. So once a streak is long, **the requests that have what
//! all its failures have in common go to another target**. That may be a client, a path or a URL. All
//! other requests stay, and the first success of the target ends the streak. If the failures mostly repeat
//! one URL, only the latest URL counts, since a single other failure is no sign of an outage.
//!
//! One such request tests the target after a second, and then after twice as long each time. Paths take
//! turns at that, so that a busy path that stays broken does not keep the others away. A stream may never
//! be complete, so a streak of failed bodies also ends if a test has not failed when the next one is due.
//!
//! Workers race without a lock, which can misjudge one streak.

use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU32, AtomicU64};
use std::time::Duration;

use evenkeel_types::Backoff;

use super::{Failure, FailureClass, FaultPolicy, Page};

/// A busy target returns many errors in a moment. Within this time, the other traffic can decide.
const MIN_ERROR_TIME: Duration = Duration::from_millis(750);
const FIRST_TEST_DELAY: Duration = Duration::from_secs(1);
/// In place of a hash: the failures differ in this respect.
const ANY: u32 = 0;

/// Consecutive failures of one target.
#[derive(Debug, Default)]
pub struct Streak {
    length: AtomicU16,
    is_long: AtomicBool,
    /// Another target has served a request in place of this one.
    has_substitute: AtomicBool,
    is_after_head: AtomicBool,
    tests: AtomicU8,
    /// Nothing has failed since the last test began.
    is_test_open: AtomicBool,
    /// One bit for each path that has had its turn at testing.
    tested_paths: AtomicU32,
    /// The uptime at which the streak began, then that at which it became long, and then that of its last test.
    /// 0 makes a test due.
    since_ms: AtomicU64,
    /// How many failures have another URL than the one before them.
    changes: AtomicU16,
    is_varied: AtomicBool,
    latest_url: AtomicU32,
    /// The client, the path and the URL.
    common: [AtomicU32; 3],
}

impl Streak {
    /// Whether some requests avoid the target.
    #[inline]
    pub fn is_long(&self) -> bool {
        self.is_long.load(Relaxed)
    }

    /// Whether this request is one of those.
    pub fn applies_to(&self, client: Option<NonZeroU32>, page: Page) -> bool {
        let fits = |(own, hash): (&AtomicU32, u32)| [ANY, hash].contains(&own.load(Relaxed));
        let fits_url =
            self.is_varied.load(Relaxed) || self.latest_url.load(Relaxed) == page.url.get();
        self.is_long() && fits_url && self.common.iter().zip(hashes(client, page)).all(fits)
    }

    /// Returns true for one caller when a test is due.
    pub fn take_test(&self, page: Page, max_delay: Duration, now: Duration) -> bool {
        let since_ms = self.since_ms.load(Relaxed);
        let tests = self.tests.load(Relaxed);
        let first_delay = FIRST_TEST_DELAY.min(max_delay);
        let full_delay = Backoff::doubling(first_delay, max_delay).delay(tests.into());

        let path = 1 << (page.path % u32::BITS);
        let tested_paths = self.tested_paths.load(Relaxed);
        let has_had_turn = tested_paths & path != 0;
        let delay = if has_had_turn { full_delay } else { first_delay.max(full_delay * 3 / 4) };

        let now_ms = now.as_millis() as u64;
        let is_taken = (since_ms == 0 || Duration::from_millis(since_ms) + delay <= now)
            && self.since_ms.compare_exchange(since_ms, now_ms, Relaxed, Relaxed).is_ok();
        if !is_taken {
            return false;
        }

        self.tests.store(tests.saturating_add(1), Relaxed);
        self.tested_paths.store(if has_had_turn { path } else { tested_paths | path }, Relaxed);
        if self.is_test_open.swap(true, Relaxed) && self.is_after_head.load(Relaxed) {
            self.end();
        }
        true
    }

    /// Adds a failure, and returns the length.
    pub(super) fn extend(&self, failure: Failure, policy: FaultPolicy, now: Duration) -> usize {
        let length = self.length.load(Relaxed).saturating_add(1);
        self.length.store(length, Relaxed);
        self.is_after_head.store(failure.class.is_after_head(), Relaxed);
        self.is_test_open.store(false, Relaxed);

        let changes = self.add_traits(failure, length == 1);

        let now_ms = now.as_millis() as u64;
        if length == 1 {
            self.since_ms.store(now_ms, Relaxed);
        }

        let (min_length, min_time) = match failure.class {
            FailureClass::Error | FailureClass::FailedCall => {
                (policy.long_error_streak, MIN_ERROR_TIME)
            }
            FailureClass::NoResponse | FailureClass::BrokenBody => {
                (policy.long_broken_streak, Duration::ZERO)
            }
        };
        self.is_varied.store(changes >= min_length.saturating_sub(1), Relaxed);

        let has_lasted = Duration::from_millis(self.since_ms.load(Relaxed)) + min_time <= now;
        if (1..=length).contains(&min_length) && has_lasted && !self.is_long() {
            self.tests.store(0, Relaxed);
            self.tested_paths.store(0, Relaxed);
            self.since_ms.store(now_ms, Relaxed);
            self.has_substitute.store(false, Relaxed);
            self.is_long.store(true, Relaxed);
        }
        length.into()
    }

    /// Records a success, and returns whether there was a streak.
    #[inline]
    pub(super) fn end(&self) -> bool {
        // Read first, so that the cache line stays shared between workers.
        let has_failures = self.length.load(Relaxed) != 0;
        if has_failures {
            self.length.store(0, Relaxed);
            self.is_long.store(false, Relaxed);
        }
        has_failures
    }

    /// With evidence against the target, its first test is due at once, and can lead to an ejection.
    pub(super) fn record_substitute(&self, is_evidence: bool) {
        let is_first = !self.has_substitute.swap(true, Relaxed);
        if is_first && is_evidence && self.is_long() {
            self.since_ms.store(0, Relaxed);
        }
    }

    /// Whether the target has been tested in vain, while another one serves its requests.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_long() && self.has_substitute.load(Relaxed) && self.tests.load(Relaxed) > 0
    }

    /// Returns the number of changes so far.
    fn add_traits(&self, failure: Failure, is_first: bool) -> u16 {
        for (own, hash) in self.common.iter().zip(hashes(failure.client, failure.page)) {
            let is_common = is_first || own.load(Relaxed) == hash;
            own.store(if is_common { hash } else { ANY }, Relaxed);
        }

        let url = failure.page.url.get();
        let is_change = self.latest_url.swap(url, Relaxed) != url;
        let earlier = self.changes.load(Relaxed);
        let changes = if is_first { 0 } else { earlier.saturating_add(is_change.into()) };
        self.changes.store(changes, Relaxed);
        changes
    }
}

fn hashes(client: Option<NonZeroU32>, page: Page) -> [u32; 3] {
    [client.map_or(ANY, NonZeroU32::get), page.path, page.url.get()]
}

#[cfg(test)]
mod tests {
    use evenkeel_types::TargetId;

    use super::*;

    fn page(path: u32, query: u32) -> Page {
        Page { path, url: NonZeroU32::new(10 * path + query).unwrap() }
    }

    fn take_test(streak: &Streak, path: u32, second: u64) -> bool {
        streak.take_test(page(path, 1), Duration::from_secs(8), Duration::from_secs(second))
    }

    /// Each failure is a client, a path and a query.
    fn streak(failures: &[[u32; 3]]) -> Streak {
        let streak = Streak::default();
        for &[client, path, query] in failures {
            let client = NonZeroU32::new(client);
            let class = FailureClass::NoResponse;
            let failure = Failure { target: TargetId(0), class, client, page: page(path, query) };
            let policy = FaultPolicy { long_broken_streak: 2, ..FaultPolicy::default() };
            streak.extend(failure, policy, Duration::from_secs(100));
        }
        streak
    }

    #[test]
    fn only_requests_with_what_the_failures_have_in_common_avoid_the_target() {
        let requests = [[1, 1, 1], [2, 1, 1], [1, 1, 2], [1, 2, 1], [2, 2, 2]];
        for (second, expected) in
            requests.into_iter().zip(["x....", "xx...", "x.x..", "x.xx.", "xxxxx"])
        {
            let streak = streak(&[requests[0], second]);
            let avoids = |[client, path, query]: [u32; 3]| {
                if streak.applies_to(NonZeroU32::new(client), page(path, query)) {
                    'x'
                } else {
                    '.'
                }
            };
            assert_eq!(String::from_iter(requests.map(avoids)), expected, "{second:?}");

            streak.end();
            assert_eq!(String::from_iter(requests.map(avoids)), ".....");
        }
    }

    #[test]
    fn one_other_error_beside_a_polled_url_moves_no_other_request() {
        let streak = Streak::default();
        let policy = FaultPolicy { long_error_streak: 7, ..FaultPolicy::default() };
        for second in 0..20 {
            let own = if second == 10 { 2 } else { 1 };
            let client = NonZeroU32::new(own);
            let failure = Failure {
                target: TargetId(0),
                class: FailureClass::Error,
                client,
                page: page(own, 1),
            };
            streak.extend(failure, policy, Duration::from_secs(second));
        }

        let avoids = |own| streak.applies_to(NonZeroU32::new(own), page(own, 1));
        assert_eq!([1, 2, 3].map(avoids), [true, false, false]);
    }

    #[test]
    fn a_short_burst_of_errors_moves_no_request() {
        let streak = Streak::default();
        let class = FailureClass::Error;
        let failure = Failure { target: TargetId(0), class, client: None, page: page(1, 1) };
        let policy = FaultPolicy { long_error_streak: 10, ..FaultPolicy::default() };

        let is_long_after = |ms: &u64| {
            streak.extend(failure, policy, Duration::from_millis(*ms));
            streak.is_long()
        };
        assert_eq!((5_000..7_000).find(is_long_after), Some(5_750));
    }

    #[test]
    fn tests_become_rarer_up_to_a_limit() {
        let streak = streak(&[[1, 1, 1]; 2]);
        let is_test = |second: &u64| take_test(&streak, 1, *second);
        assert_eq!((100..132).filter(is_test).collect::<Vec<_>>(), [101, 103, 107, 115, 123, 131]);
    }

    #[test]
    fn busy_paths_that_stay_broken_leave_tests_to_a_quiet_one() {
        let streak = streak(&[[1, 1, 1], [2, 2, 2]]);
        let mut turns = Vec::new();
        for second in 100..140 {
            turns.extend([1, 2, 3].into_iter().filter(|path| take_test(&streak, *path, second)));
        }
        assert_eq!(turns[..6], [1, 1, 2, 3, 1, 2]);
    }

    #[test]
    fn a_streak_of_broken_bodies_ends_after_a_test_that_does_not_fail() {
        let streak = Streak::default();
        let class = FailureClass::BrokenBody;
        let failure = Failure { target: TargetId(0), class, client: None, page: page(1, 1) };
        let policy = FaultPolicy { long_broken_streak: 1, ..FaultPolicy::default() };

        streak.extend(failure, policy, Duration::from_secs(100));
        assert!(take_test(&streak, 1, 101));
        streak.extend(failure, policy, Duration::from_secs(102));
        assert!(take_test(&streak, 1, 103) && streak.is_long());
        assert!(take_test(&streak, 1, 107) && !streak.is_long());
    }
}
