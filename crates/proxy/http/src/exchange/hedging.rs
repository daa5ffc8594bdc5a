//! The exchange's part of hedged requests; see [`upstream::hedge`](crate::upstream::hedge).

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http1::{Framing, Method};
use evenkeel_net::rt::Instant;
use evenkeel_state::{AttemptFailure, Lease, TargetSelector};

use super::{ConnectionNext, Exchange};
use crate::sources::delivery::ResponseBody;
use crate::sources::pool::PoolSource;
use crate::upstream::attempt::AttemptError;
use crate::upstream::subrequest::{LeasedResponse, PendingResponse};

impl Exchange<'_> {
    /// How long to wait for this target before sending a hedged request to another one; `None` if
    /// the request is not hedged.
    #[inline]
    pub(super) fn hedge_delay(&self, selector: &TargetSelector, lease: &Lease) -> Option<Duration> {
        if !lease.pool().config.retry.hedge || selector.is_sticky() {
            return None;
        }
        let is_safe = matches!(self.request.method, Method::Get | Method::Head | Method::Options);
        // A hedged request would bypass the filters of its body.
        let is_filtered = self.request.body_filters.reads_data();
        let is_plain = self.request.framing == Framing::None
            && self.client.extras.spooled().is_none()
            && !self.request.upgrade
            && !self.is_pinned()
            && !is_filtered;
        lease.pool().live.hedge_after().filter(|_| is_safe && is_plain && self.stats.attempts == 1)
    }

    /// Forwards the response of a hedged request that won the race.
    pub(super) async fn deliver_hedged(&mut self, second: Box<LeasedResponse>) -> ConnectionNext {
        self.stats.attempts += 1;
        self.stats.last_target = Some(second.lease.id());
        self.stats.first_byte = self.started.elapsed();

        match &mut self.fetch {
            Some(fetch) => fetch.end(Ok(second)),
            None => self.deliver_leased(*second).await,
        }
    }

    /// Forwards a response that another attempt or task has received.
    pub(super) async fn deliver_leased(&mut self, leased: LeasedResponse) -> ConnectionNext {
        let LeasedResponse { lease, pending } = leased;
        let PendingResponse { mut target, mut recv_buffer, mut response } = pending;
        self.admitted.live.set_target(Some(lease.id()));
        if self.request.logged.is_some() {
            self.stats.target = Some(Arc::clone(lease.target()));
        }

        let now = Instant::now();
        self.set_affinity_cookie(lease.pool(), lease.id(), &mut response.head);
        let source = PoolSource::new(&lease, &mut target, &mut recv_buffer, None);
        let next = self.deliver(&mut response, &mut ResponseBody::Pool(source), now).await;
        self.release_upstream(&lease, target);
        next
    }
}

/// Records the outcome of a first attempt that lost the race: its error, or how long it had taken.
pub(super) fn record_lost_race(lease: &Lease, error: Option<AttemptError>, begun: Instant) {
    match error {
        Some(AttemptError::Target {
            reason,
            failure: AttemptFailure::Dial | AttemptFailure::Broken | AttemptFailure::Invalid,
            ..
        }) => lease.failed(reason),
        // A timeout is already recorded, and a stale connection is no failure.
        Some(_) => {}
        None => lease.record_unfinished(begun.elapsed().as_micros() as u64),
    }
}
