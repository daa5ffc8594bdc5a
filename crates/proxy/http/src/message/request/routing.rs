//! Finds the route of a request, and the pool within that route.

use std::net::IpAddr;

use evenkeel_config::{ClientKey, HashInput, PathForm};
use evenkeel_http_filters::{TemplateValues as _, Variable};
use evenkeel_http1::{FieldKind, Head, Method, RequestHead, cookie, is_loop};
use evenkeel_route::random_number;
use evenkeel_state::{AffinityKey, ListenerView, RouteAction, SplitDraw, TlsInfo, Worker};
use evenkeel_types::Reason;

use crate::filters::{self, RequestContext};
use crate::message::hand_over::HandOver;
use crate::message::hashed_request::HashedRequest;
use crate::message::request_context::{ParseContext, RequestTarget, RouteMatch};
use crate::message::route_input::RouteInput;
use crate::message::route_lookup::find_route;
use crate::piko;

/// The target of a request, in the form that is forwarded, and its route.
#[inline]
pub(super) fn resolve<'r>(
    parse_ctx: &ParseContext<'_>,
    request: &RequestHead<'r>,
    client: Option<IpAddr>,
) -> Result<(RequestTarget<'r>, RouteMatch), Reason> {
    let view = parse_ctx.view;
    let mut form = view.http.settings.path;
    loop {
        let target = RequestTarget::of(request, form)?;
        let found = route(parse_ctx, request, &target, client);
        let needs_canonical_path = target.path.is_forwarded_as_received()
            && form == PathForm::Auto
            && is_unsafe_spelling(
                &RouteInput { view, request, target: &target, client, random: 0 },
                found,
            );
        if !needs_canonical_path {
            return Ok((target, found));
        }
        form = PathForm::Canonical;
    }
}

/// Whether the path could bypass a rule as the client has spelt it.
#[cold]
fn is_unsafe_spelling(input: &RouteInput<'_>, found: RouteMatch) -> bool {
    let RouteInput { view, target, .. } = *input;
    let routes = view.config.route_set();
    matches!(found, RouteMatch::Reject(_))
        || routes.is_bypassed_by_spelling(&view.table, input, &target.path, found.index())
}

#[inline]
fn route(
    parse_ctx: &ParseContext<'_>,
    request: &RequestHead<'_>,
    target: &RequestTarget<'_>,
    client: Option<IpAddr>,
) -> RouteMatch {
    let ParseContext { worker, view, hand_over, .. } = *parse_ctx;
    if challenge_response(worker, target).is_some() {
        return RouteMatch::Challenge;
    }
    // The rules or their lists may have changed since the connection was accepted.
    let access = &view.config.access;
    if !access.is_empty() && !access.admits(parse_ctx.client.ip()) {
        return RouteMatch::Reject(Reason::AddressDenied);
    }
    if worker.bans.contains(&view.config, client) {
        return RouteMatch::Reject(Reason::ClientBanned);
    }
    if let Some(hand_over) = hand_over {
        return next_route(&RouteInput { view, request, target, client, random: 0 }, hand_over);
    }

    let random = if view.table.has_random() { random_number(worker.random()) } else { 0 };
    match_route(parse_ctx, request, target, client, random)
}

#[cold]
fn next_route(input: &RouteInput<'_>, hand_over: &HandOver) -> RouteMatch {
    let RouteInput { view, target, .. } = *input;
    let next = hand_over.current();
    let routes = view.config.route_set();

    match routes.check_hand_over(&view.table, input, &target.path, hand_over.earlier(), next) {
        Err(reason) => RouteMatch::Reject(reason),
        Ok(()) if piko::avoids_guard(input, RouteMatch::Route(next)) => {
            RouteMatch::Reject(Reason::EndpointGuarded)
        }
        Ok(()) => RouteMatch::Route(next),
    }
}

fn match_route(
    parse_ctx: &ParseContext<'_>,
    request: &RequestHead<'_>,
    target: &RequestTarget<'_>,
    client: Option<IpAddr>,
    random: u32,
) -> RouteMatch {
    let ParseContext { view, tls, is_internal, .. } = *parse_ctx;
    if tls.is_some_and(|tls| is_misdirected(view, request, tls)) {
        return RouteMatch::Reject(Reason::Misdirected);
    }
    if request.kinds.has(FieldKind::Forwarded) && is_loop(&request.fields, &view.mark) {
        return RouteMatch::Reject(Reason::Loop);
    }
    if request.method == Method::Options && forwards_left(request) == Some(0) {
        return RouteMatch::Options;
    }
    if view.table.is_empty() && !target.path.is_unresolved() && view.endpoint_guards.is_none() {
        return RouteMatch::of(None, view);
    }
    let input = RouteInput { view, request, target, client, random };
    let own = find_route(&input);
    if !view.identity_headers.login_routes.is_empty()
        && let Some(index) = filters::route_of_login_endpoint(
            view,
            request.host_name(),
            &target.path,
            client,
            own.route(view),
        )
    {
        return RouteMatch::Route(index);
    }
    let found = if request.method == Method::Options {
        filters::route_options_request(view, request, &input, own)
    } else {
        own
    };

    if !is_internal && found.route(view).is_some_and(|route| route.policies.internal) {
        return RouteMatch::Reject(Reason::NoRoute);
    }
    if view.endpoint_guards.is_some() && piko::avoids_guard(&input, found) {
        return RouteMatch::Reject(Reason::EndpointGuarded);
    }
    found
}

/// The index of the pool for a request, if its route has several. `draw` is set to its place in a
/// split.
pub(super) fn select_pool(ctx: &RequestContext<'_>, draw: &mut SplitDraw) -> usize {
    let split = match ctx.route_match.plan(ctx.parse_ctx.view).map(|plan| &plan.action) {
        Ok(RouteAction::PoolSplit(split)) => split,
        Ok(RouteAction::EndpointPools(endpoints)) => {
            return piko::endpoint_of(ctx.request, endpoints);
        }
        _ => return 0,
    };
    let mut address = ctx.parse_ctx.buffers.byte_vec();
    let key = match &split.by {
        None => None,
        Some(ClientKey::Address) => {
            ctx.write(&Variable::ClientIp, &mut address);
            Some(&address[..]).filter(|address| !address.is_empty())
        }
        Some(ClientKey::Header(name)) => ctx.request.fields.find(name),
        Some(ClientKey::Cookie(name)) => cookie(&ctx.request.fields, name),
        // No token has been verified yet; the configuration does not allow it.
        Some(ClientKey::Claim(_)) => None,
    };
    *draw = SplitDraw::new(key, ctx.parse_ctx.worker.random());
    split.choose(*draw, &ctx.request.fields, ctx.client_ip()).unwrap_or(0)
}

/// The key for `hash_by`; `None` if the request has none of these parts.
#[inline(never)]
pub(super) fn hash_key(inputs: &[HashInput], ctx: &RequestContext<'_>) -> Option<AffinityKey> {
    let request = HashedRequest {
        client: ctx.client_ip(),
        host: ctx.request.host_name(),
        path: &ctx.target.path,
        query: ctx.target.query,
        fields: &ctx.request.fields,
    };
    request.key(inputs, &mut ctx.parse_ctx.buffers.byte_vec())
}

/// The response to a pending HTTP-01 challenge (RFC 8555 §8.3). Other tokens may be a target's own.
#[inline]
fn challenge_response(worker: &Worker, target: &RequestTarget<'_>) -> Option<String> {
    worker.automatic_certificates.challenges.http_path(&target.path)
}

/// The part of a local response that depends on the request.
pub(super) fn response_text(
    ctx: &RequestContext<'_>,
    head: &Head,
) -> Result<Option<String>, Reason> {
    if ctx.route_match == RouteMatch::Challenge {
        return Ok(challenge_response(ctx.parse_ctx.worker, ctx.target));
    }
    let plan = ctx.route_match.plan(ctx.parse_ctx.view);
    let Ok(RouteAction::Redirect { to, .. }) = plan.map(|plan| &plan.action) else {
        return Ok(None);
    };
    if to.needs_host() && ctx.request.host_name().is_empty() {
        return Err(Reason::MissingHost);
    }
    Ok((!to.is_fixed()).then(|| to.of(&ctx.with_head(head))))
}

/// Whether the request is for another host than the TLS handshake was. A client certificate
/// accepted for one host must not give access to another (RFC 9110 §15.5.20).
fn is_misdirected(view: &ListenerView, request: &RequestHead<'_>, secured: &TlsInfo) -> bool {
    let Some(tls) = &view.config.tls else { return false };
    if tls.clients.is_none() && tls.separate_hosts.is_empty() {
        return false;
    }
    let host = request.host_name().trim_end_matches('.');
    secured.server_name.as_ref().is_some_and(|name| {
        !name.eq_ignore_ascii_case(host) && (tls.clients.is_some() || tls.separates(name, host))
    })
}

/// `Max-Forwards`, if it is present and valid.
pub(super) fn forwards_left(request: &RequestHead<'_>) -> Option<u32> {
    std::str::from_utf8(request.fields.get(FieldKind::MaxForwards)?).ok()?.parse().ok()
}
