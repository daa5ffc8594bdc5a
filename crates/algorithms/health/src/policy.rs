//! A pool's health checking policy.

use std::time::Duration;

use evenkeel_types::{Backoff, Reason};

/// A pool's health checking policy. If no part is set, every target is up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HealthPolicy {
    /// Active health checks; `None` if the pool is not probed.
    pub probe: Option<ProbePolicy>,
    /// Ejection by real traffic; `None`: off.
    pub passive: Option<PassivePolicy>,
    /// A circuit breaker for each target; `None`: off.
    pub breaker: Option<BreakerPolicy>,
}

/// How many consecutive probe results change the health state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbePolicy {
    /// Consecutive successes that bring a target up again; 0 counts as 1.
    pub rise: u16,
    /// Consecutive failures that take a target down; 0 counts as 1.
    pub fall: u16,
}

/// When and for how long real traffic ejects a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PassivePolicy {
    /// Consecutive failures, such as connect errors, that eject a target; 0: off.
    pub connect_errors: u16,
    /// If false, such failures are only reported
    /// ([`HealthState::Failing`](crate::HealthState::Failing)).
    pub ejects_for_errors: bool,
    /// The percentage of 5xx responses within `window` that ejects a target; 0: off.
    pub http_5xx_percent: u8,
    /// Consecutive 5xx responses that eject a target if another one has succeeded meanwhile; 0: off.
    pub consecutive_5xx: u16,
    /// A target that is this many times as slow as the pool's median is ejected; 0: off.
    pub slow_factor: u8,
    /// The minimum number of responses within `window` for error rate and latency to be evaluated;
    /// 0 counts as 1.
    pub min_requests: u32,
    /// The sliding window for the share. It moves in tenths, so it covers between nine tenths and
    /// all of this time.
    pub window: Duration,
    /// The length of the first ejection; each repetition doubles it.
    pub eject_for: Duration,
    /// The longest ejection. For each such period without an ejection, one repetition is forgotten.
    pub max_eject_for: Duration,
    /// The largest share of a pool's targets that stay ejected while none works, in percent,
    /// rounded down; but with two or more targets, one may always be ejected. 0: never eject; more
    /// than 100 counts as 100.
    pub max_ejected_percent: u8,
}

impl PassivePolicy {
    /// Whether this may be a reason to eject a target.
    pub(crate) fn ejects_for(&self, reason: Reason) -> bool {
        self.max_ejected_percent > 0
            && (self.ejects_for_errors
                || matches!(reason, Reason::ErrorShare | Reason::SlowAnswers))
    }

    /// How many of `targets` may be ejected at the same time.
    pub(crate) fn max_ejected(&self, targets: usize) -> usize {
        if self.max_ejected_percent == 0 || targets < 2 {
            return 0;
        }
        let percent = usize::from(self.max_ejected_percent.min(100));
        (targets.saturating_mul(percent) / 100).max(1)
    }

    /// The length of a target's nth ejection, counted from 1.
    pub(crate) fn ejection_length(&self, repetition: u32) -> Duration {
        Backoff::doubling(self.eject_for, self.max_eject_for).delay(repetition.saturating_sub(1))
    }
}

/// When a target's breaker opens, and what closes it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerPolicy {
    /// Consecutive failures that open it; 0: off.
    pub failures_in_a_row: u16,
    /// The share of failed requests within `window` that opens it, in percent; 0: off.
    pub error_percent: u8,
    /// The percentage of slow responses within `window` that opens the breaker; 0: off.
    pub slow_percent: u8,
    /// The fewest requests within `window` for which a share counts; 0 counts as 1.
    pub min_requests: u32,
    /// The sliding window for the shares.
    pub window: Duration,
    /// How long it is open the first time; each repetition doubles it.
    pub open_for: Duration,
    /// The maximum open time. After staying closed this long, the breaker starts again with
    /// `open_for`.
    pub max_open_for: Duration,
    /// The number of trial requests while half-open; 0 counts as 1.
    pub trials: u16,
}

impl BreakerPolicy {
    /// The percentage of failed trials at which the breaker reopens.
    pub(crate) fn tolerated_percent(&self) -> u8 {
        if self.error_percent == 0 { 50 } else { self.error_percent.min(100) }
    }

    pub(crate) fn opening_length(&self, repetition: u32) -> Duration {
        Backoff::doubling(self.open_for, self.max_open_for).delay(repetition.saturating_sub(1))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The breaker that tests start from.
    pub(crate) const BREAKER: BreakerPolicy = BreakerPolicy {
        failures_in_a_row: 5,
        error_percent: 50,
        slow_percent: 50,
        min_requests: 20,
        window: Duration::from_secs(10),
        open_for: Duration::from_secs(10),
        max_open_for: Duration::from_secs(60),
        trials: 5,
    };

    /// The policy that tests start from.
    pub(crate) const PASSIVE: PassivePolicy = PassivePolicy {
        connect_errors: 3,
        ejects_for_errors: true,
        http_5xx_percent: 50,
        consecutive_5xx: 0,
        slow_factor: 0,
        min_requests: 10,
        window: Duration::from_secs(10),
        eject_for: Duration::from_secs(30),
        max_eject_for: Duration::from_secs(300),
        max_ejected_percent: 50,
    };

    #[test]
    fn the_share_is_rounded_down_but_leaves_one() {
        let of = |percent, targets| {
            PassivePolicy { max_ejected_percent: percent, ..PASSIVE }.max_ejected(targets)
        };
        assert_eq!(of(50, 0), 0);
        assert_eq!(of(100, 1), 0);
        assert_eq!(of(1, 2), 1);
        assert_eq!(of(50, 5), 2);
        assert_eq!(of(100, 5), 5);
        assert_eq!(of(255, 5), 5);
        assert_eq!(of(0, 50), 0);
        assert_eq!(of(100, usize::MAX), usize::MAX / 100);
    }

    #[test]
    fn ejections_double_up_to_the_cap() {
        let lengths: Vec<u64> = (1..=7).map(|n| PASSIVE.ejection_length(n).as_secs()).collect();
        assert_eq!(lengths, [30, 60, 120, 240, 300, 300, 300]);
        assert_eq!(PASSIVE.ejection_length(u32::MAX), PASSIVE.max_eject_for);
        let endless =
            PassivePolicy { eject_for: Duration::MAX, max_eject_for: Duration::MAX, ..PASSIVE };
        assert_eq!(endless.ejection_length(9), Duration::MAX);
    }
}
