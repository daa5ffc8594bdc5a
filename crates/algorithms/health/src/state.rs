//! The input and output of the state machine.

use std::time::Duration;

use evenkeel_types::Reason;

/// A target's health state. It combines two independent parts: the probe state, and ejection based
/// on real traffic.
///
/// ```text
///  probe state                                       ejection
///
///             one success                                           A
///  Unknown ───────────────► Up ◄───────────┐         none ────────────────────────► ejected
///     │                     │              │           ▲                               │
///     │ one failure         │ `fall`       │ B         └───────────────────────────────┘
///     │                     │ failures     │                          C
///     │                     ▼ in a row     │
///     └───────────────────► Down ──────────┘
///
///  A  consecutive connect errors or broken responses ≥ connect_errors, or share of 5xx ≥
///     http_5xx_percent, or consecutive 5xx ≥ consecutive_5xx while another target succeeds;
///     provided that the target is available, is not the last available one, and
///     another target works or the ejected share stays within max_ejected_percent
///  B  `rise` consecutive successes, times 2, 4 or 8 after repeated flapping
///  C  any of these:
///     - the ejection time has passed (ejection-over)
///     - `rise` consecutive probes succeeded since, if connect errors caused it (probe-succeeded)
///     - no target of the pool is available any more (no-target)
///     - all available targets are failing, and more than max_ejected_percent are ejected (no-target)
///     - ejection was switched off (policy-changed)
///
///  The reported state is the first that applies:
///     Down             the probe state is Down
///     Open, HalfOpen   the circuit breaker is in that state
///     Ejected          the target is ejected
///     Failing          only the proviso of A prevents ejection, or such failures are only
///                      reported; it lasts until a whole window has passed without a cause
///     Unknown, Up      the probe state
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthState {
    /// Probed, but without a result yet; available until proven otherwise.
    Unknown,
    /// Its probes succeed, or it is not probed.
    Up,
    /// Real traffic fails, but the target stays available, because the pool cannot do without it.
    Failing {
        /// `ConnectErrors`, `BrokenResponses`, `Loop` or `ErrorShare`.
        reason: Reason,
    },
    /// Its probes failed.
    Down {
        /// The failure of the probe that took the target down.
        reason: Reason,
    },
    /// Temporarily removed because of real traffic.
    Ejected {
        /// `ConnectErrors`, `BrokenResponses` or `ErrorShare`.
        reason: Reason,
        /// When it ends at the latest, on the caller's timeline.
        until: Duration,
    },
    /// Its circuit breaker is open: it gets no traffic, even if no other target is left.
    Open {
        /// `ConnectErrors`, `BrokenResponses`, `Loop`, `ErrorShare` or `SlowAnswers`.
        reason: Reason,
        /// When the trials begin, on the caller's timeline.
        until: Duration,
    },
    /// Its breaker is half-open: a few requests test whether it works again.
    HalfOpen {
        /// Why it was open.
        reason: Reason,
    },
}

impl HealthState {
    /// Whether it may get new work.
    pub fn is_available(self) -> bool {
        matches!(self, Self::Unknown | Self::Up | Self::Failing { .. })
    }

    /// What is wrong with it; `None` if nothing is.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Unknown | Self::Up => None,
            Self::Failing { reason }
            | Self::Down { reason }
            | Self::Ejected { reason, .. }
            | Self::Open { reason, .. }
            | Self::HalfOpen { reason } => Some(reason),
        }
    }
}

/// An ejection or an open circuit breaker, independent of any clock, so that another process can
/// continue it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Penalty {
    /// Why it is in force; `None` if it is over.
    pub reason: Option<Reason>,
    /// How much longer it lasts; zero for a half-open breaker.
    pub remaining: Duration,
    /// How many penalties are remembered. Each makes the next one longer.
    pub repetitions: u32,
}

/// An observation about a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A probe succeeded.
    ProbeOk,
    /// A probe failed, and why.
    ProbeFailed(Reason),
    /// The current number of consecutive connect errors, as counted by the data path. Report it
    /// after an error that increased it (small numbers may be skipped), but never twice for the
    /// same error, because a number that has not grown means a new streak. While the target is
    /// [`HealthState::Failing`], report a streak that has ended, too, and repeat that: a target
    /// that serves again gives no other sign.
    ConnectErrors(u32),
    /// Like `ConnectErrors`, but the last failure was a truncated, invalid or missing response. A
    /// successful probe does not disprove that.
    BrokenResponses(u32),
    /// Like `ConnectErrors`, but the last connection was not attempted, because the target leads
    /// back to us. A successful probe does not disprove that either.
    Loops(u32),
    /// The target had stopped responding, and has connected anew, as agents do. That ends an
    /// ejection.
    Reconnected,
    /// Response counts since the last such report.
    Responses {
        /// How many there were.
        requests: u64,
        /// How many of these had a status of 500 to 599; at most `requests`.
        failures_5xx: u64,
    },
    /// The target's consecutive 5xx responses are not due to one client or one page. Only then do they
    /// eject it. Report this after the `Responses` that count them.
    AtFault,
    /// Like `Responses` without an error, but all in place of another target, against which they are
    /// no evidence.
    Substitutions(u64),
    /// The target goes on failing requests that another target serves in its place. That makes it
    /// failing, but does not eject it, since the other target may be a maintenance page.
    Avoided,
    /// Response latencies since the last such report.
    Latencies {
        /// How many there were.
        responses: u64,
        /// How many of these were slower than the breaker allows.
        slow: u64,
        /// How long all of them took together, in microseconds.
        total_us: u64,
    },
    /// The result of a request that tested a target with a half-open breaker.
    Trial {
        /// Whether the target responded in time and without an error.
        succeeded: bool,
    },
}

/// A change of a target's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transition<K> {
    /// The target.
    pub key: K,
    /// The old state; always different from `to`.
    pub from: HealthState,
    /// The new state.
    pub to: HealthState,
    /// The cause.
    pub reason: Reason,
}

impl<K: Copy> Transition<K> {
    /// Merges two consecutive changes of one target; `None` if they cancel out.
    pub fn join(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        match (first, second) {
            (Some(a), Some(b)) => (a.from != b.to).then_some(Self { from: a.from, ..b }),
            (a, b) => b.or(a),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_targets_are_available_but_not_those_that_are_down_or_ejected() {
        let reason = Reason::ErrorShare;
        let until = Duration::ZERO;
        assert!(HealthState::Unknown.is_available() && HealthState::Up.is_available());
        assert!(HealthState::Failing { reason }.is_available());
        assert_eq!(
            (HealthState::Up.reason(), HealthState::Failing { reason }.reason()),
            (None, Some(reason))
        );
        let open = [HealthState::Open { reason, until }, HealthState::HalfOpen { reason }];
        for state in [HealthState::Down { reason }, HealthState::Ejected { reason, until }]
            .into_iter()
            .chain(open)
        {
            assert!(!state.is_available());
            assert_eq!(state.reason(), Some(reason));
        }
    }

    #[test]
    fn joined_steps_keep_the_first_origin_and_the_last_cause() {
        let down = HealthState::Down { reason: Reason::ProbeRefused };
        let step = |from, to, reason| Some(Transition { key: 1, from, to, reason });
        let fell = step(HealthState::Unknown, down, Reason::ProbeRefused);
        let rose = step(down, HealthState::Up, Reason::ProbeSucceeded);
        let back = step(down, HealthState::Unknown, Reason::PolicyChanged);
        assert_eq!(
            Transition::join(fell, rose),
            step(HealthState::Unknown, HealthState::Up, Reason::ProbeSucceeded)
        );
        assert_eq!(Transition::join(fell, None), fell);
        assert_eq!(Transition::join(None, rose), rose);
        assert_eq!(Transition::join(fell, back), None);
    }
}
