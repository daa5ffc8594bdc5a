//! `rewrite`: the URL that a target gets instead of the one that the client has sent.

use std::borrow::Cow;

use evenkeel_http_filters::Rewrite;
use evenkeel_http1::{Head, Method};
use evenkeel_net::Pooled;
use evenkeel_route::{canonical_path, is_plain_path, may_traverse};
use evenkeel_types::Reason;

use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let rules = &ctx.policies()?.rewrite;
    (!rules.is_empty()).then(|| Box::new(RewriteFilter(rules.clone())) as _)
}

/// The URL that the client has asked for, on a route that may change it. Redirect loops are judged by it.
pub(crate) struct ClientUrl {
    /// The host, and then the path and the query.
    text: Pooled<Vec<u8>>,
    host_end: usize,
}

impl ClientUrl {
    pub(in crate::filters) fn keep(ctx: &RequestContext<'_>, state: &mut FilterState) {
        if !matches!(ctx.request.method, Method::Get | Method::Head) {
            return;
        }

        let mut text = ctx.parse_ctx.buffers.byte_vec();
        text.extend_from_slice(ctx.request.host.as_bytes());
        text.extend_from_slice(ctx.target.path.forwarded().as_bytes());
        if let Some(query) = ctx.target.query {
            text.push(b'?');
            text.extend_from_slice(query.as_bytes());
        }
        state.insert(ctx.parse_ctx.worker_state, Self { text, host_end: ctx.request.host.len() });
    }

    /// The client's host and request target. `outgoing` has them unless the route may change them.
    pub(crate) fn parts<'r>(
        state: &'r FilterState,
        outgoing: &'r Head,
    ) -> Option<(&'r str, &'r str)> {
        match state.get() {
            Some(Self { text, host_end }) => str::from_utf8(text).ok()?.split_at_checked(*host_end),
            None => Some((str::from_utf8(outgoing.get("host")?).ok()?, outgoing.target())),
        }
    }
}

#[derive(Debug)]
struct RewriteFilter(Rewrite);

impl Filter for RewriteFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    /// The result is validated like client input, since parts of it come from the client.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        ClientUrl::keep(ctx, state);

        let rules = &self.0;
        let mut text = ctx.parse_ctx.buffers.byte_vec();
        match &*ctx.target.path {
            path if path == "*" || rules.keeps_path() => {
                text.extend_from_slice(ctx.target.path.forwarded().as_bytes());
            }
            path => {
                rules.write_path(path, &ctx.with_head(head), &mut text);
                if !is_plain_path(&text) || !text.starts_with(b"/") {
                    make_canonical(&mut text, path)?;
                }
            }
        }
        rules.query.write(ctx.target.query, &ctx.with_head(head), &mut text);
        let mut rewritten = ctx.parse_ctx.buffers.head();
        rewritten.start_request(ctx.request.method_text, &*text);
        if let Some(host) = &rules.host {
            text.clear();
            host.write(&ctx.with_head(head), &mut text);
            let is_host = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(byte);
            if text.is_empty() || !text.iter().all(is_host) {
                return Err(Reason::BadHost.into());
            }
            rewritten.add("host", &*text);
            head.remove("host");
        }
        rewritten.append(head);
        std::mem::swap(head, &mut rewritten);
        Ok(Flow::Continue)
    }
}

/// Checks the path that the rules have made of `before`.
pub(crate) fn make_canonical(text: &mut Vec<u8>, before: &str) -> Result<(), Reason> {
    let path = str::from_utf8(text).map_err(|_| Reason::BadTarget)?;
    // Resolving a `..` at this point, here or in the target, would escape the prefix that the rules
    // gave the path.
    if may_traverse(path) && path != before {
        return Err(Reason::BadTarget);
    }
    if let Cow::Owned(canonical) = canonical_path(path)? {
        text.clear();
        text.extend_from_slice(canonical.as_bytes());
    }
    Ok(())
}
