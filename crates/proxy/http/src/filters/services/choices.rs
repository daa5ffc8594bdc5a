//! What scripts and the filters of the library have in common: they can change where a request goes.

use evenkeel_http_filters::filter::{Choices, FilterChainState, RequestFacts, WrittenFields};

use crate::filters::{ClientUrl, FilterState, RequestContext};
use crate::message::route_input::ReceivedRequest;

/// What the filters of a request have asked for, which the exchange carries out.
#[derive(Debug)]
pub(crate) struct FilterChoices {
    pub(crate) choices: Choices,
    /// The request as it was routed, before any rule changed it.
    pub(crate) received: ReceivedRequest,
}

impl FilterChoices {
    /// `None` unless the route has such filters, and they have run.
    pub(crate) fn take(state: &mut FilterState) -> Option<Self> {
        let received = state.take()?;
        let of_library = state.get_mut::<FilterChainState>().map(FilterChainState::choices);
        let choices = of_library.map(std::mem::take).or_else(|| state.take())?;
        Some(Self { choices, received })
    }
}

/// The client's own head is gone by the time that the filters have run.
pub(super) fn keep_received(ctx: &RequestContext<'_>, state: &mut FilterState) {
    let received = ReceivedRequest::new(&ctx.route_input(), ctx.parse_ctx.buffers);
    state.insert(ctx.parse_ctx.worker_state, received);
    ClientUrl::keep(ctx, state);
}

/// Without the TLS session, and recording no fields. `has_files`: the route has `files` or `fastcgi`.
pub(super) fn facts_of(ctx: &RequestContext<'_>, has_files: bool) -> RequestFacts {
    let pool = ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index);
    RequestFacts {
        client: ctx.client_ip(),
        is_secure: ctx.client.is_secure,
        tls: None,
        serves_files: has_files || pool.is_some_and(|pool| pool.config.protocol.is_cgi()),
        written: WrittenFields::default(),
    }
}
