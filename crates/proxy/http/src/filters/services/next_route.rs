//! `next_route`: keeps the client's head for the next route, and what that route takes over from the
//! guards of the earlier ones. The exchange decides when a request is handed over.

use evenkeel_http1::Head;
use evenkeel_net::Pooled;
use evenkeel_state::ListenerView;

use super::scripts::EarlierScripts;
use crate::filters::edit::private_responses;
use crate::filters::{
    CompileContext, Filter, FilterChain, FilterState, Phase, RequestContext, ResponseInfo,
};
use crate::message::hand_over::HandOver;
use crate::message::request_context::RouteMatch;
use crate::worker_context::WorkerContext;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let is_needed = !ctx.policies()?.next_route.is_empty();
    is_needed.then(|| Box::new(NextRoute) as _)
}

/// A request on a route with `next_route`.
pub(crate) struct KeptRequest {
    /// As the client has sent it.
    pub(crate) head: Pooled<Vec<u8>>,
    pub(crate) hand_over: HandOver,
}

impl KeptRequest {
    #[inline(never)]
    pub(crate) fn keep(ctx: &RequestContext<'_>, received: &[u8], state: &mut FilterState) {
        let Some(route) = ctx.route_match.index() else { return };
        let mut hand_over =
            ctx.parse_ctx.hand_over.copied().unwrap_or(HandOver::new(route, ctx.trace));
        hand_over.request_id = hand_over.request_id.or(ctx.generated_request_id());

        let mut head = ctx.parse_ctx.buffers.byte_vec();
        head.extend_from_slice(received);
        state.insert(ctx.parse_ctx.worker_state, Self { head, hand_over });
    }

    /// `None` if a filter has stopped the request, since no other route may overrule that.
    pub(crate) fn take(state: &mut FilterState) -> Option<Self> {
        if state.stop.is_some() { None } else { state.take() }
    }
}

/// What the guards of earlier routes still add to the response.
pub(crate) struct EarlierRoutes {
    hand_over: HandOver,
    /// Such as a session that a guard has renewed.
    cookies: Pooled<Head>,
    max_body_bytes: Option<u64>,
    scripts: Option<EarlierScripts>,
}

impl EarlierRoutes {
    /// Ends the request's time on a route, and so returns its permits.
    pub(crate) fn leave(
        mut state: FilterState,
        hand_over: HandOver,
        shared: &WorkerContext,
    ) -> Self {
        let mut cookies =
            state.take().map_or_else(|| shared.buffers.head(), |Self { cookies, .. }| cookies);
        if let Some(fields) = &state.response_fields {
            cookies.append_if(fields, |name| name.is("set-cookie"));
        }

        let scripts = EarlierScripts::leave(&mut state, &hand_over);
        Self { hand_over, cookies, max_body_bytes: state.max_body_bytes, scripts }
    }

    /// `state` is that of the next route.
    pub(crate) fn enter(
        mut self,
        state: &mut FilterState,
        view: &ListenerView,
        shared: &WorkerContext,
    ) {
        state.is_handed_over = true;
        state.max_body_bytes = state.max_body_bytes.into_iter().chain(self.max_body_bytes).min();
        if let Some(scripts) = self.scripts.take().and_then(|all| all.without_repeated(view)) {
            state.insert(&shared.state, scripts);
        }
        state.insert(&shared.state, self);
    }

    #[cold]
    pub(crate) fn edit_response(
        head: &mut Head,
        info: ResponseInfo<'_>,
        state: &FilterState,
        view: &ListenerView,
    ) {
        let Some(Self { hand_over, cookies, .. }) = state.get() else { return };

        // A guard of the site has run on both routes, and its later cookie must win.
        for cookie in cookies.get_all("set-cookie") {
            if !head.get_all("set-cookie").any(|later| cookie_name(later) == cookie_name(cookie)) {
                head.add("set-cookie", cookie);
            }
        }

        for index in hand_over.earlier() {
            if let Some(chain) = FilterChain::of(RouteMatch::Route(*index), view) {
                private_responses::mark_for(chain, head, info);
            }
        }
    }
}

fn cookie_name(field: &[u8]) -> Option<&[u8]> {
    field.split(|byte| *byte == b'=').next()
}

#[derive(Debug)]
struct NextRoute;

impl Filter for NextRoute {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::NextRoute]
    }
}
