//! What a client means to a pool with `sleep`.

use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_types::{AgentKind, Reason};

use super::TargetSelector;
use crate::pools::expectation::{Expectation, WaitCause};
use crate::pools::sleep::SleepPhase;

/// Longer than the pause between two checks of an application, and one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client does about an application that sleeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WakeRole {
    /// It wakes the application, and waits for it.
    #[default]
    Client,
    /// The same, but after a moment it gets a page that reloads itself.
    Browser,
    /// It neither wakes the application nor keeps it awake.
    Monitor,
}

impl TargetSelector {
    /// Describes a client's request to a pool with `sleep`.
    #[inline]
    pub fn set_wake_role(&mut self, request: &Head, prefers_html: bool) {
        if self.pool.sleep.is_some() {
            self.client.wake_role = self.wake_role(request, prefers_html);
        }
    }

    #[cold]
    fn wake_role(&self, request: &Head, prefers_html: bool) -> WakeRole {
        let (method, target) = request.request_line();
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        let mut exempt = self.pool.config.sleep.iter().flat_map(|sleep| &sleep.except);

        // Any other request would be lost if it got a response in place of the application's.
        match method {
            _ if self.client.is_upgrade => WakeRole::Client,
            "GET" | "HEAD" if exempt.any(|pattern| pattern.matches(path)) => WakeRole::Monitor,
            "GET" if prefers_html => WakeRole::Browser,
            _ => WakeRole::Client,
        }
    }

    #[inline]
    pub(super) fn note_use(&self) {
        if self.pool.sleep.is_some() && self.client.wake_role != WakeRole::Monitor {
            self.pool.live.sleep.note_use();
        }
    }

    /// Someone else may have stopped the application.
    pub(super) fn note_unreachable(&self) {
        if self.pool.sleep.is_some() && self.client.wake_role != WakeRole::Monitor {
            self.pool.live.sleep.note_unreachable();
        }
    }

    /// Probes can find an application down before its task has noticed that it has ended. The client
    /// waits for that task's check, as for a lookup.
    pub(super) fn expected_check(&self) -> Option<Expectation> {
        let is_awake = self.pool.sleep.as_ref()?.phase == SleepPhase::Awake;
        let may_wait = self.client.wake_role != WakeRole::Monitor && self.queued < CHECK_TIMEOUT;
        (is_awake && may_wait && self.pool.admin_state.is_enabled())
            .then_some(Expectation { cause: WaitCause::Lookup, max_wait: CHECK_TIMEOUT })
    }

    /// What a monitor gets instead of waiting for the application.
    pub(super) fn monitor_result(&self) -> Option<Reason> {
        let reason =
            if self.pool.has_failed_start() { Reason::StartFailed } else { Reason::Asleep };
        (self.client.wake_role == WakeRole::Monitor).then_some(reason)
    }

    /// Lets a new UDP flow wake the application. It is dropped meanwhile, since datagrams do not wait.
    pub(super) fn wake_for_datagram(&self) -> Result<(), Reason> {
        if self.pool.sleep.is_none() || self.client.traffic != AgentKind::Datagrams {
            return Ok(());
        }

        self.note_use();
        if self.pool.awaits_start() {
            self.pool.live.sleep.note_waiting();
            return Err(Reason::Waking);
        }
        Ok(())
    }
}
