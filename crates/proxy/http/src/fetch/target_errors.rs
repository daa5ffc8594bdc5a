//! Records what is wrong with a target, for the logs and the admin API.

use std::sync::Arc;

use evenkeel_net::rt::Instant;
use evenkeel_net::{Buffer, Stream};
use evenkeel_state::{AttemptFailure, ErrorDetail, FailedAttempt, Lease, Pool, Target};
use evenkeel_types::Reason;

use super::{Fetch, FetchError};
use crate::filters::observed::report_failed_attempt;
use crate::message::response::ResponseContext;
use crate::upstream::attempt::AttemptError;
use crate::upstream::bad_response::record_head_error;
use crate::upstream::connection::Upstream;

/// Counts the wait for a response head in the target's percentiles, if it ended with a timeout.
#[cold]
pub(super) fn record_timeout_latency(lease: &Lease, error: AttemptError, begun: Instant) {
    // `record_failed_attempt` counts connect timeouts.
    if let AttemptError::Client(reason) | AttemptError::Target { reason, .. } = error
        && reason != Reason::ConnectTimeout
    {
        lease.record_if_timeout(reason, begun.elapsed());
    }
}

impl Fetch<'_> {
    /// Blames a target whose connection took most of the total timeout, which may be shorter than
    /// `connect_timeout`. The requester has just given up that wait.
    #[cold]
    pub(super) fn record_slow_connect(&self, lease: &Lease) {
        let Some(total) = self.timeouts.total() else { return };
        let earlier = self.stats.failed_attempts.last().map(|failed| failed.after);
        let begun = self.started + earlier.unwrap_or_default().max(self.stats.queued);

        if !self.has_time_left() && begun.elapsed() >= total / 2 {
            lease.record_if_timeout(Reason::RequestTimeout, begun.elapsed());
            lease.timed_out(begun.into_std(), Instant::now().into_std());
        }
    }

    #[cold]
    pub(super) fn record_failed_attempt(&mut self, lease: &Lease, reason: Reason) {
        if reason == Reason::ConnectTimeout {
            let earlier = self.stats.failed_attempts.last().map(|failed| failed.after);
            let begun = earlier.unwrap_or_default().max(self.stats.queued);
            lease.record_if_timeout(reason, self.started.elapsed().saturating_sub(begun));
        }
        if reason.is_dial_failure() {
            self.stats.detail = lease.target().live.error();
        }
        self.note_failed_attempt(lease.pool(), lease.target(), reason);
    }

    /// Ends the fetch during an attempt. For observers that attempt has failed, unless the client is the cause.
    #[cold]
    pub(super) fn give_up(
        &mut self,
        pool: &Pool,
        target: &Target,
        error: FetchError,
    ) -> FetchError {
        if let FetchError::TargetDown(reason)
        | FetchError::Failed(reason @ (Reason::RequestTimeout | Reason::DeadlineExceeded)) =
            error
        {
            let elapsed = self.started.elapsed();
            report_failed_attempt(&mut self.request.filter_state, pool, target, reason, elapsed);
        }
        error
    }

    /// Adds an attempt to the request's record, and tells its observers.
    #[cold]
    pub(super) fn note_failed_attempt(&mut self, pool: &Pool, target: &Target, reason: Reason) {
        let after = self.started.elapsed();
        self.stats.failed_attempts.push(FailedAttempt { target: target.id, reason, after });
        report_failed_attempt(&mut self.request.filter_state, pool, target, reason, after);
    }

    /// Records a failed attempt's TLS, HTTP or connect error on its target.
    #[cold]
    pub(super) fn record_attempt_error(
        &mut self,
        lease: &Lease,
        target: &Upstream,
        error: AttemptError,
        recv_buffer: &Buffer,
        response_ctx: &ResponseContext,
    ) {
        if let Some(what) = target.transport.http1().and_then(Stream::tls_error) {
            let detail = ErrorDetail { reason: Reason::TlsBroken, what };
            self.stats.detail = Some(Arc::new(detail.clone()));
            lease.set_protocol_error(Some(detail));
        } else if let AttemptError::Target { reason, .. } = error {
            self.stats.detail =
                record_head_error(lease, target, reason, recv_buffer.filled(), response_ctx);
        }
        if let AttemptError::Target { failure: AttemptFailure::Stale, reason, .. } = error {
            let what = ErrorDetail::STALE_CONNECTION.to_owned();
            self.stats.detail.get_or_insert_with(|| Arc::new(ErrorDetail { reason, what }));
        }
        if matches!(error, AttemptError::Target { failure: AttemptFailure::Dial, .. }) {
            // An agent could not reach its server.
            lease.counters().connect_errors.add(1);
        }
    }
}
