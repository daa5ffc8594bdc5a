//! Decides what follows a failed attempt.

use std::sync::Arc;

use evenkeel_types::Reason;

use super::{NextAttempt, TargetSelector};
use crate::attempt::lease::Lease;
use crate::attempt::retry::{AttemptFailure, RetryDecision, SendState, decide_retry};
use crate::clock::uptime;

/// With the pauses, three dials end within eight seconds, however many attempts the pool allows.
const MAX_REDIALS: u8 = 2;

impl TargetSelector {
    /// Decides what follows a failed attempt. For [`RetryDecision::OtherTarget`], call
    /// [`TargetSelector::next`].
    pub fn failed(
        &mut self,
        lease: &Lease,
        sent: SendState,
        failure: AttemptFailure,
        reason: Reason,
    ) -> RetryDecision {
        if failure == AttemptFailure::Dial {
            self.note_unreachable();
        }

        let retry = &self.pool.config.retry;
        let failed = self.attempts.failed.saturating_add(1);
        let has_response = matches!(failure, AttemptFailure::Status(_));

        // More replicas may be restarting than a request has attempts.
        let is_held = failure == AttemptFailure::Dial
            && (1..failed).contains(&retry.attempts)
            && self.expected_restart(Some(reason)).is_some();
        let others = || failed <= retry.attempts || is_held;
        let next = decide_retry(retry, sent, failure, others, || {
            self.attempts.is_over_budget =
                !self.attempts.is_budget_charged && !self.pool.live.admits_retry(uptime());
            lease.counters().retries_over_budget.add(self.attempts.is_over_budget.into());
            !self.attempts.is_over_budget
        });
        let is_exempt = matches!(failure, AttemptFailure::SlowClient | AttemptFailure::Timeout);
        if !has_response && !is_exempt && next != RetryDecision::SameTarget {
            lease.failed(reason);
        }
        if next == RetryDecision::OtherTarget {
            self.attempts.failed = failed;
            let stays = self.retries_at_issuer(lease, failure);
            self.attempts.is_budget_charged = stays && !self.attempts.is_budget_charged;
            if stays {
                self.attempts.tried.repeat();
            } else {
                self.attempts.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
            }
            // A target that responded may be retried a little later, if no other target is left. So
            // may one that closed the connection without reading the request, as servers do while
            // they reload.
            self.attempts.may_repeat =
                has_response || (sent.is_unread && failure == AttemptFailure::Broken);
            self.attempts.next = if is_held {
                NextAttempt::AfterWait
            } else if has_response && !retry.backoff.is_zero() {
                NextAttempt::AfterBackoff
            } else {
                NextAttempt::AtOnce
            };
            self.attempts.last_failure = Some(reason);
            self.attempts.repeats = Some(Arc::clone(lease.live()));
        }
        next
    }

    /// Call this after [`Self::failed`] if nothing outside of the pool can take the client. If a dial has
    /// timed out and no other target is left, the next attempt then dials the same targets again.
    ///
    /// The default timeout is short for the sake of a failover, and a full accept queue or a paused machine
    /// outlasts it. A written `connect_timeout` is the operator's choice of when to give up.
    #[cold]
    pub fn allow_redial(&mut self) {
        let attempts = &mut self.attempts;
        if attempts.next == NextAttempt::AtOnce
            && attempts.last_failure == Some(Reason::ConnectTimeout)
            && attempts.failed <= MAX_REDIALS
            && !self.pool.config.has_written_connect_timeout
        {
            attempts.next = NextAttempt::Redial;
        }
    }

    /// Records that an attempt made outside of this selector has failed, and will be retried
    /// elsewhere.
    pub fn record_external_failure(&mut self, lease: &Lease, reason: Reason) {
        lease.failed(reason);
        self.attempts.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
        self.attempts.last_failure = Some(reason);
        self.attempts.repeats = Some(Arc::clone(lease.live()));
    }

    /// Whether the pool's retry budget has refused a retry.
    pub fn is_over_budget(&self) -> bool {
        self.attempts.is_over_budget
    }

    /// A target that has dropped one request still has the sessions that it has issued, which any
    /// other target would reject. The last attempt goes elsewhere, since servers may share sessions.
    fn retries_at_issuer(&self, lease: &Lease, failure: AttemptFailure) -> bool {
        use AttemptFailure::{Broken, SlowClient, Stale};

        matches!(failure, Broken | SlowClient | Stale)
            && self.attempts.failed < self.pool.config.retry.attempts
            && self.client.affinity_addr.and_then(|key| self.pool.issuer(key)) == Some(lease.id())
    }
}
