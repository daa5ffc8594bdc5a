//! `rate_limit` of a listener and of a route. A limit is applied as soon as its key is verified, so
//! limits have four places in the chain.

use evenkeel_config::{ClientKey, HeaderPatterns, HeaderUse, RateLimit, Route};
use evenkeel_http1::{FieldKind, FieldKinds, Head};
use evenkeel_rate_limit::RateLimitKey;
use evenkeel_state::{ExportedRateLimit, FilterScope, RateLimiter, uptime};
use evenkeel_types::Reason;

use super::budget;
use super::login::borrowed_route::is_borrowed;
use super::rate_delay::{RateDelay, note_turn};
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    Resumed, Stop, SuspendedRequest,
};

/// The names of the limits, in response headers and in an upgrade.
const LISTENER: &str = "listener";
const SITE: &str = "site";
const ROUTE: &str = "route";

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let mut limits = Vec::new();

    match ctx.input.scope {
        FilterScope::Unrouted => {}
        FilterScope::Listener => {
            limits.extend(
                ctx.http.rate_limit.as_ref().map(|config| Limit::new(LISTENER, config, ctx)),
            );
        }
        FilterScope::Route(_) => {
            let of_listener = ctx.of_listener::<RateLimits>().and_then(|all| all.find(LISTENER));
            limits.extend(of_listener.map(|limit| limit.shared(LISTENER, ctx)));

            if let Some((site, all)) = ctx.of_site::<RateLimits>()
                && site.rate_limit.is_some()
            {
                limits.extend(all.find(ROUTE).map(|limit| limit.shared(SITE, ctx)));
            }

            let own = ctx.own_access_control()?.rate_limit.as_ref();
            limits.extend(own.map(|config| Limit::new(ROUTE, config, ctx)));
        }
    }

    (!limits.is_empty()).then(|| Box::new(RateLimits(limits)) as _)
}

pub(in crate::filters) fn compile_after_edits(
    ctx: &mut CompileContext<'_>,
) -> Option<Box<dyn Filter>> {
    Some(Box::new(LimitsAfterEdits(limits_of(Stage::AfterEdits, ctx)?)))
}

pub(in crate::filters) fn compile_after_waiting(
    ctx: &mut CompileContext<'_>,
) -> Option<Box<dyn Filter>> {
    Some(Box::new(LimitsAfterWaiting(limits_of(Stage::AfterWaiting, ctx)?)))
}

pub(in crate::filters) fn compile_last(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    Some(Box::new(LimitsAfterWaiting(limits_of(Stage::Last, ctx)?)))
}

pub(in crate::filters) fn compile_delay(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    delay_of(false, ctx)
}

pub(in crate::filters) fn compile_late_delay(
    ctx: &mut CompileContext<'_>,
) -> Option<Box<dyn Filter>> {
    delay_of(true, ctx)
}

fn delay_of(is_late: bool, ctx: &CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let mut delaying = ctx.earlier::<RateLimits>()?.0.iter().filter(|limit| limit.limiter.delays());
    let is_needed = delaying.any(|limit| (limit.stage != Stage::First) == is_late);
    is_needed.then(|| Box::new(RateDelay { is_late }) as _)
}

fn limits_of(stage: Stage, ctx: &CompileContext<'_>) -> Option<Vec<Limit>> {
    let all = ctx.earlier::<RateLimits>()?.0.iter();
    let limits: Vec<Limit> = all.filter(|limit| limit.stage == stage).cloned().collect();
    (!limits.is_empty()).then_some(limits)
}

/// When the key of a limit is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    First,
    /// After tokens and header rules.
    AfterEdits,
    /// After passwords and `forward_auth`.
    AfterWaiting,
    /// After `external`, scripts and custom filters, which may set any header. A value that the client
    /// has sent also counts before them.
    Last,
}

impl Stage {
    fn of(key: &ClientKey, ctx: &CompileContext<'_>) -> Self {
        let name = match key {
            ClientKey::Address | ClientKey::Cookie(_) => return Self::First,
            ClientKey::Claim(_) => return Self::AfterEdits,
            ClientKey::Header(name) => &**name,
        };
        let route = ctx.effective();
        let is_edited = route
            .headers()
            .any(|used| [HeaderUse::Verifies(name), HeaderUse::Sets(name)].contains(&used));
        let is_copied = route.copied_headers().collect::<HeaderPatterns>().has(name);

        if route.is_credential(name) {
            Self::First
        } else if is_copied || (is_edited && route.delays_verification()) {
            Self::AfterWaiting
        } else if is_edited {
            Self::AfterEdits
        } else if route.has_custom_guard() && !FieldKinds::FORWARDED.has(FieldKind::of(name)) {
            Self::Last
        } else {
            Self::First
        }
    }
}

#[derive(Debug, Clone)]
struct Limit {
    stage: Stage,
    /// The route has a guard that verifies credentials, or asks a service.
    protects_credentials: bool,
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
        Self::with_limiter(scope, limiter, ctx)
    }

    /// The same budgets, for another route.
    fn shared(&self, scope: &'static str, ctx: &CompileContext<'_>) -> Self {
        Self::with_limiter(scope, self.limiter.clone(), ctx)
    }

    fn with_limiter(scope: &'static str, limiter: RateLimiter, ctx: &CompileContext<'_>) -> Self {
        let protects_credentials = ctx.effective().checks_credentials();
        Self { stage: Stage::of(limiter.by(), ctx), protects_credentials, scope, limiter }
    }

    /// Lets a limit of the last stage also protect the guards and scripts that run before it.
    fn charge_early(
        &self,
        ctx: &RequestContext<'_>,
        head: &Head,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        if self.counts_early(ctx) {
            return self.charge(ctx, head, state);
        }

        // Without the header, a script may still name the user. So the budget of the address decides now
        // only where a client could guess credentials.
        if !self.protects_credentials {
            return Ok(());
        }

        let address = budget::client_key(&self.limiter, ctx, head, state);
        if self.limiter.left(address, uptime()).is_err() {
            return self.charge(ctx, head, state);
        }
        Ok(())
    }

    /// Whether [`charge_early`](Self::charge_early) counts this request.
    fn counts_early(&self, ctx: &RequestContext<'_>) -> bool {
        let ClientKey::Header(name) = self.limiter.by() else { return false };
        self.stage == Stage::Last
            && ctx.request.fields.find(name).is_some_and(|value| !value.is_empty())
    }

    fn charge(
        &self,
        ctx: &RequestContext<'_>,
        head: &Head,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        if (self.scope == ROUTE && is_borrowed(state)) || self.is_charged_by_earlier_route(ctx) {
            return Ok(());
        }
        budget::charge(&self.limiter, self.scope, ctx, head, state)
    }

    /// A request that is handed over counts only once for its listener and its site.
    fn is_charged_by_earlier_route(&self, ctx: &RequestContext<'_>) -> bool {
        let Some(hand_over) = ctx.parse_ctx.hand_over else { return false };
        let view = ctx.parse_ctx.view;

        let is_of_site =
            self.scope == SITE || ctx.route_match.route(view).is_some_and(Route::is_site);
        let has_site_limit = |route: &Route| {
            route.is_site() || route.site.as_ref().is_some_and(|site| site.rate_limit.is_some())
        };
        self.scope == LISTENER || (is_of_site && hand_over.earlier_routes(view).any(has_site_limit))
    }
}

/// The key for a value that scripts have left in a request. It has a budget of its own, so that a forged
/// name cannot use up the budget of the user to whom a script gives that name.
fn after_scripts(key: RateLimitKey) -> RateLimitKey {
    RateLimitKey(!key.0)
}

/// All limits of a route. It applies those of the first stage.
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
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // A request that is read again was charged the first time.
        if !ctx.parse_ctx.reread.is_over() {
            for limit in &self.0 {
                match limit.stage {
                    Stage::First => limit.charge(ctx, head, state)?,
                    Stage::Last => limit.charge_early(ctx, head, state)?,
                    Stage::AfterEdits | Stage::AfterWaiting => {}
                }
            }
        }
        Ok(Flow::Continue)
    }

    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        for Limit { scope, limiter, .. } in &self.0 {
            let quota = limiter.quota();
            let left = limiter.left(budget::client_key(limiter, ctx, &out.head, state), uptime());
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

#[derive(Debug)]
struct LimitsAfterEdits(Vec<Limit>);

impl Filter for LimitsAfterEdits {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::StoppedRequest]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        self.0.iter().try_for_each(|limit| limit.charge(ctx, head, state))?;
        Ok(Flow::Continue)
    }

    fn stopped_request(
        &self,
        ctx: &RequestContext<'_>,
        stop: Stop,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        charge_denied(&self.0, ctx, stop, state)
    }
}

/// A client without valid credentials is limited by address, which slows down guessing.
fn charge_denied(
    limits: &[Limit],
    ctx: &RequestContext<'_>,
    stop: Stop,
    state: &mut FilterState,
) -> Result<(), Reason> {
    if !matches!(stop, Stop::Deny(_)) || ctx.parse_ctx.reread.is_pending() {
        return Ok(());
    }
    let mut uncounted = limits.iter().filter(|limit| !limit.counts_early(ctx));
    uncounted.try_for_each(|limit| limit.charge(ctx, &Head::default(), state))
}

#[derive(Debug)]
struct LimitsAfterWaiting(Vec<Limit>);

/// What the limits need to know of a request after it has waited.
#[derive(Clone, Copy, Default)]
struct WaitingRequest {
    is_grpc: bool,
    /// The scopes of the limits that have counted the client's own value.
    counted_early: [&'static str; 3],
    /// The scopes of the limits that an earlier route has applied.
    charged_before: [&'static str; 3],
}

impl LimitsAfterWaiting {
    fn charge(&self, request: &mut SuspendedRequest<'_>, is_verified: bool) -> Result<(), Reason> {
        let WaitingRequest { is_grpc, counted_early, charged_before } =
            request.state.get().copied().unwrap_or_default();

        for Limit { stage, scope, limiter, .. } in &self.0 {
            // The client's own value has counted. What scripts leave counts again, or else the address,
            // since the client could vary a value that they remove.
            let is_counted =
                (counted_early.contains(scope) && !is_verified) || charged_before.contains(scope);
            if is_counted || (*scope == ROUTE && is_borrowed(request.state)) {
                continue;
            }

            let value = match limiter.by() {
                ClientKey::Header(name) if is_verified => budget::header_value(request.head, name),
                _ => None,
            };
            let mut key = budget::key_of(limiter, value, request.client.ip());
            if *stage == Stage::Last && value.is_some_and(|value| !value.is_empty()) {
                key = after_scripts(key);
            }

            if let Err(wait) = request.worker.take_from(limiter, key, uptime()) {
                let fields = request.state.response_fields(&request.shared.buffers);
                budget::add_retry_headers(fields, scope, limiter.quota(), wait, is_grpc);
                return Err(Reason::RateLimited);
            }
            if limiter.delays() {
                note_turn(limiter, key, request.state, &request.shared.state);
            }
        }
        Ok(())
    }
}

impl Filter for LimitsAfterWaiting {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::StoppedRequest]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // The filters of two stages share this state.
        let mut waiting =
            WaitingRequest { is_grpc: ctx.is_grpc(), ..state.get().copied().unwrap_or_default() };
        let charged = self.0.iter().filter(|limit| limit.is_charged_by_earlier_route(ctx));
        let free = waiting.charged_before.iter_mut().filter(|scope| scope.is_empty());
        for (scope, limit) in free.zip(charged) {
            *scope = limit.scope;
        }

        let counted = self.0.iter().filter(|limit| limit.counts_early(ctx));
        for (scope, limit) in waiting.counted_early.iter_mut().zip(counted) {
            *scope = limit.scope;
        }

        state.insert(ctx.parse_ctx.worker_state, waiting);
        Ok(Flow::Suspend)
    }

    fn stopped_request(
        &self,
        ctx: &RequestContext<'_>,
        stop: Stop,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        charge_denied(&self.0, ctx, stop, state)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async { self.charge(request, true).map_err(Interrupt::Reject) })
    }

    fn interrupted(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Reason> {
        self.charge(request, false)
    }
}
