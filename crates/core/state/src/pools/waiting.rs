//! Whether the clients of a pool wait for a target, and why.

use crate::clock::uptime;
use crate::pools::expectation::{Expectation, WaitCause};
use crate::pools::pool::Pool;
use crate::pools::restart::hold_timeout;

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

    /// See [`WaitCause::Sleep`].
    pub fn awaits_start(&self) -> bool {
        self.expected.is_some_and(|expected| expected.cause == WaitCause::Sleep)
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

    /// Whether it has an application that cannot serve now.
    pub fn is_asleep(&self) -> bool {
        self.sleep.as_ref().is_some_and(|sleep| sleep.phase.is_stopped())
    }

    /// Whether the last start of its application has failed.
    pub(crate) fn has_failed_start(&self) -> bool {
        self.sleep.as_ref().is_some_and(|sleep| sleep.start_error.is_some())
    }
}
