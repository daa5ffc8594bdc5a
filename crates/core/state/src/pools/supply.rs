//! Decides whether a new version of a pool expects a target.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::edit::AdminState;

use crate::pools::expectation::{Expectation, WaitCause};
use crate::pools::pool::PoolAdminState;
use crate::pools::sleep::SleepPhase;
use crate::pools::target::{Target, TargetStatus};

/// How long requests for an endpoint wait after its last agent has gone. An agent that lost its
/// connection is back within this time.
pub(crate) const AGENT_RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// As long as a start waits for names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// A client may have to wait for a stop, a start and readiness, each within `sleep.timeout`. The fourth is
/// a margin, since the failure of a step ends the wait.
const SLEEP_STEPS: u32 = 4;

/// What a new version of a pool knows about its targets.
pub(crate) struct PoolSupply<'p> {
    pub(crate) config: &'p evenkeel_config::Pool,
    pub(crate) admin_state: PoolAdminState,
    pub(crate) sleep_phase: Option<SleepPhase>,
    pub(crate) targets: &'p [Arc<Target>],
    /// Whether any target may be chosen.
    pub(crate) has_choice: bool,
    /// Its last agent has just disconnected.
    pub(crate) has_lost_agents: bool,
}

impl PoolSupply<'_> {
    /// The expectation that lasts as long as this version.
    pub(crate) fn expectation(&self) -> Option<Expectation> {
        let (cause, max_wait) = if self.admin_state.holds_requests() {
            (WaitCause::Pause, Duration::from_secs(self.admin_state.pause_s.into()))
        } else if self.admin_state.is_enabled()
            && self.sleep_phase.is_some_and(SleepPhase::holds_clients)
            && !self.are_all_taken_out()
            && let Some(sleep) = &self.config.sleep
        {
            (WaitCause::Sleep, sleep.timeout * SLEEP_STEPS)
        } else if self.admin_state.is_enabled() && (self.has_lost_agents || self.awaits_probes()) {
            (WaitCause::Agents, AGENT_RECONNECT_TIMEOUT.max(self.config.limits.queue_timeout))
        } else if self.awaits_lookup() {
            (WaitCause::Lookup, LOOKUP_TIMEOUT)
        } else {
            return None;
        };
        Some(Expectation { cause, max_wait })
    }

    /// Whether an operator has drained or disabled every target, so that a start would serve no client.
    fn are_all_taken_out(&self) -> bool {
        let mut members = self.targets.iter().filter(|target| !target.emergency).peekable();
        members.peek().is_some() && members.all(|target| target.admin_state != AdminState::Enabled)
    }

    fn awaits_probes(&self) -> bool {
        let is_awaited = |target: &Arc<Target>| {
            target.awaits_probe() && target.status() == TargetStatus::Unknown
        };
        !self.has_choice && self.targets.iter().any(is_awaited)
    }

    fn awaits_lookup(&self) -> bool {
        let first = self.targets.iter().find(|target| target.status() != TargetStatus::Leaving);
        !self.has_choice && first.is_some_and(|target| !target.is_looked_up)
    }
}
