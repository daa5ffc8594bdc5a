//! Writes the request head that is sent to the target.

use evenkeel_http1::{FieldKind, Framing, Head, Method, RequestHead, add_forwarded};
use evenkeel_state::Pool;

use super::agent_hop;
use super::routing::forwards_left;
use crate::filters::{RequestContext, hide_login_cookies, hide_passes};
use crate::message::request_context::RequestTarget;

/// Writes the part that filters may edit.
pub(super) fn write_end_to_end(out: &mut Head, ctx: &RequestContext<'_>) {
    let RequestContext { parse_ctx, request, target, .. } = ctx;
    let (forwarding, mut skip) = ctx.forwarding();
    let trace = ctx.trace.filter(|trace| trace.is_propagated);
    if trace.is_some() {
        skip = skip.with(FieldKind::Trace);
    }
    write_target_line(out, request, target);
    if request.fields.get(FieldKind::Host).is_none() {
        // HTTP/1.0 clients may omit Host, but HTTP/1.1 requires it: take it from the request
        // target, or like nginx use the pool's name.
        let host = if request.host.is_empty() {
            pool_of(ctx).map_or("", |pool| pool.name().as_str())
        } else {
            request.host
        };
        out.add("host", host.as_bytes());
    }
    out.add_received(&request.fields, skip);
    if !parse_ctx.view.login_listeners.is_empty() {
        hide_login_cookies(out, ctx);
    }
    if !parse_ctx.view.identity_headers.challenge_routes.is_empty() {
        hide_passes(out, ctx);
    }
    if request.kinds.has(FieldKind::MaxForwards) {
        write_max_forwards(out, request);
    }
    add_forwarded(out, &request.fields, &forwarding);
    if forwarding.client.is_none() && forwarding.trust && parse_ctx.view.config.agent.is_some() {
        agent_hop::hide(out, ctx, &forwarding);
    }
    if let Some(trace) = trace {
        trace.add_to(out, &request.fields);
    }
    if let Some(identity) = parse_ctx.tls.and_then(|tls| tls.identity.as_ref()) {
        out.add_lines(identity.as_bytes());
    }
}

/// Adds the hop-by-hop headers, after the filters have run.
pub(super) fn write_hop_by_hop(out: &mut Head, ctx: &RequestContext<'_>) {
    let request = ctx.request;
    let may_use_http2 = || pool_of(ctx).is_some_and(|pool| pool.config.protocol.allows_http2());
    if request.kinds.has(FieldKind::Te) && accepts_trailers(request) && may_use_http2() {
        // gRPC servers require `TE: trailers`.
        out.add("connection", b"te");
        out.add("te", b"trailers");
    }
    if request.framing == Framing::Chunked {
        out.add("transfer-encoding", "chunked");
    }
    if let Some(protocol) = request.upgrade {
        out.add("connection", b"upgrade");
        out.add("upgrade", protocol);
    }
}

fn pool_of<'r>(ctx: &RequestContext<'r>) -> Option<&'r Pool> {
    ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index)
}

fn accepts_trailers(request: &RequestHead<'_>) -> bool {
    let mut codings =
        request.fields.values(FieldKind::Te).flat_map(|value| value.split(|&b| b == b','));
    codings.any(|coding| coding.trim_ascii().eq_ignore_ascii_case(b"trailers"))
}

/// Decrements `Max-Forwards` for `OPTIONS`. For other methods it has no meaning and is passed on
/// (RFC 9110 §7.6.2).
fn write_max_forwards(out: &mut Head, request: &RequestHead<'_>) {
    let value = request.fields.get(FieldKind::MaxForwards).unwrap_or_default();
    match forwards_left(request).filter(|_| request.method == Method::Options) {
        Some(left) => {
            out.add("max-forwards", left.saturating_sub(1).to_string().as_bytes());
        }
        None => out.add("max-forwards", value),
    }
}

fn write_target_line(out: &mut Head, request: &RequestHead<'_>, target: &RequestTarget<'_>) {
    let path = target.path.forwarded();
    let query_len = target.query.map_or(0, |query| query.len() + 1);
    let is_unchanged = request.target.len() == path.len() + query_len
        && request.target.as_bytes()[..path.len()] == *path.as_bytes();
    if is_unchanged {
        out.start_request(request.method_text, request.target);
    } else {
        let (mark, query) = target.query.map_or(("", ""), |query| ("?", query));
        out.start_request(request.method_text, format!("{path}{mark}{query}"));
    }
}
