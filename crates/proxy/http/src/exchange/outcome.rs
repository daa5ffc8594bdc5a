//! What a response says about its target, and whether it is retried.

use std::time::Duration;

use evenkeel_http1::Framing;
use evenkeel_net::rt::Instant;
use evenkeel_state::{AttemptFailure, Lease, RetryDecision, SendState, TargetSelector};
use evenkeel_types::Reason;

use super::Exchange;
use crate::body::transfer::Transfer;
use crate::message::response::Response;
use crate::upstream::wait_clock::WaitClock;

impl Exchange<'_> {
    /// Decides whether an error is due to the request. Early responses have their own rule.
    #[inline]
    pub(super) fn attribute_response(
        &self,
        lease: &Lease,
        response: &Response,
        upload: &Transfer,
        clock: &WaitClock,
    ) {
        if response.status >= 500 && clock.measures_latency(upload.moved()) {
            lease.attribute_server_error(&self.request.outgoing, self.client_addr().ip());
        }
        if let Some(status) = response.grpc_status {
            lease.record_grpc_status(status, &self.request.outgoing);
        }
    }

    /// Whether to discard this response and retry on another target. If there is no other, or the
    /// retry budget is spent, the client gets this response.
    pub(super) fn should_retry_response(
        &self,
        selector: &mut TargetSelector,
        lease: &Lease,
        response: &Response,
        upload: &Transfer,
    ) -> bool {
        let sent = SendState {
            is_whole: upload.is_replayable(),
            is_idempotent: self.request.method.is_idempotent(),
            is_unread: false,
        };
        let failure = AttemptFailure::Status(response.status);
        !response.is_retried
            && response.status >= 400
            && self.has_time_left()
            && selector.failed(lease, sent, failure, Reason::TargetFailed)
                == RetryDecision::OtherTarget
    }
}

/// Records a response head that arrived at `now`.
#[inline]
pub(super) fn record_response(
    lease: &Lease,
    response: &Response,
    upload: &Transfer,
    clock: &WaitClock,
    now: Instant,
    waited: Duration,
) {
    let status = response.status;
    if clock.measures_latency(upload.moved()) {
        lease.record_response(status, waited.as_micros() as u64);
    } else {
        lease.record_early_response(status, !upload.is_done() && clock.is_client_slow(now));
    }
    // A stream may never end. Other responses count once they are complete.
    if !matches!(response.framing, Framing::Length(_)) {
        lease.record_served(now.into_std());
    }
}
