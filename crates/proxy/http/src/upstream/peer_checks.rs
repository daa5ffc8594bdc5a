//! Looks at both connections of a request that has to wait.
//!
//! The checks have no timer of their own. They bring the deadline of the request's present phase
//! forward, and restore it when it has expired only for their sake.

use std::future::pending;
use std::time::Duration;

use evenkeel_net::rt::{Deadline, Instant, sleep};
use evenkeel_net::{Probing, Socket};

/// Requests that take less are never checked.
pub(crate) const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);
/// The time between checks while the request waits for its client, or for a late response.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time until the next check if there is nothing to find out.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

/// When the connections of a request are next checked.
#[derive(Debug)]
pub(crate) struct PeerChecks {
    next: Instant,
    /// The deadline of the phase, while the check comes first.
    phase_end: Option<Instant>,
}

impl PeerChecks {
    #[inline]
    pub(crate) fn new(first: Instant) -> Self {
        Self { next: first, phase_end: None }
    }

    /// Call this after setting the deadline for a new phase.
    #[inline]
    pub(crate) fn enter_phase(&mut self, deadline: &mut Deadline) {
        self.phase_end = deadline.bring_forward(self.next);
    }

    /// Call this when the deadline has expired. Returns true if only a check is due.
    pub(crate) fn take_due(&mut self, deadline: &mut Deadline) -> bool {
        let Some(end) = self.phase_end.take() else { return false };
        deadline.set_from(end, Duration::ZERO);
        true
    }

    /// Call this after a check.
    pub(crate) fn schedule(&mut self, next: Instant, deadline: &mut Deadline) {
        self.next = next;
        self.phase_end = deadline.bring_forward(next);
    }
}

/// Probes a client from now on. Returns when to ask again, or `None` if the client has acknowledged
/// nothing for `timeout`.
pub(crate) fn check_client(socket: Option<&Socket>, timeout: Duration) -> Option<Duration> {
    let Some(socket) = socket.filter(|_| !timeout.is_zero()) else {
        return Some(MAX_CHECK_INTERVAL);
    };

    socket.set_probing(Probing::Within(timeout));
    socket.tcp_stats().map_or(Some(MAX_CHECK_INTERVAL), |stats| stats.time_until_gone(timeout))
}

/// Waits until a client has acknowledged nothing for `timeout`.
pub(crate) async fn client_vanished(socket: Option<&Socket>, timeout: Duration) {
    if socket.is_none() {
        return pending().await;
    }
    while let Some(delay) = check_client(socket, timeout) {
        sleep(delay).await;
    }
}
