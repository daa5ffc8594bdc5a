//! Lets the traffic of a pool keep its DNS answers fresh, whatever their TTL.
//!
//! A recreated container may get the address of another one, and Docker's TTL is ten minutes. So an
//! answer that is in use is refreshed after three seconds, and a client that finds one older than five
//! waits for the next. A pool without traffic causes no query.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::uptime;

/// The age from which traffic has an answer refreshed, unless `resolver.min_ttl` is longer.
pub const ANSWER_REFRESH_AGE: Duration = Duration::from_secs(3);
/// How much longer clients use it without waiting. This is the default timeout of a lookup.
const REFRESH_TIME: Duration = Duration::from_secs(2);
/// After this, the old answer is better than none.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How long nobody waits for name servers that have just failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
const NEVER: u64 = u64::MAX;

/// The age of a pool's answers. Times are milliseconds of uptime.
#[derive(Debug)]
pub struct AnswerAge {
    refresh_at: AtomicU64,
    expires_at: AtomicU64,
    /// When traffic has asked for the refresh that is outstanding.
    requested_at: AtomicU64,
    /// Wakes the task that looks the names up. Locked once for each refresh.
    resolver: Mutex<Weak<Notify>>,
    pub(crate) renewed: Notify,
}

impl Default for AnswerAge {
    fn default() -> Self {
        Self {
            refresh_at: NEVER.into(),
            expires_at: NEVER.into(),
            requested_at: NEVER.into(),
            resolver: Mutex::default(),
            renewed: Notify::new(),
        }
    }
}

impl AnswerAge {
    /// Has `resolver` notified when traffic needs a refresh. For a new one, the answers count as old.
    pub fn subscribe(&self, resolver: &Arc<Notify>) {
        let new = Arc::downgrade(resolver);
        if !std::mem::replace(&mut *self.resolver.lock(), new.clone()).ptr_eq(&new) {
            self.set(Duration::ZERO, Duration::ZERO);
        }
    }

    /// Whether traffic has asked for a refresh since the last one.
    pub fn is_requested(&self) -> bool {
        self.requested_at.load(Acquire) != NEVER
    }

    /// Records that the published addresses are due for a refresh after `delay`.
    pub fn renew(&self, delay: Duration) {
        let refresh_at = uptime() + delay;
        self.set(refresh_at, refresh_at + REFRESH_TIME);
    }

    /// The same after a lookup that no name server has answered.
    pub fn renew_unanswered(&self, delay: Duration) {
        let refresh_at = uptime() + delay;
        self.set(refresh_at, refresh_at + FAILURE_PAUSE);
    }

    /// Notes that a client needs the addresses. Returns how much longer it should wait for fresh ones.
    pub(crate) fn handle_use(&self, now: Duration) -> Option<Duration> {
        let now = millis(now);
        if now < self.refresh_at.load(Acquire) {
            return None;
        }

        let mut requested_at = self.requested_at.load(Acquire);
        if requested_at == NEVER {
            requested_at = now;
            if self.requested_at.compare_exchange(NEVER, now, AcqRel, Acquire).is_ok() {
                let resolver = self.resolver.lock().upgrade();
                resolver?.notify_one();
            }
        }

        let left = (requested_at + millis(MAX_WAIT)).saturating_sub(now);
        let is_expired = now >= self.expires_at.load(Acquire);
        (is_expired && left > 0).then(|| Duration::from_millis(left))
    }

    fn set(&self, refresh_at: Duration, expires_at: Duration) {
        self.expires_at.store(millis(expires_at), Release);
        self.refresh_at.store(millis(refresh_at), Release);
        self.requested_at.store(NEVER, Release);
        self.renewed.notify_waiters();
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn renewed(renew: fn(&AnswerAge, Duration)) -> (AnswerAge, Arc<Notify>, Duration) {
        let age = AnswerAge::default();
        let resolver = Arc::default();
        age.subscribe(&resolver);
        renew(&age, ANSWER_REFRESH_AGE);
        let start = Duration::from_millis(age.refresh_at.load(Acquire)) - ANSWER_REFRESH_AGE;
        (age, resolver, start)
    }

    #[test]
    fn steady_traffic_asks_early_and_never_waits() {
        let (age, _resolver, start) = renewed(AnswerAge::renew);
        assert_eq!((age.handle_use(start + 2 * SECOND), age.is_requested()), (None, false));
        assert_eq!((age.handle_use(start + 3 * SECOND), age.is_requested()), (None, true));
        assert_eq!(age.handle_use(start + 6 * SECOND), None);
    }

    #[test]
    fn clients_after_a_pause_wait_for_one_second_together() {
        let (age, _resolver, start) = renewed(AnswerAge::renew);
        assert_eq!(age.handle_use(start + 5 * SECOND), Some(SECOND));
        assert_eq!(age.handle_use(start + 11 * SECOND / 2), Some(SECOND / 2));
        assert_eq!(age.handle_use(start + 6 * SECOND), None);
    }

    #[test]
    fn nobody_waits_for_a_failing_resolver_or_for_none() {
        let (age, _resolver, start) = renewed(AnswerAge::renew_unanswered);
        assert_eq!((age.handle_use(start + 20 * SECOND), age.is_requested()), (None, true));
        assert_eq!(AnswerAge::default().handle_use(3600 * SECOND), None);
    }
}
