//! `headers.response`, and the response's side of `request_id`.

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::Head;

use crate::filters::{
    CompileContext, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    Some(Box::new(ResponseHeaders(ctx.with_request_id(&ctx.policies_or_listeners().response)?)))
}

#[derive(Debug)]
struct ResponseHeaders(HeaderRules);

impl Filter for ResponseHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    /// The values may refer to the request.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let fields = state.response_fields(ctx.parse_ctx.buffers);
        self.0.add_to(fields, ctx);
        self.0.add_vary(fields);
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, _: ResponseInfo<'_>, _: &FilterState) {
        head.remove_if(|name| self.0.drops(|dropped| HeaderRules::matches(dropped, name)));
    }
}
