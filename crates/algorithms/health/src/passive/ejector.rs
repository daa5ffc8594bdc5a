//! Passive health checking of one target: when to eject it, and for how long.

use std::time::Duration;

use evenkeel_types::Reason;

use crate::passive::outlier::is_outlier;
use crate::passive::streak::FailureStreak;
use crate::policy::{PassivePolicy, ProbePolicy};
use crate::sliding_window::SlidingWindow;
use crate::state::Penalty;

/// The most times that an ejection's length doubles; 2^31 times any length exceeds every sensible
/// limit.
const MAX_REPETITIONS: u32 = 32;

/// A current ejection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ejection {
    pub(crate) reason: Reason,
    pub(crate) until: Duration,
    /// Consecutive successful probes since the ejection began.
    probe_successes: u32,
}

/// The 5xx responses of a target since its last success.
#[derive(Debug, Clone, Copy)]
struct ConsecutiveErrors {
    count: u64,
    since: Duration,
    /// The errors are not due to one client or one page.
    is_confirmed: bool,
}

/// The traffic statistics that can eject a target, its current ejection, and a count of earlier
/// ones.
#[derive(Debug, Clone)]
pub(crate) struct Ejector {
    ejection: Option<Ejection>,
    /// How many ejections are remembered. Stops growing once the longest ejection is reached, so
    /// that even a bad target's record clears in bounded time.
    repetitions: u32,
    /// The end of the last ejection, moved forward for each repetition already forgotten.
    stable_since: Duration,
    streak: FailureStreak,
    consecutive_5xx: Option<ConsecutiveErrors>,
    /// Counts of all responses and of failed ones.
    responses: SlidingWindow,
    /// The count of responses and their total latency, in microseconds.
    latencies: SlidingWindow,
}

impl Ejector {
    pub(crate) fn new(passive: Option<PassivePolicy>, now: Duration) -> Self {
        let window = passive.map_or(Duration::ZERO, |p| p.window);
        Self {
            ejection: None,
            repetitions: 0,
            stable_since: now,
            streak: FailureStreak::default(),
            consecutive_5xx: None,
            responses: SlidingWindow::new(window),
            latencies: SlidingWindow::new(window),
        }
    }

    pub(crate) fn ejection(&self) -> Option<Ejection> {
        self.ejection
    }

    #[cfg(test)]
    pub(crate) fn repetitions(&self) -> u32 {
        self.repetitions
    }

    pub(crate) fn penalty(&self, now: Duration) -> Penalty {
        Penalty {
            reason: self.ejection.map(|ejection| ejection.reason),
            remaining: self.ejection.map_or(Duration::ZERO, |e| e.until.saturating_sub(now)),
            repetitions: self.repetitions,
        }
    }

    /// An ejector that continues this penalty, unless the policy does not eject for its reason.
    pub(crate) fn resume(penalty: Penalty, passive: Option<PassivePolicy>, now: Duration) -> Self {
        let Some(policy) = passive else { return Self::new(None, now) };
        let until = now.saturating_add(penalty.remaining);
        let reason = penalty.reason.filter(|reason| policy.ejects_for(*reason));
        Self {
            ejection: reason.map(|reason| Ejection { reason, until, probe_successes: 0 }),
            repetitions: penalty.repetitions.min(MAX_REPETITIONS),
            ..Self::new(passive, now)
        }
    }

    /// When [`Self::handle_timeout`] has something to do.
    pub(crate) fn deadline(&self, passive: Option<PassivePolicy>) -> Option<Duration> {
        match self.ejection {
            Some(ejection) => Some(ejection.until),
            None if self.repetitions > 0 => self.stable_since.checked_add(passive?.max_eject_for),
            None => None,
        }
    }

    pub(crate) fn record_streak(&mut self, streak: u32, kind: Reason) {
        self.streak.record(streak, kind);
    }

    pub(crate) fn record_responses(&mut self, requests: u64, failures: u64, now: Duration) {
        // Responses from an ejected target belong to earlier requests.
        if self.ejection.is_some() {
            return;
        }
        self.responses.add(now, requests, failures.min(requests));

        // The order of the responses within a report is unknown, so its success may be the last.
        if failures < requests {
            self.consecutive_5xx = None;
        } else {
            let errors = self.consecutive_5xx.get_or_insert(ConsecutiveErrors {
                count: 0,
                since: now,
                is_confirmed: false,
            });
            errors.count = errors.count.saturating_add(requests);
        }
    }

    /// Whether the latest report had responses, and none of them was a success.
    pub(crate) fn has_only_errors(&self) -> bool {
        self.consecutive_5xx.is_some_and(|errors| errors.count > 0)
    }

    pub(crate) fn confirm_fault(&mut self) {
        if let Some(errors) = &mut self.consecutive_5xx {
            errors.is_confirmed = true;
        }
    }

    /// When the consecutive 5xx responses began, if there are enough for an ejection.
    pub(crate) fn failing_since(&self, policy: &PassivePolicy) -> Option<Duration> {
        let errors = self.consecutive_5xx?;
        let max = u64::from(policy.consecutive_5xx);
        (max > 0 && errors.count >= max && errors.is_confirmed).then_some(errors.since)
    }

    pub(crate) fn record_latencies(&mut self, responses: u64, total_us: u64, now: Duration) {
        if self.ejection.is_none() {
            self.latencies.add(now, responses, total_us);
        }
    }

    pub(crate) fn mean_us(&mut self, policy: &PassivePolicy, now: Duration) -> Option<u64> {
        let (responses, total_us) = self.latencies.sums(now);
        (responses >= u64::from(policy.min_requests.max(1))).then(|| total_us / responses)
    }

    /// Returns the reason, if any, to eject the target or at least report it as failing.
    pub(crate) fn ejection_reason(
        &mut self,
        policy: &PassivePolicy,
        median_us: Option<u64>,
        now: Duration,
    ) -> Option<Reason> {
        let streak = self.streak.reaches(policy.connect_errors).then(|| self.streak.kind());
        if streak.is_some() && policy.ejects_for_errors {
            return streak;
        }
        let (requests, failures) = self.responses.sums(now);
        let enough = requests >= u64::from(policy.min_requests.max(1));
        let share = u128::from(requests) * u128::from(policy.http_5xx_percent);
        let failing = policy.http_5xx_percent > 0 && u128::from(failures) * 100 >= share;
        if enough && failing {
            return Some(Reason::ErrorShare);
        }
        let latencies = self.mean_us(policy, now).zip(median_us);
        let is_slow =
            latencies.is_some_and(|(mean, median)| is_outlier(mean, median, policy.slow_factor));
        if is_slow { Some(Reason::SlowAnswers) } else { streak }
    }

    pub(crate) fn eject(&mut self, reason: Reason, policy: &PassivePolicy, now: Duration) {
        let capped = self.repetitions > 0
            && policy.ejection_length(self.repetitions) >= policy.max_eject_for;
        if !capped {
            self.repetitions = (self.repetitions + 1).min(MAX_REPETITIONS);
        }
        let until = now.saturating_add(policy.ejection_length(self.repetitions));
        self.ejection = Some(Ejection { reason, until, probe_successes: 0 });
    }

    /// Records a successful probe, and returns whether it ends the ejection. Probes end only
    /// ejections for connect errors: they prove that the port accepts connections, but not that
    /// responses are good.
    pub(crate) fn probe_succeeded(&mut self, policy: ProbePolicy, now: Duration) -> bool {
        let Some(ejection) = &mut self.ejection else { return false };
        ejection.probe_successes = ejection.probe_successes.saturating_add(1);
        let enough = ejection.probe_successes >= u32::from(policy.rise.max(1));
        if ejection.reason != Reason::ConnectErrors || !enough {
            return false;
        }
        self.end(now);
        true
    }

    pub(crate) fn probe_failed(&mut self) {
        if let Some(ejection) = &mut self.ejection {
            ejection.probe_successes = 0;
        }
    }

    /// Ends an ejection whose time is up, and forgets repetitions. Returns whether an ejection
    /// ended.
    pub(crate) fn handle_timeout(&mut self, passive: Option<PassivePolicy>, now: Duration) -> bool {
        let over = self.ejection.map(|e| e.until).filter(|until| *until <= now);
        if let Some(until) = over {
            self.end(until);
        }
        self.decay_repetitions(passive.map_or(Duration::ZERO, |p| p.max_eject_for), now);
        over.is_some()
    }

    /// Ends the current ejection as of `at`, and discards the failures that caused it.
    pub(crate) fn end(&mut self, at: Duration) -> bool {
        let ended = self.ejection.take().is_some();
        if ended {
            self.stable_since = at;
            self.reset_counts();
        }
        ended
    }

    /// Discards earlier responses and connect errors.
    pub(crate) fn reset_counts(&mut self) {
        self.streak.consume();
        self.consecutive_5xx = None;
        self.responses.clear();
        self.latencies.clear();
    }

    /// Changes the length of the response windows, which start empty.
    pub(crate) fn set_window(&mut self, length: Duration) {
        (self.responses, self.latencies) = (SlidingWindow::new(length), SlidingWindow::new(length));
    }

    /// Forgets one repetition per `period` without an ejection.
    fn decay_repetitions(&mut self, period: Duration, now: Duration) {
        if self.ejection.is_some() || self.repetitions == 0 {
            return;
        }
        let stable_for = now.saturating_sub(self.stable_since);
        let periods = stable_for.as_nanos().checked_div(period.as_nanos()).unwrap_or(u128::MAX);
        let forgotten = u32::try_from(periods).unwrap_or(u32::MAX).min(self.repetitions);
        self.repetitions -= forgotten;
        self.stable_since = self.stable_since.saturating_add(period.saturating_mul(forgotten));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::tests::PASSIVE;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn ejector() -> Ejector {
        Ejector::new(Some(PASSIVE), Duration::ZERO)
    }

    #[test]
    fn streak_ejects_at_the_limit() {
        let mut ejector = ejector();
        ejector.record_streak(2, Reason::ConnectErrors);
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(0)), None);
        ejector.record_streak(3, Reason::ConnectErrors);
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(0)), Some(Reason::ConnectErrors));
        let off = PassivePolicy { connect_errors: 0, ..PASSIVE };
        assert_eq!(ejector.ejection_reason(&off, None, at(0)), None);
    }

    #[test]
    fn error_rate_ejects_at_the_limit_given_enough_requests() {
        let mut ejector = ejector();
        ejector.record_responses(9, 9, at(0));
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(0)), None, "9 answers are too few");
        ejector.record_responses(10, 0, at(1));
        assert_eq!(
            ejector.ejection_reason(&PASSIVE, None, at(1)),
            None,
            "9 of 19 is less than half"
        );
        ejector.record_responses(1, u64::MAX, at(2));
        assert_eq!(
            ejector.ejection_reason(&PASSIVE, None, at(2)),
            Some(Reason::ErrorShare),
            "10 of 20 is half"
        );
        assert_eq!(
            ejector.ejection_reason(&PassivePolicy { http_5xx_percent: 0, ..PASSIVE }, None, at(2)),
            None
        );
        assert_eq!(
            ejector.ejection_reason(&PASSIVE, None, at(10)),
            None,
            "the first answers have left the window"
        );
    }

    #[test]
    fn no_responses_cause_no_ejection() {
        let always = PassivePolicy { min_requests: 0, http_5xx_percent: 1, ..PASSIVE };
        assert_eq!(ejector().ejection_reason(&always, None, at(5)), None);
    }

    #[test]
    fn huge_counts_keep_their_share() {
        let mut ejector = ejector();
        ejector.record_responses(u64::MAX, u64::MAX / 2 + 1, at(0));
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(0)), Some(Reason::ErrorShare));
    }

    #[test]
    fn counts_reset_after_an_ejection() {
        let mut ejector = ejector();
        ejector.record_streak(5, Reason::ConnectErrors);
        ejector.record_responses(100, 100, at(0));
        ejector.eject(Reason::ConnectErrors, &PASSIVE, at(0));
        ejector.record_streak(6, Reason::ConnectErrors);
        ejector.record_responses(100, 100, at(1));
        assert!(!ejector.handle_timeout(Some(PASSIVE), Duration::from_millis(29_999)));
        assert!(ejector.handle_timeout(Some(PASSIVE), at(30)));
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(30)), None);
        ejector.record_streak(8, Reason::ConnectErrors);
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(30)), None);
        ejector.record_streak(9, Reason::ConnectErrors);
        assert_eq!(ejector.ejection_reason(&PASSIVE, None, at(30)), Some(Reason::ConnectErrors));
    }

    #[test]
    fn success_resets_the_streak() {
        // The second streak is reported only from its third error on, and reaches the same length
        // as the first.
        for (first, reported) in [(9, 1), (9, 3), (3, 3)] {
            let mut ejector = ejector();
            ejector.record_streak(first, Reason::ConnectErrors);
            ejector.eject(Reason::ConnectErrors, &PASSIVE, at(0));
            ejector.handle_timeout(Some(PASSIVE), at(30));
            ejector.record_streak(reported, Reason::ConnectErrors);
            let ejection_reason = (reported >= 3).then_some(Reason::ConnectErrors);
            assert_eq!(
                ejector.ejection_reason(&PASSIVE, None, at(31)),
                ejection_reason,
                "{first} then {reported}"
            );
        }
    }

    #[test]
    fn ejection_time_grows_with_repetitions_and_decays() {
        let mut ejector = ejector();
        let mut now = at(0);
        let mut lengths = Vec::new();
        for _ in 0..7 {
            ejector.eject(Reason::ErrorShare, &PASSIVE, now);
            let until = ejector.ejection().unwrap().until;
            lengths.push((until - now).as_secs());
            now = until;
            assert!(ejector.handle_timeout(Some(PASSIVE), now));
        }
        assert_eq!(lengths, [30, 60, 120, 240, 300, 300, 300]);
        assert_eq!(ejector.repetitions(), 5, "it stops where the cap is reached");
        assert_eq!(ejector.deadline(Some(PASSIVE)), Some(now + at(300)));
        ejector.handle_timeout(Some(PASSIVE), now + at(299));
        assert_eq!(ejector.repetitions(), 5);
        ejector.handle_timeout(Some(PASSIVE), now + at(650));
        assert_eq!(ejector.repetitions(), 3);
        assert_eq!(ejector.deadline(Some(PASSIVE)), Some(now + at(900)));
        ejector.handle_timeout(Some(PASSIVE), Duration::MAX);
        assert_eq!((ejector.repetitions(), ejector.deadline(Some(PASSIVE))), (0, None));
    }

    #[test]
    fn late_poll_does_not_penalise_the_target() {
        let mut ejector = ejector();
        ejector.eject(Reason::ErrorShare, &PASSIVE, at(0));
        // Polled 300 s after the ejection ended; all of that time counts as free of ejections.
        assert!(ejector.handle_timeout(Some(PASSIVE), at(330)));
        assert_eq!(ejector.repetitions(), 0);
    }

    #[test]
    fn zero_lengths_are_over_at_once() {
        let zero =
            PassivePolicy { eject_for: Duration::ZERO, max_eject_for: Duration::ZERO, ..PASSIVE };
        let mut ejector = ejector();
        ejector.eject(Reason::ErrorShare, &zero, at(7));
        assert_eq!(ejector.deadline(Some(zero)), Some(at(7)));
        assert!(ejector.handle_timeout(Some(zero), at(7)));
        assert_eq!((ejector.repetitions(), ejector.deadline(Some(zero))), (0, None));
    }

    #[test]
    fn probes_end_only_an_ejection_for_connect_errors() {
        let policy = ProbePolicy { rise: 2, fall: 1 };
        let mut ejector = ejector();
        assert!(!ejector.probe_succeeded(policy, at(0)), "successes before it began do not count");
        ejector.eject(Reason::ConnectErrors, &PASSIVE, at(0));
        assert!(!ejector.probe_succeeded(policy, at(1)));
        ejector.probe_failed();
        assert!(!ejector.probe_succeeded(policy, at(2)));
        assert!(ejector.probe_succeeded(policy, at(3)));
        assert!(ejector.ejection().is_none());
        ejector.eject(Reason::ErrorShare, &PASSIVE, at(4));
        assert!((0..9).all(|t| !ejector.probe_succeeded(policy, at(5 + t))));
    }
}
