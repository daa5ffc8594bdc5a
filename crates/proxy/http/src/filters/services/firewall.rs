//! `firewall`: has an application firewall check each request.
//!
//! With `mode = "enforce"`, a request waits first for its own body and then for the verdict. Those are
//! two filters, so that a slow upload counts as the client's time. With `observe`, it waits for neither.

mod check;
mod enforce;
mod observe;

use std::sync::Arc;

use evenkeel_config::FirewallMode;
use evenkeel_http_filters::firewall::appsec;
use evenkeel_http1::{FieldName, Head};

pub(crate) use self::check::PartialCheck;
use self::check::{Check, Service};
use self::enforce::Enforce;
use self::observe::Observe;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestBodyPlan, RequestContext,
    Resumed, Stop, SuspendedRequest,
};

/// The filter that copies the request.
pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = ctx.policies()?.subrequests.firewall.clone()?;

    let previous = ctx.previous::<Firewall>().filter(|own| own.0.config == config);
    let record = previous.map(|own| Arc::clone(&own.0.record)).unwrap_or_default();
    ctx.exports.firewall = Some(Arc::clone(&record));

    Some(Box::new(Firewall(Arc::new(Service { config, record }))))
}

/// The filter that waits for the verdict.
pub(in crate::filters) fn compile_verdict(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let Firewall(service) = ctx.earlier()?;
    service.config.is_enforced().then(|| Box::new(Enforce) as _)
}

#[derive(Debug)]
struct Firewall(Arc<Service>);

impl Firewall {
    /// Whether a route that has handed the request over has made the same check.
    fn has_checked(&self, ctx: &RequestContext<'_>) -> bool {
        let Some(hand_over) = ctx.parse_ctx.hand_over else { return false };

        let mut earlier = hand_over.earlier_routes(ctx.parse_ctx.view);
        earlier.any(|route| route.policies.subrequests.firewall.as_ref() == Some(&self.0.config))
    }
}

impl Filter for Firewall {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestBody, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        head.remove_if(appsec::is_own_header);
        if self.has_checked(ctx) {
            return Ok(Flow::Continue);
        }

        let worker = ctx.parse_ctx.worker_state;
        let check = Check::new(Arc::clone(&self.0), ctx);
        match self.0.config.mode {
            FirewallMode::Enforce => state.insert(worker, check),
            FirewallMode::Observe => state.insert(worker, Observe::new(check, ctx)),
        }
        Ok(Flow::Suspend)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async move {
            match self.0.config.mode {
                FirewallMode::Enforce => enforce::read_body(request).await,
                FirewallMode::Observe => observe::start(request),
            }
        })
    }

    fn waits_for_client(&self) -> bool {
        true
    }

    fn request_body(&self, body: &mut RequestBodyPlan<'_>, state: &mut FilterState) {
        observe::copy_body(body, state);
    }

    /// The firewall never sees trailers.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        appsec::is_own_header(name) || (self.0.config.is_enforced() && !name.is("content-digest"))
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let config = &self.0.config;
        let firewall = format!("{} in the pool {}", config.service.name, config.service.pool);

        if config.is_enforced() {
            out.require("firewall", true, format!("{firewall} decides; explain does not call it"));
        } else {
            out.effects.push(("firewall", format!("{firewall} observes, and rejects nothing")));
        }
    }
}
