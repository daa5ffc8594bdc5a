//! `headers.request`, and the request's side of `request_id`.

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::{FieldName, Head};

use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    Some(Box::new(RequestHeaders(ctx.with_request_id(&ctx.policies()?.request)?)))
}

#[derive(Debug)]
struct RequestHeaders(HeaderRules);

impl Filter for RequestHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        head.remove_if(|name| self.drops_trailer(name));
        self.0.add_to(head, ctx);
        Ok(Flow::Continue)
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        self.0.drops(|dropped| HeaderRules::removes(dropped, name))
    }
}
