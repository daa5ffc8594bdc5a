//! `max_body_bytes` of a route, or else of its listener.

use evenkeel_http1::{Framing, Head};
use evenkeel_types::Reason;

use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let of_route = ctx.policies_or_listeners().access_control.max_body_bytes;
    Some(Box::new(BodyLimit { max_bytes: of_route.or(ctx.http.settings.max_body_bytes)? }))
}

#[derive(Debug)]
struct BodyLimit {
    max_bytes: u64,
}

impl BodyLimit {
    fn check_declared_length(&self, ctx: &RequestContext<'_>) -> Result<(), Reason> {
        match ctx.request.framing {
            Framing::Length(length) if length > self.max_bytes => Err(Reason::BodyTooLarge),
            _ => Ok(()),
        }
    }
}

impl Filter for BodyLimit {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::StoppedRequest]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        self.check_declared_length(ctx)?;
        state.max_body_bytes = Some(self.max_bytes);
        Ok(Flow::Continue)
    }

    fn stopped_request(
        &self,
        ctx: &RequestContext<'_>,
        _: Stop,
        _: &mut FilterState,
    ) -> Result<(), Reason> {
        self.check_declared_length(ctx)
    }
}
