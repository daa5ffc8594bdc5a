//! `maintenance`: rejects every request.

use evenkeel_http1::Head;
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    ctx.policies()?.maintenance.then(|| Box::new(Maintenance) as _)
}

#[derive(Debug)]
struct Maintenance;

impl Filter for Maintenance {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        _: &RequestContext<'_>,
        _: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        Err(Reason::Maintenance.into())
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        out.require("maintenance", false, "the route is switched off");
    }
}
