//! Runs the phases of the route's [filter chain](crate::filters) that follow the request's head.

use evenkeel_http1::{Framing, Head};
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::fetch::Subrequests;
use crate::filters::{
    EarlierRoutes, EarlierScripts, FilterChain, FilterChoices, Interrupt, PartialCheck, Phase,
    RequestBody, ResponseBodyPlan, ResponseInfo, ResponseScripts, SuspendedRequest, observed,
};
use crate::message::request::{LoggedRequest, Request, request_limits};
use crate::message::response::Response;
use crate::sources::delivery::ResponseBody;
use crate::sources::local;
use crate::sources::origin::Origin;

impl<'a> Exchange<'a> {
    /// The filters of the request's route, if it has any.
    #[inline]
    pub(super) fn chain(&self) -> Option<&'a FilterChain> {
        FilterChain::of(self.request.route_match, self.view)
    }

    /// Resumes the suspended filters. Returns `None` if the request continues.
    pub(super) async fn resume_filters(&mut self, chain: &FilterChain) -> Option<ConnectionNext> {
        let client = self.client_addr();
        let Self { shared, admitted, view, .. } = *self;
        let subrequests = &Subrequests { shared, admitted, view, client: self.request.client };
        let request = &mut self.request;
        let settings = &self.view.http.settings;
        let body = RequestBody {
            client: self.client,
            buffers: &self.shared.buffers,
            settings,
            limits: request_limits(settings),
            whole: &mut request.body,
            framing: &mut request.framing,
            expects_continue: &mut request.expects_continue,
            max_bytes: request.filter_state.max_body_bytes,
            has_continued: false,
            reading: None,
        };
        let mut suspended = SuspendedRequest {
            shared: self.shared,
            worker: &self.admitted.worker,
            admitted,
            view,
            client,
            subrequests,
            head: &mut request.outgoing,
            body,
            state: &mut request.filter_state,
        };
        let resumed = chain.resume(&mut suspended, &mut self.stats, self.started).await;

        if let Some(field) = PartialCheck::take_log_field(&mut self.request.filter_state) {
            self.log_filter_fields(&[field]);
        }
        if let Some(chosen) = FilterChoices::take(&mut self.request.filter_state) {
            // Only a request that is logged keeps its pool and its target.
            if self.request.logged.is_none()
                && observed::is_observed(&mut self.request.filter_state)
            {
                self.request.logged =
                    Some(LoggedRequest::of_received(&chosen.received, &shared.buffers));
            }
            self.log_filter_fields(&chosen.choices.log_fields);
            if resumed.is_ok() && chosen.choices.changes_forwarding() {
                // Boxed: it is as large as a whole exchange, and few filters need it.
                return Box::pin(self.follow_filters(chain, chosen)).await;
            }
        }

        Some(match resumed.err()? {
            Interrupt::Reject(reason) => {
                self.add_rejection_fields(chain, reason);
                self.reject(reason).await
            }
            Interrupt::Respond { reason, status, body } => {
                self.stats.reason = Some(reason);
                self.send_local_response(status, |out, options| {
                    local::write_route_response(out, status, &body, options);
                })
                .await
            }
            Interrupt::Generated(reason, response) => {
                self.stats.reason = Some(reason);
                self.send_local_response(response.head.status(), |out, options| {
                    local::write_generated(out, *response, options);
                })
                .await
            }
            Interrupt::Forward(reason, received) => {
                self.stats.reason = Some(reason);
                let Response { status, head, .. } = &received.response;
                self.send_local_response(*status, |out, options| {
                    local::write_subrequest_response(out, *status, head, &received.body, options);
                })
                .await
            }
            Interrupt::ClientAbort => self.handle_client_abort().await,
            Interrupt::Close(reason) => self.close_with(reason),
        })
    }

    pub(super) fn add_rejection_fields(&mut self, chain: &FilterChain, reason: Reason) {
        chain.rejection(reason, &mut self.request.filter_state, &self.shared.buffers);
    }

    /// Applies the route's filters to a response head, whether local or from a target.
    #[inline]
    pub(super) fn edit_response(&self, head: &mut Head, source: &ResponseBody<'_>) {
        let Request { filter_state, client, .. } = &*self.request;
        let info = || ResponseInfo { is_secure: client.is_secure, origin: self.origin(source) };

        if let Some(chain) = self.chain() {
            chain.response_head(head, info(), filter_state);
        }
        if filter_state.is_handed_over {
            EarlierRoutes::edit_response(head, info(), filter_state, self.view);
        }
    }

    #[inline]
    fn origin<'o>(&'o self, source: &'o ResponseBody<'_>) -> Origin<'o> {
        match (source, &self.stats.origin) {
            (ResponseBody::Pool(pool), _) => Origin::Target(pool.lease.target()),
            (_, Some(noted)) => noted.as_origin(),
            (_, None) => Origin::Evenkeel(self.stats.reason.unwrap_or(Reason::RouteResponse)),
        }
    }

    /// Whether a filter, or the script of an earlier route, may transform the response's body.
    #[inline]
    pub(super) fn has_body_filters(&self) -> bool {
        let state = &self.request.filter_state;
        self.chain().is_some_and(|chain| chain.has(Phase::ResponseBody))
            || (state.is_handed_over && EarlierScripts::may_stream(state, self.view))
    }

    /// Lets the filters transform a streamed response body, whose head has been edited.
    #[inline]
    pub(super) fn filter_response_body(&mut self, response: &mut Response) {
        let chain = self.chain();
        let state = &mut self.request.filter_state;
        if chain.is_none() && !state.is_handed_over {
            return;
        }

        let mut plan = ResponseBodyPlan {
            shared: self.shared,
            admitted: self.admitted,
            view: self.view,
            head: &mut response.head,
            has_body: response.framing != Framing::None,
            filters: &mut response.body_filters,
        };
        // The last route may have no scripts of its own.
        if state.is_handed_over {
            ResponseScripts::continue_on_body(&mut plan, state);
        }
        if let Some(chain) = chain {
            chain.response_body(&mut plan, state);
        }

        if !response.body_filters.is_empty() {
            response.reframe(self.request.version);
        }
    }
}
