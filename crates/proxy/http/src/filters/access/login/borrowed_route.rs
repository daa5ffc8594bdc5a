//! A login that protects only a part of its host serves its endpoints on one of its routes. The user may
//! have asked for another route, so the limits of the borrowed one do not count these requests.

use evenkeel_http1::Head;
use evenkeel_state::FilterScope;
use evenkeel_types::LoginName;

use super::endpoints::Endpoint;
use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let FilterScope::Route(route) = ctx.input.scope else { return None };
    let login = route.policies.access_control.login.as_ref()?;
    if route.when.has_only_hosts() {
        return None;
    }
    Some(Box::new(EndpointMarker(login.provider.name.clone())))
}

/// Whether the request is exempt from its route's own limits. The limits of the site and of the
/// listener still apply.
pub(in crate::filters) fn is_borrowed(state: &FilterState) -> bool {
    state.get::<Borrowed>().is_some()
}

struct Borrowed;

#[derive(Debug)]
struct EndpointMarker(LoginName);

impl Filter for EndpointMarker {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if let Some((provider, _)) = Endpoint::of(&ctx.target.path)
            && provider == self.0.as_str()
        {
            state.insert(ctx.parse_ctx.worker_state, Borrowed);
        }
        Ok(Flow::Continue)
    }
}
