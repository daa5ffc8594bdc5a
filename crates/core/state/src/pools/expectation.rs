//! Why a pool that cannot serve a client now expects a target, and how long the client waits for it.
//!
//! Every cause but [`WaitCause::Restart`] is part of the snapshot, so a new version of the pool ends
//! the wait.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::uptime;
use crate::pools::pool::{Pool, PoolAdminState};
use crate::pools::restart::hold_timeout;
use crate::pools::target::{Target, TargetStatus};

/// How long requests for an endpoint wait after its last agent has gone. An agent that lost its
/// connection is back within this time.
pub(crate) const AGENT_RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// As long as a start waits for names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a pool expects a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCause {
    /// An operator has paused it.
    Pause,
    /// Its last agent has just disconnected, or all its targets await their first probe.
    Agents,
    /// A change has given it host names, whose first lookup is under way.
    Lookup,
    /// Its containers have just changed, or have just begun to refuse connections.
    Restart,
}

/// A pool's reason to let clients wait instead of rejecting them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expectation {
    /// Why a target is expected.
    pub cause: WaitCause,
    /// How long one client may wait.
    pub max_wait: Duration,
}

impl WaitCause {
    /// Whether the operator wants the pool not to serve now. It then holds clients whatever its targets
    /// could take, and their state is no fault of this machine.
    pub fn is_planned(self) -> bool {
        self == Self::Pause
    }
}

/// What a new version of a pool knows about its targets.
pub(crate) struct PoolSupply<'p> {
    pub(crate) config: &'p evenkeel_config::Pool,
    pub(crate) admin_state: PoolAdminState,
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
        } else if self.admin_state.is_enabled() && (self.has_lost_agents || self.awaits_probes()) {
            (WaitCause::Agents, AGENT_RECONNECT_TIMEOUT.max(self.config.limits.queue_timeout))
        } else if self.awaits_lookup() {
            (WaitCause::Lookup, LOOKUP_TIMEOUT)
        } else {
            return None;
        };
        Some(Expectation { cause, max_wait })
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

impl Pool {
    /// Why clients that find no target wait now, if they do.
    pub fn expectation(&self) -> Option<Expectation> {
        self.expected.or_else(|| self.restart_expectation())
    }

    /// See [`WaitCause::Agents`].
    #[inline]
    pub fn awaits_agents(&self) -> bool {
        self.expected.is_some_and(|expected| expected.cause == WaitCause::Agents)
    }

    /// See [`WaitCause::is_planned`].
    #[inline]
    pub fn holds_clients(&self) -> bool {
        self.expected.is_some_and(|expected| expected.cause.is_planned())
    }

    pub(crate) fn restart_expectation(&self) -> Option<Expectation> {
        let max_wait = hold_timeout(&self.config)?;
        let is_restarting = self.live.restart.is_open(uptime());
        is_restarting.then_some(Expectation { cause: WaitCause::Restart, max_wait })
    }
}
