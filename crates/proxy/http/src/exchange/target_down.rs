//! Aborts a request for `health.close_on_down` and `health.close_on_failback`.

use std::sync::Arc;

use evenkeel_net::rt;
use evenkeel_state::{Lease, TargetSelector};
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::upstream::subrequest::LeasedResponse;

impl Exchange<'_> {
    /// Like [`Exchange::attempt_target`]. An aborted request is not retried, because the target may
    /// have processed it.
    pub(super) async fn attempt_until_down(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
    ) -> Option<ConnectionNext> {
        let went_down = lease.target().went_down();
        let first = rt::either(self.attempt_target(selector, lease), went_down).await;
        let reason = match first {
            rt::Either::Left(next) => return next,
            rt::Either::Right(reason) => reason,
        };
        Some(self.abort_for_target(reason).await)
    }

    /// Like [`Exchange::deliver_leased`].
    pub(super) async fn deliver_until_down(&mut self, leased: LeasedResponse) -> ConnectionNext {
        if !leased.lease.pool().closes_on_down {
            return self.deliver_leased(leased).await;
        }

        let target = Arc::clone(leased.lease.target());
        let first = rt::either(self.deliver_leased(leased), target.went_down()).await;
        match first {
            rt::Either::Left(next) => next,
            rt::Either::Right(reason) => self.abort_for_target(reason).await,
        }
    }

    async fn abort_for_target(&mut self, reason: Reason) -> ConnectionNext {
        if self.client.response_started {
            self.stats.reason = Some(reason);
            return ConnectionNext::Reset;
        }
        self.reject(reason).await
    }
}
