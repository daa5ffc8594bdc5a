//! `filters`: the filters of the embedding application.

use evenkeel_config::NamedExtension;
use evenkeel_http_filters::filter::{self, Decision, FilterChainState};
use evenkeel_http1::{FieldName, Head};
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    ResponseInfo, Resumed, Stop, SuspendedRequest,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let filters = &ctx.policies()?.filters;
    (!filters.is_empty()).then(|| Box::new(LibraryFilters(filters.clone())) as _)
}

#[derive(Debug)]
struct LibraryFilters(Vec<NamedExtension<dyn filter::Filter>>);

impl Filter for LibraryFilters {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers, Phase::ResponseHead]
    }

    /// They must not see a request before the suspended filters have let it pass.
    fn request_head(
        &self,
        _: &RequestContext<'_>,
        _: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        Ok(Flow::Suspend)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async {
            let mut state = FilterChainState::new(request.client.ip());
            let decision = state.run_request(self.0.iter().map(|filter| &**filter), request.head);
            request.state.insert(&request.shared.state, state);
            match decision {
                Decision::Pass => Ok(()),
                Decision::Respond { status: status @ 200..=599, body } => {
                    Err(Interrupt::Respond { reason: Reason::FilterAnswered, status, body })
                }
                Decision::Respond { .. } => Err(Interrupt::Reject(Reason::FilterFailed)),
            }
        })
    }

    /// They may protect any name, and never see trailers.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        !name.is("content-digest")
    }

    fn response_head(&self, head: &mut Head, _: ResponseInfo, state: &FilterState) {
        if let Some(state) = state.get::<FilterChainState>() {
            state.response(head);
        }
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        for filter in &self.0 {
            out.require(
                "filters",
                true,
                format!("{} decides; explain does not call it", filter.name()),
            );
        }
    }
}
