//! Forwards a request to a pool, and passes the response on to the client.

use std::sync::Arc;

use evenkeel_config::RequestTimeouts;
use evenkeel_http1::Head;
use evenkeel_net::rt::{self, Either};
use evenkeel_state::{AffinityKey, Pool};
use evenkeel_types::{Reason, TargetId};

use super::{ConnectionNext, Exchange};
use crate::body::transfer::Transfer;
use crate::fetch::{Fetch, FetchError, FetchOutput, PinnedUpstream, Purpose};
use crate::sources::delivery::ResponseBody;
use crate::sources::pool::PoolSource;
use crate::upstream::leased_response::LeasedResponse;
use crate::upstream::requester::Requester;

impl Exchange<'_> {
    pub(super) async fn forward(&mut self, pool: &Arc<Pool>) -> ConnectionNext {
        let mut output = FetchOutput::default();
        let fetched = self.fetch(Purpose::Client).run(pool, &mut output).await;
        if let Err(error) = fetched {
            // Boxed: rarely needed, so it must not enlarge the state of every request.
            return match error {
                FetchError::Failed(reason) => Box::pin(self.hand_over_or_reject(reason)).await,
                _ => Box::pin(self.handle_fetch_error(error)).await,
            };
        }

        self.deliver_fetched(&mut output).await
    }

    /// A fetch of the client's own request.
    #[inline]
    pub(super) fn fetch(&mut self, purpose: Purpose) -> Fetch<'_> {
        let chain = self.chain();
        Fetch {
            shared: self.shared,
            admitted: self.admitted,
            view: self.view,
            drain: Some(self.drain),
            requester: Requester::Client(self.client),
            purpose,
            chain,
            timeouts: RequestTimeouts {
                listener: &self.view.http.settings,
                route: chain.map(|chain| &chain.timeouts),
                grpc: self.request.grpc.and_then(|call| call.timeout),
            },
            request: self.request,
            preferred: self.pinned.as_ref().map(|pinned| pinned.target),
            has_stale_response: false,
            pinned: self.pinned.as_deref_mut(),
            started: self.started,
            stats: &mut self.stats,
        }
    }

    /// Sends the response of a fetch, and keeps the connection to its target if that is reusable.
    pub(super) async fn deliver_fetched(&mut self, output: &mut FetchOutput) -> ConnectionNext {
        let FetchOutput { upload, response: Some(leased) } = output else {
            return self.close_with(Reason::Internal);
        };
        if let Some(kept) = self.take_after_response(leased.response.status, upload.as_ref()) {
            return Box::pin(self.hand_over_response(kept, output)).await;
        }

        let bound = leased.lease.affinity_target();
        self.set_affinity_cookie(leased.lease.pool(), bound, &mut leased.response.head);

        let next = if leased.lease.pool().closes_on_down {
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            Box::pin(self.deliver_until_down(leased, upload.as_mut())).await
        } else {
            let LeasedResponse { response, target, recv_buffer, arrived, lease, .. } = leased;
            let source = PoolSource::new(lease, target, recv_buffer, upload.as_mut());
            self.deliver(response, &mut ResponseBody::Pool(source), *arrived).await
        };

        self.release_upstream(&mut output.response);
        next
    }

    /// Aborts the response for `health.close_on_down` and `health.close_on_failback`.
    async fn deliver_until_down(
        &mut self,
        leased: &mut LeasedResponse,
        upload: Option<&mut Transfer>,
    ) -> ConnectionNext {
        let LeasedResponse { response, target, recv_buffer, arrived, lease, .. } = leased;
        let source = &mut ResponseBody::Pool(PoolSource::new(lease, target, recv_buffer, upload));

        let delivery = self.deliver(response, source, *arrived);
        let first = rt::either(delivery, lease.target().went_down()).await;
        match first {
            Either::Left(next) => next,
            Either::Right(reason) => self.handle_fetch_error(FetchError::TargetDown(reason)).await,
        }
    }

    /// Ends the lease, after keeping its connection for later requests if that is reusable.
    #[inline]
    pub(super) fn release_upstream(&mut self, leased: &mut Option<LeasedResponse>) {
        let Some(LeasedResponse { lease, target, reuse_check, .. }) = leased.take() else { return };
        target.count_bytes(&lease);
        if !target.reusable {
            return;
        }

        if self.is_pinned() {
            let pinned = PinnedUpstream { target: lease.id(), upstream: Some(target) };
            *self.pinned = Some(Box::new(pinned));
        } else {
            let client = Some(self.admitted);
            self.shared.release_upstream(&lease, target, client, reuse_check, self.ended);
        }
    }

    /// Whether the client needs a connection to the target that serves no other client.
    pub(super) fn is_pinned(&self) -> bool {
        self.request.connection_auth.is_some() || self.pinned.is_some()
    }

    /// Adds the affinity cookie for this target, unless the client already has it.
    #[inline]
    pub(super) fn set_affinity_cookie(&self, pool: &Pool, target: TargetId, head: &mut Head) {
        if pool.cookies.is_none() || self.request.affinity_key == Some(AffinityKey::Target(target))
        {
            return;
        }

        if let Some(cookie) = pool.affinity_cookie(target, self.request.client.is_secure) {
            head.add("set-cookie", cookie);
        }
    }

    /// Handles a client that has disconnected, or a deadline that has passed. Only the latter gets
    /// a response.
    pub(super) async fn handle_client_abort(&mut self) -> ConnectionNext {
        let error = self.fetch(Purpose::Client).abort_error();
        self.handle_fetch_error(error).await
    }

    pub(super) async fn handle_fetch_error(&mut self, error: FetchError) -> ConnectionNext {
        match error {
            FetchError::ClientGone(reason) => self.close_with(reason),
            FetchError::TargetDown(reason) if self.client.response_started => {
                self.stats.reason = Some(reason);
                ConnectionNext::Reset
            }
            FetchError::Failed(reason) | FetchError::TargetDown(reason) => {
                self.reject(reason).await
            }
        }
    }
}
