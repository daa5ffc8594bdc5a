//! What the outcome of an attempt says about its target, and whether the request is retried.

use std::time::Duration;

use evenkeel_http1::{Framing, Head};
use evenkeel_net::rt::Instant;
use evenkeel_state::{
    AttemptClient, AttemptFailure, AttemptResult, Lease, RetryDecision, SendState, TargetSelector,
};
use evenkeel_types::{AgentKind, Reason};

use super::{Fetch, FetchError, Purpose};
use crate::body::transfer::Transfer;
use crate::message::response::Response;
use crate::upstream::attempt::AttemptError;
use crate::upstream::wait_clock::WaitClock;

/// Where the next attempt goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// To the same target, over a new connection.
    SameTarget,
    OtherTarget,
}

impl Fetch<'_> {
    /// Decides what follows an attempt that has produced no response.
    ///
    /// # Errors
    /// The request is not retried.
    pub(super) fn handle_attempt_error(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
        error: AttemptError,
    ) -> Result<Retry, FetchError> {
        let (pool, target) = (lease.pool(), lease.target());
        let (reason, failure, is_unread) = match error {
            AttemptError::Client(reason) => {
                return Err(self.give_up(pool, target, FetchError::Failed(reason)));
            }
            AttemptError::ClientGone(reason) => return Err(FetchError::ClientGone(reason)),
            // The target knows the client's deadline, and may give up before our timer fires.
            AttemptError::Target { .. } if self.requester.is_past_deadline() => {
                return Err(self.give_up(
                    pool,
                    target,
                    FetchError::Failed(Reason::DeadlineExceeded),
                ));
            }
            AttemptError::Target { reason, failure, is_unread } => (reason, failure, is_unread),
        };
        self.stats.may_be_read |= !is_unread;
        self.record_failed_attempt(lease, reason);
        if failure == AttemptFailure::Stale {
            lease.target().live.set_keeps_connections(false);
        }

        let is_idempotent = self.is_idempotent();
        let is_mirror = self.purpose == Purpose::Mirror;
        // A target may close idle connections, so that is no failure.
        if is_mirror && failure == AttemptFailure::Stale {
            let sent = SendState { is_whole: true, is_idempotent, is_unread };
            return if lease.pool().config.retry.on_stale && sent.may_repeat(None) {
                Ok(Retry::SameTarget)
            } else {
                Err(FetchError::Failed(reason))
            };
        }

        let may_be_due_to_request = match failure {
            AttemptFailure::Broken | AttemptFailure::Invalid => true,
            // Others are repeated on a new connection first.
            AttemptFailure::Stale => !is_idempotent,
            _ => false,
        };
        if may_be_due_to_request && !is_unread {
            lease.report(AttemptResult::NoResponse, &self.request.outgoing, || {
                self.attempt_client()
            });
        }

        let is_whole = !is_mirror && self.request.is_replayable && self.has_time_left();
        let sent = SendState { is_whole, is_idempotent, is_unread };
        match selector.failed(lease, sent, failure, reason) {
            RetryDecision::SameTarget => Ok(Retry::SameTarget),
            RetryDecision::OtherTarget => {
                if self.is_routed() && !self.has_stale_response && !self.fallbacks().exist() {
                    selector.allow_redial();
                }
                Ok(Retry::OtherTarget)
            }
            _ if self.change_pool(selector, reason) => Ok(Retry::OtherTarget),
            RetryDecision::GiveUp | RetryDecision::Pass => {
                self.stats.note_budget(selector);
                Err(FetchError::Failed(reason))
            }
        }
    }

    /// Whether another target gets the request, for which this lease's agent has no route.
    ///
    /// # Errors
    /// The failure of an earlier target, which says more than the agent's 404.
    #[cold]
    pub(super) fn skip_agent(
        &self,
        selector: &mut TargetSelector,
        lease: &Lease,
        upload: &Transfer,
    ) -> Result<bool, FetchError> {
        if lease.target().agent_kind != AgentKind::Routes || !upload.is_replayable() {
            return Ok(false);
        }
        selector.skip_agent(&self.admitted.worker, lease).map_err(FetchError::Failed)
    }

    /// Whether the request may be sent again after its target may have read it.
    #[inline]
    pub(super) fn is_repeatable(&self, lease: &Lease) -> bool {
        let is_whole = self.purpose != Purpose::Mirror;
        let sent = SendState { is_whole, is_idempotent: self.is_idempotent(), is_unread: false };
        sent.may_repeat(Some(&lease.pool().config.retry))
    }

    /// Whether the request changes nothing at its target (RFC 9110 §9.2.1).
    #[inline]
    pub(super) fn is_safe(&self) -> bool {
        self.purpose == Purpose::Subrequest || self.request.method.is_safe()
    }

    fn is_idempotent(&self) -> bool {
        self.purpose == Purpose::Subrequest || self.request.method.is_idempotent()
    }

    /// Records the head of a target's response, which has arrived at `now`.
    #[inline]
    pub(super) fn record_head(
        &self,
        lease: &Lease,
        response: &Response,
        upload: &Transfer,
        clock: &WaitClock,
        now: Instant,
        waited: Duration,
    ) {
        if response.status >= 500 && lease.target().agent_kind == AgentKind::Routes {
            // Only one of the agent's services has failed.
            lease.record_early_response(response.status, true);
        } else {
            record_response(lease, &self.request.outgoing, response, upload, clock, now, waited);
            self.attribute_response(lease, response, upload, clock);
        }
    }

    /// Lets the pool's record decide whose fault an error is.
    #[inline]
    fn attribute_response(
        &self,
        lease: &Lease,
        response: &Response,
        upload: &Transfer,
        clock: &WaitClock,
    ) {
        let Response { status, grpc_status, .. } = *response;
        let is_client_slow = status >= 500
            && !clock.measures_latency(upload.moved())
            && !upload.is_done()
            && clock.is_client_slow(Instant::now());

        let result = AttemptResult::Head { status, grpc_status, is_client_slow };
        lease.report(result, &self.request.outgoing, || self.attempt_client());
    }

    fn attempt_client(&self) -> AttemptClient<'_> {
        AttemptClient {
            address: self.client_addr().ip(),
            affinity_key: self.request.affinity_key.as_ref(),
        }
    }

    /// Whether to discard this response and retry on another target. If there is no other, or the
    /// retry budget is spent, this response is final.
    #[inline]
    pub(super) fn should_retry_response(
        &self,
        selector: &mut TargetSelector,
        lease: &Lease,
        response: &Response,
        upload: &Transfer,
    ) -> bool {
        if response.status < 400 || response.is_retried || self.purpose == Purpose::Mirror {
            return false;
        }

        let is_idempotent = self.is_idempotent();
        let sent = SendState { is_whole: upload.is_replayable(), is_idempotent, is_unread: false };
        let failure = AttemptFailure::Status(response.status);
        self.has_time_left()
            && selector.failed(lease, sent, failure, Reason::TargetFailed)
                == RetryDecision::OtherTarget
    }
}

/// Records a response head that arrived at `now`.
#[inline]
fn record_response(
    lease: &Lease,
    request: &Head,
    response: &Response,
    upload: &Transfer,
    clock: &WaitClock,
    now: Instant,
    waited: Duration,
) {
    let status = response.status;
    if clock.measures_latency(upload.moved()) {
        let latency_us = waited.as_micros() as u64;
        lease.record_response(status, latency_us);
        lease.record_cost(request, latency_us);
    } else {
        lease.record_early_response(status, !upload.is_done() && clock.is_client_slow(now));
    }
    // A stream may never end. Other responses count once they are complete.
    if !matches!(response.framing, Framing::Length(_)) {
        lease.record_served(now.into_std());
    }
}
