//! The timeouts of a request, and the deadline over all its attempts.

use std::time::Duration;

use evenkeel_net::rt::Instant;
use evenkeel_state::TargetSelector;
use evenkeel_types::Reason;

use super::{Fetch, FetchError};
use crate::message::grpc::write_remaining_timeout;
use crate::upstream::connection::Upstream;
use crate::upstream::wait_clock::WaitClock;

/// Without `timeouts.total`, for how many response timeouts the attempts wait together: enough to
/// get past one target that hangs.
const DEFAULT_TOTAL_RESPONSE_TIMEOUTS: u32 = 2;

impl Fetch<'_> {
    /// What is left of the total timeout; `None` if it cannot limit the next attempt.
    #[inline]
    pub(super) fn time_left(&self) -> Option<Duration> {
        let timeouts = &self.timeouts;
        if let Some(total) = timeouts.total() {
            let used = self.started.elapsed().saturating_sub(self.stats.uploading);
            return Some(total.saturating_sub(used));
        }
        (self.stats.waited > timeouts.response()).then(|| {
            let each = timeouts.response();
            (each * DEFAULT_TOTAL_RESPONSE_TIMEOUTS).saturating_sub(self.stats.waited)
        })
    }

    /// Whether the total timeout allows another attempt.
    pub(super) fn has_time_left(&self) -> bool {
        self.time_left().is_none_or(|left| !left.is_zero())
    }

    /// Lets a configured total timeout end the wait for a lease or a connection.
    #[inline]
    pub(crate) fn set_total_deadline(&mut self) {
        if self.timeouts.total().is_some() {
            self.apply_total_timeout();
        }
    }

    #[inline(never)]
    fn apply_total_timeout(&mut self) {
        if let Some(left) = self.time_left() {
            self.requester.set_total_deadline(left);
        }
    }

    /// Tells the selector when a configured total timeout or the client's own deadline ends its wait.
    #[inline]
    pub(super) fn share_time_left(&self, selector: &mut TargetSelector) {
        let deadline = self.requester.client().and_then(|client| client.extras.deadline());
        if deadline.is_none() && self.timeouts.total().is_none() {
            return;
        }

        let of_client = deadline.map(|until| until.saturating_duration_since(Instant::now()));
        if let Some(left) = of_client.into_iter().chain(self.time_left()).min() {
            selector.set_time_left(left);
        }
    }

    /// Why the requester has given up a wait: a deadline has passed, or the client has left.
    #[cold]
    pub(crate) fn abort_error(&self) -> FetchError {
        if self.requester.is_past_deadline() {
            FetchError::Failed(Reason::DeadlineExceeded)
        } else if self.requester.has_total_deadline() && !self.has_time_left() {
            FetchError::Failed(Reason::RequestTimeout)
        } else {
            FetchError::ClientGone(Reason::ClientReset)
        }
    }

    /// Returns when the target's response time starts. Time spent on filters or earlier attempts
    /// does not count against it.
    #[inline]
    pub(super) fn begin_attempt(&mut self, target: &Upstream) -> Instant {
        let at_once = self.stats.attempts == 1
            && target.reused
            && self.stats.queued.is_zero()
            && self.chain.is_none();
        let begun = if at_once { self.started } else { Instant::now() };
        self.stats.connected = if target.reused { Duration::ZERO } else { begun - self.started };
        begun
    }

    /// Records the times of an attempt that has a response head or an error. Returns the present
    /// time, and how long the attempt's last phase took.
    #[inline]
    pub(super) fn end_attempt(&mut self, begun: Instant, clock: &WaitClock) -> (Instant, Duration) {
        let now = Instant::now();
        // Most requests are sent at once, and a comparison is much cheaper than a subtraction.
        if clock.phase_since() != begun {
            self.stats.uploading += clock.phase_since() - begun;
        }
        if let Some(time) = clock.client_time(now) {
            self.stats.client_upload += time;
        }
        let waited = now - clock.phase_since();
        self.stats.waited += waited;
        (now, waited)
    }

    /// Updates the timeout in the request head to what is left of it, if the client has sent one.
    #[inline]
    pub(super) fn update_grpc_timeout(&mut self) {
        if let Some(until) = self.requester.client().and_then(|client| client.extras.deadline()) {
            write_remaining_timeout(
                &mut self.request.outgoing,
                until.saturating_duration_since(Instant::now()),
            );
        }
    }
}
