//! `rate_limit` of a listener and of a route. Limits by a claim must wait until the token is
//! verified, so they have a second place in the chain.

use evenkeel_config::{ClientKey, RateLimit};
use evenkeel_http1::Head;
use evenkeel_state::{ExportedRateLimit, FilterScope, RateLimiter, uptime};
use evenkeel_types::Reason;

use super::budget;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

/// The names of the limits, in response headers and in an upgrade.
const LISTENER: &str = "listener";
const ROUTE: &str = "route";

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let of_route = ctx.policies()?.access_control.rate_limit.clone();
    let limits = match ctx.input.scope {
        FilterScope::Route(_) => [
            ctx.of_listener::<RateLimits>().and_then(|limits| limits.find(LISTENER)).cloned(),
            of_route.map(|config| Limit::new(ROUTE, &config, ctx)),
        ],
        _ => [ctx.http.rate_limit.as_ref().map(|config| Limit::new(LISTENER, config, ctx)), None],
    };
    let limits: Vec<Limit> = limits.into_iter().flatten().collect();
    (!limits.is_empty()).then(|| Box::new(RateLimits(limits)) as _)
}

pub(in crate::filters) fn compile_by_claim(
    ctx: &mut CompileContext<'_>,
) -> Option<Box<dyn Filter>> {
    let all = ctx.earlier::<RateLimits>()?.0.iter();
    let limits: Vec<Limit> = all.filter(|limit| limit.is_by_claim()).cloned().collect();
    (!limits.is_empty()).then(|| Box::new(ClaimRateLimits(limits)) as _)
}

#[derive(Debug, Clone)]
struct Limit {
    scope: &'static str,
    limiter: RateLimiter,
}

impl Limit {
    /// Keeps the budgets from before the reload.
    fn new(scope: &'static str, config: &RateLimit, ctx: &mut CompileContext<'_>) -> Self {
        let old = ctx.previous::<RateLimits>().and_then(|limits| limits.find(scope));
        let limiter = RateLimiter::new(config, old.map(|old| &old.limiter), ctx.input.now);
        let export =
            ExportedRateLimit { kind: scope, is_configured: true, limiter: limiter.clone() };
        ctx.exports.rate_limits.push(export);
        Self { scope, limiter }
    }

    fn is_by_claim(&self) -> bool {
        matches!(self.limiter.by(), ClientKey::Claim(_))
    }

    fn charge(&self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Result<(), Reason> {
        budget::charge(&self.limiter, self.scope, ctx, state)
    }
}

/// All limits of a route. It applies those that need no token.
#[derive(Debug)]
struct RateLimits(Vec<Limit>);

impl RateLimits {
    fn find(&self, scope: &str) -> Option<&Limit> {
        self.0.iter().find(|limit| limit.scope == scope)
    }
}

impl Filter for RateLimits {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // A request that is read again was charged the first time.
        if !ctx.parse_ctx.reread.is_over() {
            let mut limits = self.0.iter().filter(|limit| !limit.is_by_claim());
            limits.try_for_each(|limit| limit.charge(ctx, state))?;
        }
        Ok(Flow::Continue)
    }

    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        for Limit { scope, limiter } in &self.0 {
            let quota = limiter.quota();
            let left = limiter.left(budget::client_key(limiter, ctx, state), uptime());
            let now = match left {
                Ok(left) => format!("{left} left"),
                Err(wait) => format!("none left for {} ms", wait.as_millis() + 1),
            };
            let by = limiter.by();
            let text =
                format!("{} of the {scope}, burst {}, by {by}: {now}", quota.rate, quota.burst);
            out.require("rate_limit", left.is_ok(), text);
        }
    }
}

/// The limits by a claim.
#[derive(Debug)]
struct ClaimRateLimits(Vec<Limit>);

impl Filter for ClaimRateLimits {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::StoppedRequest]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        self.0.iter().try_for_each(|limit| limit.charge(ctx, state))?;
        Ok(Flow::Continue)
    }

    /// A client without a valid token is limited by address, which slows down guessing.
    fn stopped_request(
        &self,
        ctx: &RequestContext<'_>,
        stop: Stop,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        if !matches!(stop, Stop::Deny(_)) || ctx.parse_ctx.reread.is_pending() {
            return Ok(());
        }
        self.0.iter().try_for_each(|limit| limit.charge(ctx, state))
    }
}
