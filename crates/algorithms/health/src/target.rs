//! The health of one target: probe state, ejection and circuit breaker.

use std::time::Duration;

use evenkeel_types::Reason;

use crate::passive::breaker::{BreakerState, CircuitBreaker};
use crate::passive::ejector::Ejector;
use crate::policy::{HealthPolicy, PassivePolicy};
use crate::rise_fall::{ProbeState, RiseFall};
use crate::state::{HealthState, Outcome, Penalty};

/// The state of one target.
#[derive(Debug, Clone)]
pub(crate) struct TargetHealth {
    rise_fall: RiseFall,
    ejector: Ejector,
    suppressed: Option<SuppressedEjection>,
    /// Boxed, because most pools have none.
    breaker: Option<Box<CircuitBreaker>>,
}

/// Traffic justified an ejection, but the pool could not do without the target.
#[derive(Debug, Clone, Copy)]
struct SuppressedEjection {
    reason: Reason,
    /// When that was last the case.
    last_seen: Duration,
}

impl TargetHealth {
    pub(crate) fn new(policy: &HealthPolicy, now: Duration) -> Self {
        let breaker =
            policy.breaker.as_ref().map(|breaker| Box::new(CircuitBreaker::new(breaker, now)));
        Self {
            rise_fall: RiseFall::new(),
            ejector: Ejector::new(policy.passive, now),
            suppressed: None,
            breaker,
        }
    }

    pub(crate) fn state(&self, policy: &HealthPolicy) -> HealthState {
        let phase = self.breaker.as_ref().map_or(BreakerState::Closed, |breaker| breaker.phase());
        match (self.rise_fall.state(), self.ejector.ejection()) {
            (ProbeState::Down(reason), _) => HealthState::Down { reason },
            _ if phase != BreakerState::Closed => match phase {
                BreakerState::Open { reason, until } => HealthState::Open { reason, until },
                BreakerState::HalfOpen { reason, .. } => HealthState::HalfOpen { reason },
                BreakerState::Closed => HealthState::Up,
            },
            (_, Some(ejection)) => {
                HealthState::Ejected { reason: ejection.reason, until: ejection.until }
            }
            (ProbeState::Unknown | ProbeState::Up, None) => match self.suppressed {
                Some(suppressed) => HealthState::Failing { reason: suppressed.reason },
                None if self.rise_fall.state() == ProbeState::Unknown && policy.probe.is_some() => {
                    HealthState::Unknown
                }
                None => HealthState::Up,
            },
        }
    }

    /// Whether the target is available, and its latest responses are not all errors.
    pub(crate) fn is_working(&self, policy: &HealthPolicy) -> bool {
        matches!(self.state(policy), HealthState::Unknown | HealthState::Up)
            && !self.ejector.has_only_errors()
    }

    /// Whether it is ejected, even if its state shows as down.
    pub(crate) fn is_ejected(&self) -> bool {
        self.ejector.ejection().is_some()
    }

    #[cfg(test)]
    pub(crate) fn repetitions(&self) -> u32 {
        self.ejector.repetitions()
    }

    pub(crate) fn deadline(&self, policy: &HealthPolicy) -> Option<Duration> {
        let breaker = self.breaker.as_ref().and_then(|breaker| breaker.deadline());
        self.ejector.deadline(policy.passive).into_iter().chain(breaker).min()
    }

    /// Does what is due. Returns the reason if an ejection ended, or trials began.
    pub(crate) fn handle_timeout(
        &mut self,
        policy: &HealthPolicy,
        now: Duration,
    ) -> Option<Reason> {
        let over = self.ejector.handle_timeout(policy.passive, now).then_some(Reason::EjectionOver);
        let is_tried = self.breaker.as_mut().is_some_and(|breaker| breaker.handle_timeout(now));
        is_tried.then_some(Reason::Trial).or(over)
    }

    /// Opens the breaker if traffic justifies it, and returns why.
    pub(crate) fn trip(&mut self, policy: &HealthPolicy, now: Duration) -> Option<Reason> {
        let reason = self.breaker.as_mut()?.evaluate(policy.breaker.as_ref()?, now)?;
        // The failures that opened the breaker must not also cause an ejection.
        self.suppressed = None;
        self.ejector.reset_counts();
        Some(reason)
    }

    /// Handles an outcome. Returns the reason if it changed the probe state or ended an ejection.
    /// The pool decides whether to start an ejection.
    pub(crate) fn handle_outcome(
        &mut self,
        outcome: Outcome,
        policy: &HealthPolicy,
        now: Duration,
    ) -> Option<Reason> {
        match outcome {
            Outcome::ProbeOk => {
                // A late result, after probes were turned off.
                let probe = policy.probe?;
                let was_down = matches!(self.rise_fall.state(), ProbeState::Down(_));
                let rose = self.rise_fall.record_success(probe, now);
                if rose && was_down {
                    self.suppressed = None;
                    self.ejector.reset_counts();
                }
                let freed = self.ejector.probe_succeeded(probe, now);
                (rose || freed).then_some(Reason::ProbeSucceeded)
            }
            Outcome::ProbeFailed(reason) => {
                let fell = self.rise_fall.record_failure(reason, policy.probe?, now);
                self.ejector.probe_failed();
                fell.then_some(reason)
            }
            Outcome::ConnectErrors(streak) => self.record_streak(streak, Reason::ConnectErrors),
            Outcome::BrokenResponses(streak) => self.record_streak(streak, Reason::BrokenAnswers),
            Outcome::Loops(streak) => self.record_streak(streak, Reason::Loop),
            Outcome::Reconnected => self.release(Reason::Recovered, now),
            Outcome::Responses { requests, failures_5xx } => {
                self.ejector.record_responses(requests, failures_5xx, now);
                self.breaker.as_mut()?.record_responses(requests, failures_5xx, now);
                None
            }
            Outcome::Substitutions(requests) => {
                self.handle_outcome(Outcome::Responses { requests, failures_5xx: 0 }, policy, now)
            }
            Outcome::Avoided => None,
            Outcome::AtFault => {
                self.ejector.confirm_fault();
                None
            }
            Outcome::Latencies { responses, slow, total_us } => {
                self.ejector.record_latencies(responses, total_us, now);
                self.breaker.as_mut()?.record_latencies(responses, slow, now);
                None
            }
            Outcome::Trial { succeeded } => {
                self.breaker.as_mut()?.record_trial(succeeded, policy.breaker.as_ref()?, now)
            }
        }
    }

    fn record_streak(&mut self, streak: u32, kind: Reason) -> Option<Reason> {
        self.ejector.record_streak(streak, kind);
        self.breaker.as_mut()?.record_streak(streak, kind);
        None
    }

    /// Why traffic justifies an ejection, if it does. `median_us`: see
    /// [`CachedMedian`](crate::passive::outlier::CachedMedian).
    pub(crate) fn ejection_reason(
        &mut self,
        policy: &HealthPolicy,
        median_us: Option<u64>,
        now: Duration,
    ) -> Option<Reason> {
        self.ejector.ejection_reason(policy.passive.as_ref()?, median_us, now)
    }

    /// See [`Ejector::failing_since`].
    pub(crate) fn failing_since(&self, policy: &PassivePolicy) -> Option<Duration> {
        self.ejector.failing_since(policy)
    }

    /// The mean latency within the window, in microseconds, if there were enough responses.
    pub(crate) fn mean_us(&mut self, policy: &PassivePolicy, now: Duration) -> Option<u64> {
        self.ejector.mean_us(policy, now)
    }

    /// Records whether the target deserves an ejection that the pool cannot afford. The condition
    /// clears only after a whole window without cause, so that intermittent failures are not
    /// reported each time.
    pub(crate) fn suppress_ejection(
        &mut self,
        ejection_reason: Option<Reason>,
        policy: &HealthPolicy,
        now: Duration,
    ) -> Option<Reason> {
        let window = policy.passive?.window;
        match (&mut self.suppressed, ejection_reason) {
            (Some(suppressed), Some(_)) => suppressed.last_seen = now,
            (None, Some(reason)) => {
                self.suppressed = Some(SuppressedEjection { reason, last_seen: now });
                return Some(reason);
            }
            (Some(suppressed), None) if now.saturating_sub(suppressed.last_seen) >= window => {
                self.suppressed = None;
                return Some(Reason::Recovered);
            }
            (_, None) => {}
        }
        None
    }

    pub(crate) fn eject(
        &mut self,
        reason: Reason,
        policy: &HealthPolicy,
        now: Duration,
    ) -> Option<Reason> {
        self.suppressed = None;
        self.ejector.eject(reason, policy.passive.as_ref()?, now);
        Some(reason)
    }

    /// The penalties of the ejector and of the breaker.
    pub(crate) fn penalties(&self, policy: &HealthPolicy, now: Duration) -> [Penalty; 2] {
        let breaker = self.breaker.as_ref().zip(policy.breaker.as_ref());
        let breaker = breaker.map(|(breaker, policy)| breaker.penalty(policy, now));
        [self.ejector.penalty(now), breaker.unwrap_or_default()]
    }

    /// Replaces the penalties, and returns the reason for the resulting state.
    pub(crate) fn resume(
        &mut self,
        [ejection, breaker]: [Penalty; 2],
        policy: &HealthPolicy,
        now: Duration,
    ) -> Option<Reason> {
        let resume = |policy| Box::new(CircuitBreaker::resume(breaker, policy, now));
        self.breaker = policy.breaker.as_ref().map(resume);
        self.ejector = Ejector::resume(ejection, policy.passive, now);
        self.suppressed = None;
        let due = self.handle_timeout(policy, now);
        due.or(self.state(policy).reason()).or(Some(Reason::PolicyChanged))
    }

    pub(crate) fn forget_passed_probes(&mut self) -> Option<Reason> {
        let has_passed = self.rise_fall.state() == ProbeState::Up;
        if has_passed {
            self.rise_fall = RiseFall::new();
        }
        has_passed.then_some(Reason::Enabled)
    }

    /// Ends an ejection early.
    pub(crate) fn release(&mut self, reason: Reason, now: Duration) -> Option<Reason> {
        self.ejector.end(now).then_some(reason)
    }

    /// Ends an ejection early, although nothing shows that the target works.
    pub(crate) fn release_as_failing(&mut self, now: Duration) -> Option<Reason> {
        let reason = self.ejector.ejection()?.reason;
        self.suppressed = Some(SuppressedEjection { reason, last_seen: now });
        self.release(Reason::NoTarget, now)
    }

    /// Keeps the state that the new policy still maintains, and drops the rest.
    pub(crate) fn apply_policy(&mut self, old: &HealthPolicy, new: &HealthPolicy, now: Duration) {
        if new.probe.is_none() {
            self.rise_fall = RiseFall::new();
        }
        if new.passive.is_none() {
            self.suppressed = None;
        }
        match (&mut self.breaker, old.breaker, new.breaker) {
            (Some(breaker), Some(was), Some(is)) if was.window != is.window => {
                breaker.set_window(is.window);
            }
            (Some(_), _, Some(_)) => {}
            (breaker, _, is) => *breaker = is.map(|is| Box::new(CircuitBreaker::new(&is, now))),
        }
        if let (Some(passive), Some(ejection)) = (new.passive, self.ejector.ejection())
            && !passive.ejects_for(ejection.reason)
        {
            self.ejector.end(now);
        }
        match (old.passive, new.passive) {
            (_, None) => self.ejector = Ejector::new(None, now),
            (Some(was), Some(is)) if was.window == is.window => {}
            (_, Some(is)) => self.ejector.set_window(is.window),
        }
    }
}
