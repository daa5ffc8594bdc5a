//! `max_requests`: limits the requests in progress on a route, over all workers.

use std::any::Any;
use std::sync::Arc;

use evenkeel_http1::Head;
use evenkeel_state::ConcurrencyLimit;
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let max = ctx.policies()?.access_control.max_requests?;
    let permits = ctx.previous::<MaxRequests>().map(|old| Arc::clone(&old.permits));
    let permits = permits.unwrap_or_default();
    ctx.exports.concurrency_limit = Some(Arc::clone(&permits));
    Some(Box::new(MaxRequests { max, permits }))
}

#[derive(Debug)]
struct MaxRequests {
    max: u32,
    permits: Arc<ConcurrencyLimit>,
}

impl Filter for MaxRequests {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // A dry run takes no permit: even holding one briefly could get a real request rejected.
        if !ctx.parse_ctx.is_dry_run {
            let permit = self.permits.try_acquire(self.max).ok_or(Reason::RouteFull)?;
            state.insert(ctx.parse_ctx.worker_state, permit);
        } else if self.permits.in_use() >= self.max {
            return Err(Reason::RouteFull.into());
        }
        Ok(Flow::Continue)
    }

    /// The request counts, even if that exceeds the limit.
    fn inherit_request(&self) -> Option<Box<dyn Any>> {
        Some(Box::new(self.permits.try_acquire(u32::MAX)?))
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let taken = self.permits.in_use();
        out.require(
            "max_requests",
            taken < self.max,
            format!("{taken} of {} in progress", self.max),
        );
    }
}
