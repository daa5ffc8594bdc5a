//! Records what is wrong with a target, for the logs and the admin API.

use std::sync::Arc;

use evenkeel_net::{Buffer, Stream};
use evenkeel_state::{AttemptFailure, ErrorDetail, Lease, TargetSelector};
use evenkeel_types::Reason;

use super::{Exchange, RequestStats};
use crate::message::response::ResponseContext;
use crate::upstream::attempt::AttemptError;
use crate::upstream::bad_response::record_head_error;
use crate::upstream::connection::Upstream;

impl Exchange<'_> {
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
        if matches!(error, AttemptError::Target { failure: AttemptFailure::Dial, .. }) {
            // An agent could not reach its server.
            lease.counters().connect_errors.add(1);
        }
    }
}

impl RequestStats {
    /// What is known beyond the reason that the request has ended for.
    pub(crate) fn detail(&self, end: Reason) -> Option<&str> {
        let of_target = self.detail.as_deref().filter(|detail| detail.reason == end);
        self.own_detail.or(of_target.map(|detail| &*detail.what))
    }

    /// Notes it if the retry budget is why no attempt follows.
    pub(super) fn note_budget(&mut self, selector: &TargetSelector) {
        if selector.is_over_budget() {
            self.own_detail = Some("not retried: the retry budget of the pool is used up");
        }
    }
}
