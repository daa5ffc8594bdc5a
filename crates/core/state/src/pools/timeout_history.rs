//! A target's recent timeouts, from which [`Timeout::cause`] judges the next one.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use evenkeel_health::{Activity, Timeout};

/// Times are microseconds of uptime. Of two simultaneous timeouts, one may not add to the streak.
#[derive(Debug, Default)]
pub(crate) struct TimeoutHistory {
    last_us: AtomicU64,
    /// See [`Timeout::streak`].
    streak: AtomicU32,
    /// See [`Timeout::streak_since`].
    streak_since_us: AtomicU64,
}

impl TimeoutHistory {
    /// When the last timeout was; zero: never.
    pub(crate) fn last(&self) -> Duration {
        Duration::from_micros(self.last_us.load(Relaxed))
    }

    /// Records a wait in vain from `since` to `now`. `target` is the activity before.
    pub(crate) fn record(&self, target: Activity, since: Duration, now: Duration) -> Timeout {
        if !target.is_timing_out() {
            self.streak.store(0, Relaxed);
            self.streak_since_us.store(since.as_micros() as u64, Relaxed);
        }
        self.last_us.store(now.as_micros() as u64, Relaxed);
        let streak = self.streak.fetch_add(1, Relaxed).saturating_add(1);
        let streak_since = Duration::from_micros(self.streak_since_us.load(Relaxed));
        Timeout { since, now, target, streak, streak_since }
    }
}
