//! What the scheduler knows about one target.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::HealthState;
use evenkeel_types::TargetId;
use tokio::time::Instant;

use super::RECOVERY_INTERVAL;
use super::address_limit::probes_per_hour;
use super::ticket::Ticket;
use crate::spec::TargetProbeSpec;

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct ProbedTarget {
    pub(super) spec: Arc<TargetProbeSpec>,
    pub(super) state: ProbeState,
    /// The target is down, and its pool has none available.
    pub(super) urgent: bool,
    pub(super) is_down: bool,
    /// Its health is not [`HealthState::Unknown`].
    pub(super) is_known: bool,
    /// Whether the latest probe succeeded.
    pub(super) has_passed: Option<bool>,
    /// Whether the latest probe timed out.
    pub(super) has_timed_out: bool,
    /// Whether the latest result came from the probe of another target.
    pub(super) has_followed: bool,
    /// The probes per hour that its address has on record for it.
    pub(super) recorded_rate: u64,
}

#[derive(Debug)]
pub(super) enum ProbeState {
    /// Only between two steps of the scheduler.
    Unscheduled,
    Due(Instant),
    Queued(Ticket),
    Running {
        ticket: Ticket,
        began: Instant,
        /// The targets that were `Following` this one when it began.
        followers: Vec<TargetId>,
    },
    /// It gets the result of another target's identical probe.
    Following(TargetId),
}

impl ProbedTarget {
    pub(super) fn new(spec: TargetProbeSpec, health: HealthState, urgent: bool) -> Self {
        Self {
            spec: Arc::new(spec),
            state: ProbeState::Unscheduled,
            urgent,
            is_down: matches!(health, HealthState::Down { .. }),
            is_known: health != HealthState::Unknown,
            has_passed: None,
            has_timed_out: false,
            has_followed: false,
            recorded_rate: 0,
        }
    }

    /// The interval that the configuration has for the target's state.
    pub(super) fn configured_interval(&self) -> Duration {
        let health = &self.spec.health;
        let is_changing = self.has_passed == Some(self.is_down);
        let special = if is_changing {
            health.fast_interval
        } else {
            health.down_interval.filter(|_| self.is_down)
        };
        special.unwrap_or(health.interval)
    }

    pub(super) fn interval(&self) -> Duration {
        let interval = self.configured_interval();
        if self.urgent { interval.min(RECOVERY_INTERVAL) } else { interval }
    }

    /// How many probes per hour the configuration causes for it.
    pub(super) fn configured_rate(&self) -> u64 {
        if self.has_followed { 0 } else { probes_per_hour(self.configured_interval()) }
    }

    /// Whether its own probe is so near that it can take the result of one that begins now. A
    /// quarter of the interval covers the variation of two intervals.
    pub(super) fn can_follow(&self, now: Instant) -> bool {
        match self.state {
            ProbeState::Due(at) => at <= now + self.interval() / 4,
            ProbeState::Queued(_) => true,
            _ => false,
        }
    }

    /// The ticket for its probe, which was due at `due`.
    pub(super) fn ticket(&self, due: Instant, now: Instant, random: u64) -> Ticket {
        const STEPS: u16 = 1024;

        let interval = self.configured_interval();
        let step = u32::try_from(random % u64::from(STEPS)).unwrap_or(0);
        let slack = match self.has_passed {
            None => interval / u32::from(STEPS) * step,
            Some(false) if self.urgent => interval.saturating_sub(RECOVERY_INTERVAL),
            Some(_) => Duration::ZERO,
        };

        Ticket {
            target: self.spec.target,
            pool: self.spec.pool.clone(),
            address: self.spec.address(),
            queued_at: now,
            deadline: due + slack,
            timeout: self.spec.health.connect_timeout(),
            is_down: self.is_down,
            has_timed_out: self.has_timed_out,
        }
    }
}
