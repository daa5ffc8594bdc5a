//! Hands a request over to the `next_route` of its route.
//!
//! That happens only after all filters of the first route have let the request pass. The next route
//! then reads the client's own head, so its guards see the client's credentials.

use std::time::Duration;

use evenkeel_config::{Authentication, Route};
use evenkeel_outcomes::Outcome;
use evenkeel_state::SendState;
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::body::transfer::Transfer;
use crate::fetch::FetchOutput;
use crate::filters::observed::move_observers;
use crate::filters::{EarlierGuard, EarlierRoutes, KeptRequest, Phase, Stop};
use crate::message::handed_over_headers::{Heads, keep_earlier_work};
use crate::message::request::Request;
use crate::sources::pool::PoolSource;
use crate::upstream::leased_response::LeasedResponse;

/// How far a request has come on its current route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    /// No target has read any of it.
    Nowhere,
    /// A target may have carried it out.
    Delivered,
}

impl Exchange<'_> {
    /// For an error of the route's files or pool.
    pub(super) async fn hand_over_or_reject(&mut self, reason: Reason) -> ConnectionNext {
        let status = match reason {
            // Files are not looked up for a method such as POST.
            Reason::FileMissing | Reason::FileMethodRefused => 404,
            // The page of a next route would have no puzzle, and would not reload itself.
            Reason::Challenged | Reason::Waking => return self.reject(reason).await,
            _ if reason.status() >= 500 => self.error_format().status(reason),
            _ => return self.reject(reason).await,
        };

        let sent = if self.stats.may_be_read { Sent::Delivered } else { Sent::Nowhere };
        match self.take_for_next_route(status, sent) {
            Some(kept) => self.hand_over(kept, Outcome { status, reason }).await,
            None => self.reject(reason).await,
        }
    }

    /// The request, if it is to go to another route instead of getting this status.
    #[inline]
    pub(super) fn take_for_next_route(
        &mut self,
        status: u16,
        sent: Sent,
    ) -> Option<Box<KeptRequest>> {
        if status < 300 || !self.chain()?.has(Phase::NextRoute) {
            return None;
        }
        self.take_if_repeatable(status, sent)
    }

    /// The same for the response of a target, which may have read the `upload`.
    #[inline]
    pub(super) fn take_after_response(
        &mut self,
        status: u16,
        upload: Option<&Transfer>,
    ) -> Option<Box<KeptRequest>> {
        if status < 300 || upload.is_some_and(|upload| !upload.is_restorable()) {
            return None;
        }
        self.take_for_next_route(status, Sent::Delivered)
    }

    /// Frees the target first, since the next route may take long.
    pub(super) async fn hand_over_response(
        &mut self,
        kept: Box<KeptRequest>,
        output: &mut FetchOutput,
    ) -> ConnectionNext {
        let status = output.response.as_ref().map_or(0, |leased| leased.response.status);
        if let Some(LeasedResponse { response, target, recv_buffer, lease, .. }) =
            &mut output.response
        {
            let mut pool = PoolSource::new(lease, target, recv_buffer, output.upload.as_mut());
            pool.discard(&self.request.outgoing, response).await;
            pool.release(&self.admitted.live);
        }

        self.release_upstream(&mut output.response);
        if let Some(upload) = output.upload.take() {
            upload.rewind(self.client.source().buffer);
        }
        self.hand_over(kept, Outcome::of_status(status)).await
    }

    /// `first` is what the client would have got from the route that it leaves.
    pub(super) async fn hand_over(
        &mut self,
        kept: Box<KeptRequest>,
        first: Outcome,
    ) -> ConnectionNext {
        let guard = EarlierGuard::of(self.request.watched(self.view));
        let state = self.take_filter_state();
        let earlier = EarlierRoutes::leave(state, kept.hand_over, self.shared);

        let Some(mut next) = self.read_again(&kept.head, Some(&kept.hand_over)).await else {
            return self.reject(Reason::Internal).await;
        };

        // Another pool can serve the client in full, whereas a file or a fixed text is an apology.
        if first.status >= 500 && next.route_match.pool(self.view, next.pool_index).is_none() {
            self.record_failure_before_apology(first);
        }

        let heads = Heads {
            received: &kept.head,
            previous: &self.request.outgoing,
            next: &mut next.outgoing,
        };
        keep_earlier_work(heads, &kept.hand_over, self.view);

        drop(kept);
        earlier.enter(&mut next.filter_state, self.view, self.shared);
        if let Some(guard) = guard {
            guard.keep(&mut next.filter_state, &self.shared.state);
        }
        move_body(
            self.request,
            &mut next,
            self.client.extras.spooled().map(|spooled| spooled.length),
        );
        next.logged = self.request.logged.take();
        move_observers(&mut self.request.filter_state, &mut next.filter_state, &self.shared.state);
        *self.request = next;

        // A target that has timed out must not use up the time of the next route.
        self.stats.waited = Duration::ZERO;
        self.client.has_total_deadline = false;
        self.stats.reason = None;
        Box::pin(self.run()).await
    }

    #[cold]
    fn take_if_repeatable(&mut self, status: u16, sent: Sent) -> Option<Box<KeptRequest>> {
        let route = self.request.route_match.route(self.view)?;
        let next = self.view.next_routes.find(route, status)?;

        if !self.may_repeat(sent)
            || self.hides_body_from_guard(route, &self.view.config.routes()[next])
        {
            return None;
        }

        let mut kept = KeptRequest::take(&mut self.request.filter_state)?;
        kept.hand_over = kept.hand_over.followed_by(next)?;
        Some(Box::new(kept))
    }

    fn may_repeat(&self, sent: Sent) -> bool {
        let request = &*self.request;
        // A filter of the payload holds the part of the body that it has read.
        let is_held = request.framing.has_body() && request.body_filters.reads_data();
        let state = SendState {
            is_whole: request.is_replayable && !is_held,
            is_idempotent: request.method.is_idempotent(),
            is_unread: sent == Sent::Nowhere,
        };

        let pool = request.route_match.pool(self.view, request.pool_index);
        state.may_repeat(pool.map(|pool| &pool.config.retry))
    }

    fn hides_body_from_guard(&self, first: &Route, next: &Route) -> bool {
        let is_spooled = self.client.extras.spooled().is_some();
        if !is_spooled && !self.request.framing.has_body() && self.request.message().body.is_empty()
        {
            return false;
        }

        // A custom filter may inspect the body only while that is forwarded.
        if first.policies.filters.iter().any(|own| !next.policies.filters.contains(own)) {
            return true;
        }

        // Firewalls, services and scripts cannot read a body that is in a file.
        let firewall = next.policies.subrequests.firewall.as_ref().filter(|own| own.is_enforced());
        if is_spooled
            && firewall.is_some()
            && firewall != first.policies.subrequests.firewall.as_ref()
        {
            return true;
        }

        is_spooled
            && [&next.policies, &self.view.http.policies].into_iter().any(|policies| {
                let mut guards = policies.effective(None).authentications();
                !policies.scripts.is_empty()
                    || guards.any(|kind| kind != Authentication::Credentials)
            })
    }
}

/// `next` was read from the head alone, but the first route may have received the body meanwhile.
fn move_body(first: &mut Request, next: &mut Request, spooled_bytes: Option<u64>) {
    next.framing = first.framing;
    next.body = first.body.take();
    next.expects_continue = first.expects_continue;
    if !next.expects_continue {
        next.outgoing.remove("expect");
    }

    let in_memory = next.body.as_ref().map(|body| body.len() as u64);
    let Some(length) = spooled_bytes.or(in_memory) else { return };
    next.outgoing.remove_if(|name| {
        name.is("transfer-encoding") || name.is("trailer") || name.is("content-length")
    });
    next.outgoing.add_number("content-length", length);

    if next.filter_state.max_body_bytes.is_some_and(|max| length > max) {
        next.filter_state.stop.get_or_insert(Stop::Reject(Reason::BodyTooLarge));
    }
}
