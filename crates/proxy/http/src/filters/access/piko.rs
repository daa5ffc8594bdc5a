//! Piko's rules for the tokens of clients that address agents.

use evenkeel_config::{Action, DiscoverySource};
use evenkeel_state::{EndpointPools, Pool, RouteAction, VerifiedToken};
use evenkeel_types::Reason;

use crate::filters::RequestContext;

/// Whether a token lists no endpoints, or the one that the request goes to.
#[inline]
pub(super) fn permits_request(token: &VerifiedToken, ctx: &RequestContext<'_>) -> bool {
    token.endpoints.is_none() || addressed_endpoint(ctx).is_none_or(|name| token.permits(name))
}

/// Whether a token permits the endpoint of this pool, if it has one.
pub(super) fn permits_pool(token: &VerifiedToken, pool: &Pool) -> bool {
    match pool.config.discover.as_ref().map(|discover| &discover.discovery_source) {
        Some(DiscoverySource::Agents(Some(endpoint))) => {
            token.permits(endpoint.as_str().as_bytes())
        }
        _ => true,
    }
}

/// The value of `x-piko-authorization`, which leaves `Authorization` to the agent's server. It
/// counts only for wildcard pools: other targets may rely on `Authorization` being verified.
pub(super) fn authorization<'r>(ctx: &RequestContext<'r>) -> Result<Option<&'r [u8]>, Reason> {
    let view = ctx.parse_ctx.view;
    let is_wildcard = match ctx.route_match.plan(view).map(|plan| &plan.action) {
        Ok(RouteAction::EndpointPools(_)) => true,
        _ => routed_endpoint(ctx).is_some(),
    };
    if !is_wildcard {
        return Ok(None);
    }
    let mut values = ctx.request.fields.find_all("x-piko-authorization");
    let first = values.next().filter(|value| !value.is_empty());
    if values.next().is_some() { Err(Reason::CredentialsRepeated) } else { Ok(first) }
}

/// The endpoint that a request goes to, whether or not it has agents.
fn addressed_endpoint<'r>(ctx: &RequestContext<'r>) -> Option<&'r [u8]> {
    let pool_index = ctx.pool_index;
    let action = &ctx.route_match.plan(ctx.parse_ctx.view).ok()?.action;
    let discover = action.pool(pool_index)?.config.discover.as_ref()?;
    match (&discover.discovery_source, action) {
        (DiscoverySource::Agents(Some(endpoint)), _) => Some(endpoint.as_str().as_bytes()),
        (_, RouteAction::EndpointPools(_)) if pool_index != EndpointPools::UNNAMED => {
            let header = ctx.request.fields.find("x-piko-endpoint").filter(|name| !name.is_empty());
            header.or_else(|| ctx.request.host_name().split('.').next().map(str::as_bytes))
        }
        _ => routed_endpoint(ctx),
    }
}

/// The `endpoint` of the request's route.
fn routed_endpoint<'r>(ctx: &RequestContext<'r>) -> Option<&'r [u8]> {
    match &ctx.route_match.route(ctx.parse_ctx.view)?.action {
        Action::Endpoint { endpoint, .. } => Some(endpoint.as_str().as_bytes()),
        _ => None,
    }
}
