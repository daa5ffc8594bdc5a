//! Decides when to look up each name. Has no sockets and no clock.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{Backoff, SplitMix64};
use tokio::time::Instant;

/// The pause after a first failure. It doubles with each further one.
pub const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest pause after a failure, since clients may be waiting for the name to return.
pub const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Schedules the look-ups of names.
#[derive(Debug)]
pub(crate) struct LookupScheduler {
    names: HashMap<Arc<str>, WatchedName>,
    due: BTreeSet<(Instant, Arc<str>)>,
    random: SplitMix64,
}

#[derive(Debug)]
struct WatchedName {
    state: LookupState,
    /// Consecutive failures.
    failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LookupState {
    Due(Instant),
    Running,
}

impl LookupScheduler {
    pub(crate) fn new(random: SplitMix64) -> Self {
        Self { names: HashMap::new(), due: BTreeSet::new(), random }
    }

    /// Updates the schedule to the names of a snapshot. New names are due at once. Returns the
    /// removed ones.
    pub(crate) fn update(&mut self, names: &BTreeSet<Arc<str>>, now: Instant) -> Vec<Arc<str>> {
        let gone: Vec<Arc<str>> =
            self.names.keys().filter(|name| !names.contains(*name)).cloned().collect();
        for name in &gone {
            self.unschedule(name);
            self.names.remove(name);
        }
        for name in names {
            if !self.names.contains_key(name) {
                self.names.insert(
                    Arc::clone(name),
                    WatchedName { state: LookupState::Running, failures: 0 },
                );
                self.schedule(name, now);
            }
        }
        gone
    }

    /// Makes every name due now, even if it is being looked up.
    pub(crate) fn schedule_all_now(&mut self, now: Instant) {
        for name in self.names.keys().cloned().collect::<Vec<_>>() {
            self.schedule(&name, now);
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// When the next name is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// The next name, if one is due. It counts as being looked up until it succeeds or fails.
    pub(crate) fn start(&mut self, now: Instant) -> Option<Arc<str>> {
        if self.due.first()?.0 > now {
            return None;
        }
        let (_, name) = self.due.pop_first()?;
        self.names.get_mut(&name)?.state = LookupState::Running;
        Some(name)
    }

    /// The look-up succeeded; repeat it after `refresh_after`.
    pub(crate) fn succeeded(&mut self, name: &Arc<str>, now: Instant, refresh_after: Duration) {
        let Some(entry) = self.names.get_mut(name) else { return };
        entry.failures = 0;
        self.schedule(name, now + refresh_after);
    }

    /// Records a lookup without a usable result, and schedules a retry.
    pub(crate) fn failed(&mut self, name: &Arc<str>, now: Instant) {
        let Some(entry) = self.names.get_mut(name) else { return };
        let pause = retry_delay(entry.failures, self.random.next_u64());
        entry.failures = entry.failures.saturating_add(1);
        self.schedule(name, now + pause);
    }

    /// Makes the name due at this time, if it would be later.
    pub(crate) fn schedule_no_later_than(&mut self, name: &Arc<str>, than: Instant) {
        if let Some(WatchedName { state: LookupState::Due(at), .. }) = self.names.get(name)
            && *at > than
        {
            self.schedule(name, than);
        }
    }

    fn schedule(&mut self, name: &Arc<str>, at: Instant) {
        self.unschedule(name);
        let Some(entry) = self.names.get_mut(name) else { return };
        entry.state = LookupState::Due(at);
        self.due.insert((at, Arc::clone(name)));
    }

    fn unschedule(&mut self, name: &Arc<str>) {
        if let Some(WatchedName { state: LookupState::Due(at), .. }) = self.names.get(name) {
            self.due.remove(&(*at, Arc::clone(name)));
        }
    }
}

/// The pause after this many earlier failures: doubled each time, plus up to a quarter, so that
/// many names that failed together are not retried together.
pub fn retry_delay(failures_before: u32, random: u64) -> Duration {
    let longest = MAX_RETRY_DELAY * 4 / 5;
    let pause = Backoff::doubling(INITIAL_RETRY_DELAY, longest).delay(failures_before);
    let share = u32::try_from(random >> 48).unwrap_or(0);
    pause + (pause / 4 / (1 << 16)) * share
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set(names: &[&str]) -> BTreeSet<Arc<str>> {
        names.iter().map(|name| Arc::from(*name)).collect()
    }

    #[test]
    fn retries_slow_down_to_a_limit() {
        let pauses: Vec<u64> = (0..8).map(|n| retry_delay(n, 0).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 24, 24, 24]);
        assert!(retry_delay(9, u64::MAX) > Duration::from_millis(29_900));
    }

    proptest! {
        #[test]
        fn retries_stay_within_their_bounds(failures: u32, random: u64) {
            let pause = retry_delay(failures, random);
            prop_assert!((INITIAL_RETRY_DELAY..=MAX_RETRY_DELAY).contains(&pause));
        }
    }

    #[test]
    fn names_take_turns_and_come_and_go() {
        let now = Instant::now();
        let mut scheduler = LookupScheduler::new(SplitMix64::new(1));
        assert!(scheduler.update(&set(&["a"]), now).is_empty());
        assert!(scheduler.update(&set(&["a", "b"]), now + INITIAL_RETRY_DELAY).is_empty());
        let a = scheduler.start(now).unwrap();
        assert_eq!(&*a, "a");
        assert!(scheduler.start(now).is_none(), "b is not due, and a is being asked for");
        scheduler.succeeded(&a, now, Duration::from_secs(300));
        assert_eq!(scheduler.next_due(), Some(now + INITIAL_RETRY_DELAY));
        assert_eq!(scheduler.update(&set(&["a", "c"]), now), [Arc::from("b")]);
        assert_eq!(&*scheduler.start(now).unwrap(), "c");
        assert_eq!(scheduler.next_due(), Some(now + Duration::from_secs(300)));
        scheduler.schedule_all_now(now);
        assert_eq!(
            [scheduler.start(now), scheduler.start(now)].map(Option::unwrap),
            [a, Arc::from("c")]
        );
        assert!(scheduler.start(now).is_none());
    }

    #[test]
    fn late_result_can_advance_the_next_lookup() {
        let now = Instant::now();
        let mut scheduler = LookupScheduler::new(SplitMix64::new(1));
        scheduler.update(&set(&["a"]), now);
        let a = scheduler.start(now).unwrap();
        scheduler.schedule_no_later_than(&a, now);
        assert_eq!(scheduler.next_due(), None, "it is being asked for");
        scheduler.succeeded(&a, now, INITIAL_RETRY_DELAY * 9);
        for (than, due) in [(5, 5), (7, 5)] {
            scheduler.schedule_no_later_than(&a, now + INITIAL_RETRY_DELAY * than);
            assert_eq!(scheduler.next_due(), Some(now + INITIAL_RETRY_DELAY * due));
        }
    }

    #[test]
    fn a_success_forgets_failures() {
        let now = Instant::now();
        let mut scheduler = LookupScheduler::new(SplitMix64::new(1));
        scheduler.update(&set(&["a"]), now);
        let a = scheduler.start(now).unwrap();
        (0..5).for_each(|_| scheduler.failed(&a, now));
        assert!(scheduler.next_due() >= Some(now + Duration::from_secs(16)));
        scheduler.succeeded(&a, now, Duration::ZERO);
        scheduler.failed(&a, now);
        assert!(scheduler.next_due() < Some(now + Duration::from_secs(2)));
        assert_eq!(scheduler.due.len(), 1);
    }
}
