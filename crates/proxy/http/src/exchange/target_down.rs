//! Aborts a request for `health.close_on_down` and `health.close_on_failback`.

use evenkeel_net::rt;
use evenkeel_state::{Lease, TargetSelector};

use super::{ConnectionNext, Exchange};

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
        if self.client.response_started {
            self.stats.reason = Some(reason);
            return Some(ConnectionNext::Reset);
        }
        Some(self.reject(reason).await)
    }
}
