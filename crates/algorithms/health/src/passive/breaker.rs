//! The circuit breaker of one target.
//!
//! ```text
//!             A                    B
//!   closed ──────▶ open ──────────────────▶ half-open
//!     ▲             ▲    twice as long          │  │
//!     │             └───────────────────────────┘  │
//!     │                 too many trials failed     │
//!     └────────────────────────────────────────────┘
//!                  enough trials succeeded
//!
//!  A  consecutive failures ≥ failures_in_a_row, share of errors ≥ error_percent, or share of
//!     slow responses ≥ slow_percent
//!  B  after open_for
//! ```
//!
//! Ejection protects the pool, so it never removes the last target. A circuit breaker protects the
//! target: it opens even if no other target is left, because an overloaded server recovers only
//! without traffic.

use std::time::Duration;

use evenkeel_types::Reason;

use crate::passive::streak::FailureStreak;
use crate::policy::BreakerPolicy;
use crate::sliding_window::SlidingWindow;
use crate::state::Penalty;

/// Which requests the circuit breaker lets through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BreakerState {
    /// Everything.
    Closed,
    /// Nothing.
    Open { reason: Reason, until: Duration },
    /// A few trials, to see whether the target has recovered.
    HalfOpen { reason: Reason, served: u32, failed: u32 },
}

#[derive(Debug, Clone)]
pub(crate) struct CircuitBreaker {
    phase: BreakerState,
    /// How many times it has opened without staying closed for long in between.
    repetitions: u32,
    closed_since: Duration,
    streak: FailureStreak,
    /// Counts of all responses and of failed ones.
    responses: SlidingWindow,
    /// Counts of all responses and of slow ones.
    latencies: SlidingWindow,
}

/// This many doublings exceed any sensible limit.
const MAX_REPETITIONS: u32 = 32;

impl CircuitBreaker {
    pub(crate) fn new(policy: &BreakerPolicy, now: Duration) -> Self {
        Self {
            phase: BreakerState::Closed,
            repetitions: 0,
            closed_since: now,
            streak: FailureStreak::default(),
            responses: SlidingWindow::new(policy.window),
            latencies: SlidingWindow::new(policy.window),
        }
    }

    pub(crate) fn phase(&self) -> BreakerState {
        self.phase
    }

    pub(crate) fn penalty(&self, policy: &BreakerPolicy, now: Duration) -> Penalty {
        let reason = match self.phase {
            BreakerState::Open { reason, .. } | BreakerState::HalfOpen { reason, .. } => {
                Some(reason)
            }
            BreakerState::Closed => None,
        };
        let is_forgotten =
            reason.is_none() && now.saturating_sub(self.closed_since) >= policy.max_open_for;
        Penalty {
            reason,
            remaining: self.deadline().unwrap_or_default().saturating_sub(now),
            repetitions: if is_forgotten { 0 } else { self.repetitions },
        }
    }

    /// A breaker that continues this penalty. Trials start again.
    pub(crate) fn resume(penalty: Penalty, policy: &BreakerPolicy, now: Duration) -> Self {
        let until = now.saturating_add(penalty.remaining);
        let open = |reason| BreakerState::Open { reason, until };
        Self {
            phase: penalty.reason.map_or(BreakerState::Closed, open),
            repetitions: penalty.repetitions.min(MAX_REPETITIONS),
            ..Self::new(policy, now)
        }
    }

    /// When [`Self::handle_timeout`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        if let BreakerState::Open { until, .. } = self.phase { Some(until) } else { None }
    }

    /// Moves to half-open if the open period is over. Returns whether it did.
    pub(crate) fn handle_timeout(&mut self, now: Duration) -> bool {
        let BreakerState::Open { reason, until } = self.phase else { return false };
        let is_time = until <= now;
        if is_time {
            self.phase = BreakerState::HalfOpen { reason, served: 0, failed: 0 };
        }
        is_time
    }

    pub(crate) fn record_streak(&mut self, streak: u32, kind: Reason) {
        self.streak.record(streak, kind);
    }

    pub(crate) fn record_responses(&mut self, requests: u64, failures: u64, now: Duration) {
        // Responses that arrive after the breaker has opened belong to earlier requests.
        if self.phase == BreakerState::Closed {
            self.responses.add(now, requests, failures.min(requests));
        }
    }

    pub(crate) fn record_latencies(&mut self, responses: u64, slow: u64, now: Duration) {
        if self.phase == BreakerState::Closed {
            self.latencies.add(now, responses, slow.min(responses));
        }
    }

    /// Opens the breaker if a threshold is reached, and returns the reason.
    pub(crate) fn evaluate(&mut self, policy: &BreakerPolicy, now: Duration) -> Option<Reason> {
        if self.phase != BreakerState::Closed {
            return None;
        }
        let is_reached = |window: &mut SlidingWindow, percent: u8| {
            let (all, bad) = window.sums(now);
            let enough = all >= u64::from(policy.min_requests.max(1));
            percent > 0 && enough && u128::from(bad) * 100 >= u128::from(all) * u128::from(percent)
        };
        let reason = if self.streak.reaches(policy.failures_in_a_row) {
            self.streak.kind()
        } else if is_reached(&mut self.responses, policy.error_percent) {
            Reason::ErrorShare
        } else if is_reached(&mut self.latencies, policy.slow_percent) {
            Reason::SlowAnswers
        } else {
            return None;
        };
        if now.saturating_sub(self.closed_since) >= policy.max_open_for {
            self.repetitions = 0;
        }
        self.open(reason, policy, now);
        Some(reason)
    }

    /// Records the result of a trial request. Returns the reason if the breaker closed or reopened.
    pub(crate) fn record_trial(
        &mut self,
        succeeded: bool,
        policy: &BreakerPolicy,
        now: Duration,
    ) -> Option<Reason> {
        let BreakerState::HalfOpen { reason, served, failed } = &mut self.phase else {
            return None;
        };
        if succeeded {
            *served += 1;
        } else {
            *failed += 1;
        }
        let reason = *reason;
        let served = u64::from(*served);
        let failed = u64::from(*failed);
        // Decide as soon as the remaining trials cannot change the result: one of them may take
        // very long.
        let all = u64::from(policy.trials.max(1));
        let tolerated = u64::from(policy.tolerated_percent());
        if failed * 100 >= all * tolerated {
            self.open(reason, policy, now);
            Some(Reason::TrialsFailed)
        } else if served * 100 > all * (100 - tolerated) {
            (self.phase, self.closed_since) = (BreakerState::Closed, now);
            Some(Reason::TrialsServed)
        } else {
            None
        }
    }

    fn open(&mut self, reason: Reason, policy: &BreakerPolicy, now: Duration) {
        self.repetitions = (self.repetitions + 1).min(MAX_REPETITIONS);
        let until = now.saturating_add(policy.opening_length(self.repetitions));
        self.phase = BreakerState::Open { reason, until };
        // The failures that opened the breaker must not count again.
        self.streak.consume();
        self.responses.clear();
        self.latencies.clear();
    }

    /// Changes the length of the windows, which start empty.
    pub(crate) fn set_window(&mut self, length: Duration) {
        (self.responses, self.latencies) = (SlidingWindow::new(length), SlidingWindow::new(length));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::tests::BREAKER;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn breaker() -> CircuitBreaker {
        CircuitBreaker::new(&BREAKER, at(0))
    }

    #[test]
    fn opens_at_each_of_the_three_thresholds() {
        for (failures, responses, latencies, expected) in [
            (4, (20, 9), (20, 9), None),
            (5, (0, 0), (0, 0), Some(Reason::BrokenAnswers)),
            (0, (20, 10), (0, 0), Some(Reason::ErrorShare)),
            (0, (19, 19), (19, 19), None),
            (0, (0, 0), (20, 10), Some(Reason::SlowAnswers)),
        ] {
            let mut breaker = breaker();
            breaker.record_streak(failures, Reason::BrokenAnswers);
            breaker.record_responses(responses.0, responses.1, at(1));
            breaker.record_latencies(latencies.0, latencies.1, at(1));
            let what = format!("{failures} {responses:?} {latencies:?}");
            assert_eq!(breaker.evaluate(&BREAKER, at(1)), expected, "{what}");
            let open = expected.map(|reason| BreakerState::Open { reason, until: at(11) });
            assert_eq!(breaker.phase(), open.unwrap_or(BreakerState::Closed), "{what}");
            let off = BreakerPolicy {
                failures_in_a_row: 0,
                error_percent: 0,
                slow_percent: 0,
                ..BREAKER
            };
            breaker.phase = BreakerState::Closed;
            assert_eq!(breaker.evaluate(&off, at(1)), None, "{what}, switched off");
        }
    }

    #[test]
    fn trials_decide_once_the_result_is_certain() {
        // The result of each trial, and the resulting decision.
        for (trials, decision) in [
            ("+++", Some(Reason::TrialsServed)),
            ("+-+-+", Some(Reason::TrialsServed)),
            ("++-", None),
            ("---", Some(Reason::TrialsFailed)),
            ("-+-+-", Some(Reason::TrialsFailed)),
        ] {
            let mut breaker = breaker();
            breaker.open(Reason::ErrorShare, &BREAKER, at(0));
            assert!(
                !breaker.handle_timeout(at(9))
                    && breaker.handle_timeout(at(10))
                    && !breaker.handle_timeout(at(10))
            );
            let (last, first) = trials.as_bytes().split_last().unwrap();
            for trial in first {
                assert_eq!(
                    breaker.record_trial(*trial == b'+', &BREAKER, at(11)),
                    None,
                    "{trials}"
                );
            }
            assert_eq!(breaker.record_trial(*last == b'+', &BREAKER, at(11)), decision, "{trials}");
            assert_eq!(
                breaker.record_trial(true, &BREAKER, at(11)).is_some(),
                trials == "++-",
                "{trials}"
            );
        }
    }

    #[test]
    fn open_time_backs_off_and_resets_after_long_closed_period() {
        let mut breaker = breaker();
        let mut now = at(0);
        let mut lengths = Vec::new();
        for stable_for in [0, 0, 0, 0, 0, 59, 60, 0] {
            now += at(stable_for);
            breaker.record_responses(20, 20, now);
            breaker.evaluate(&BREAKER, now);
            let until = breaker.deadline().unwrap();
            lengths.push((until - now).as_secs());
            now = until;
            breaker.handle_timeout(now);
            for _ in 0..3 {
                breaker.record_trial(true, &BREAKER, now);
            }
            assert_eq!(breaker.phase(), BreakerState::Closed);
        }
        assert_eq!(lengths, [10, 20, 40, 60, 60, 60, 10, 20]);
    }
}
