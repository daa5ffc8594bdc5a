//! Compatibility with Piko's clients and agents: how a request addresses an endpoint, the rules for
//! its token, and the format of errors.

use std::net::IpAddr;

use evenkeel_config::{Action, DiscoverySource, WildcardRoute};
use evenkeel_http1::{RequestHead, ResponseHead};
use evenkeel_state::{EndpointPools, ListenerView, Pool, RouteAction, VerifiedToken};
use evenkeel_types::Reason;

use crate::message::request_context::RouteMatch;
use crate::message::route_input::RouteInput;

/// A request whose route and pool have been chosen.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoutedRequest<'r> {
    pub(crate) view: &'r ListenerView,
    pub(crate) request: &'r RequestHead<'r>,
    pub(crate) route_match: RouteMatch,
    pub(crate) pool_index: usize,
}

/// The index of the endpoint that a request addresses, either by header, as Piko clients do, or by
/// host.
pub(crate) fn endpoint_of(request: &RequestHead<'_>, endpoints: &EndpointPools) -> usize {
    if let Some(name) = named_endpoint(request) {
        return endpoints.find(name).unwrap_or(0);
    }
    let host = request.host_name();
    // No top-level domain is a number, so names are rarely parsed.
    let may_be_ipv4 = host.ends_with(|last: char| last.is_ascii_digit());
    if host.starts_with('[') || may_be_ipv4 && host.parse::<IpAddr>().is_ok() {
        return EndpointPools::UNNAMED;
    }
    match host.split_once('.') {
        Some((label, _)) => endpoints.find_label(label.as_bytes()).unwrap_or(0),
        // Such as `localhost`. For Piko it never names an endpoint; for us it does if there is one
        // of that name.
        None => endpoints.find_label(host.as_bytes()).unwrap_or(EndpointPools::UNNAMED),
    }
}

/// Whether a request names an endpoint of a wildcard pool whose own route would have checked it.
#[inline(never)]
pub(crate) fn avoids_guard(input: &RouteInput<'_>, route_match: RouteMatch) -> bool {
    let RouteInput { view, request, target, .. } = *input;
    let Some(guards) = &view.endpoint_guards else { return false };
    let Ok(RouteAction::EndpointPools(pools)) = route_match.plan(view).map(|plan| &plan.action)
    else {
        return false;
    };

    let endpoint = requested_endpoint(request).and_then(|name| str::from_utf8(name).ok());
    let taken = WildcardRoute {
        listener: &view.config.name,
        routes: view.config.route_set(),
        route: route_match.route(view),
    };
    let mut names =
        endpoint.into_iter().chain(endpoint.and_then(|name| pools.other_spelling(name)));
    names.any(|name| guards.rejects(taken, name, input, target.path.forwarded()))
}

/// The endpoint that a request names in a header, or else in its host.
fn requested_endpoint<'r>(request: &'r RequestHead<'r>) -> Option<&'r [u8]> {
    named_endpoint(request).or_else(|| request.host_name().split('.').next().map(str::as_bytes))
}

/// The endpoint that a request names in a header.
fn named_endpoint<'r>(request: &RequestHead<'r>) -> Option<&'r [u8]> {
    request.fields.find("x-piko-endpoint").filter(|name| !name.is_empty())
}

/// Whether a token lists no endpoints, or the one that the request goes to.
#[inline]
pub(crate) fn permits_request(token: &VerifiedToken, routed: RoutedRequest<'_>) -> bool {
    token.endpoints.is_none() || addressed_endpoint(routed).is_none_or(|name| token.permits(name))
}

/// Whether a token permits the endpoint of this pool, if it has one.
pub(crate) fn permits_pool(token: &VerifiedToken, pool: &Pool) -> bool {
    match pool.config.discover.as_ref().map(|discover| &discover.discovery_source) {
        Some(DiscoverySource::Agents(Some(endpoint))) => {
            token.permits(endpoint.as_str().as_bytes())
        }
        _ => true,
    }
}

/// The value of `x-piko-authorization`, which leaves `Authorization` to the agent's server. It
/// counts only for wildcard pools: other targets may rely on `Authorization` being verified.
pub(crate) fn authorization(routed: RoutedRequest<'_>) -> Result<Option<&[u8]>, Reason> {
    let is_wildcard = match routed.route_match.plan(routed.view).map(|plan| &plan.action) {
        Ok(RouteAction::EndpointPools(_)) => true,
        _ => routed_endpoint(routed).is_some(),
    };
    if !is_wildcard {
        return Ok(None);
    }
    let mut values = routed.request.fields.find_all("x-piko-authorization");
    let first = values.next().filter(|value| !value.is_empty());
    if values.next().is_some() { Err(Reason::CredentialsRepeated) } else { Ok(first) }
}

/// The endpoint that a request goes to, whether or not it has agents.
fn addressed_endpoint(routed: RoutedRequest<'_>) -> Option<&[u8]> {
    let pool_index = routed.pool_index;
    let action = &routed.route_match.plan(routed.view).ok()?.action;
    let discover = action.pool(pool_index)?.config.discover.as_ref()?;
    match (&discover.discovery_source, action) {
        (DiscoverySource::Agents(Some(endpoint)), _) => Some(endpoint.as_str().as_bytes()),
        (_, RouteAction::EndpointPools(_)) if pool_index != EndpointPools::UNNAMED => {
            requested_endpoint(routed.request)
        }
        _ => routed_endpoint(routed),
    }
}

/// The `endpoint` of the request's route.
fn routed_endpoint(routed: RoutedRequest<'_>) -> Option<&[u8]> {
    match &routed.route_match.route(routed.view)?.action {
        Action::Endpoint { endpoint, .. } => Some(endpoint.as_str().as_bytes()),
        _ => None,
    }
}

/// Piko's status and message for this reason, if it has such an error.
pub(crate) fn error(reason: Reason) -> Option<(u16, &'static str)> {
    let is_unreached =
        matches!(reason, Reason::ConnectRefused | Reason::ConnectFailed | Reason::Unreachable);
    match (reason, reason.status()) {
        (Reason::EndpointMissing, _) => Some((400, "missing endpoint id")),
        (Reason::EndpointDenied, _) => Some((401, "endpoint not permitted")),
        (Reason::NoTarget | Reason::AgentGone | Reason::LinkFailed, _) => {
            Some((502, "no available upstreams"))
        }
        (_, 504) => Some((504, "upstream timeout")),
        (_, status) => (status == 502 || is_unreached).then_some((502, "upstream unreachable")),
    }
}

/// Whether a 502 is Piko's "upstream unreachable". Piko writes head and body at once, so a body
/// that was not `received` with its head is not awaited. Our own errors in Piko's format differ by
/// their `x-evenkeel-reason` header.
#[cold]
pub(crate) fn is_unreachable(upstream: &ResponseHead<'_>, received: &[u8]) -> bool {
    const BODY: &[u8; 33] = b"{\"error\":\"upstream unreachable\"}\n";
    let fields = &upstream.fields;
    fields.find("content-length").is_some_and(|length| length == b"33")
        && fields.find("content-type").is_some_and(|kind| kind.starts_with(b"application/json"))
        && fields.find("x-evenkeel-reason").is_none()
        && received.get(upstream.head_len..) == Some(BODY)
}
