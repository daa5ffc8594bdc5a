//! Why a pool that cannot serve a client now expects a target, and how long the client waits for it.
//!
//! Every cause but [`WaitCause::Restart`] is part of the snapshot, so a new version of the pool ends
//! the wait.

use std::time::Duration;

/// Why a pool expects a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCause {
    /// An operator has paused it.
    Pause,
    /// Its application sleeps, and a waiting client starts it.
    Sleep,
    /// Its last agent has just disconnected, or all its targets await their first probe.
    Agents,
    /// A change has given it host names, whose first lookup is under way.
    Lookup,
    /// Its containers or its application have just started or changed, or have just begun to refuse connections.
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
        matches!(self, Self::Pause | Self::Sleep)
    }
}
