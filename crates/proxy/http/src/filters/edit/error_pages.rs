//! `errors`: configured pages for our own errors, and optionally for those of targets.

use std::sync::Arc;

use evenkeel_config::{ErrorPages, InheritedSetting, Page};
use evenkeel_http_filters::{TemplateValues as _, Variable};
use evenkeel_http1::{FieldKind, Head};
use evenkeel_net::Pooled;
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Filter, FilterChain, FilterState, Flow, Phase, RequestContext, ResponseInfo,
    Stop,
};
use crate::message::html::push_escaped;
use crate::message::request_context::prefers_html;
use crate::sources::source::{GeneratedResponse, Source};

/// The placeholders for parts of the request.
const REQUEST_VALUES: [(&str, Variable); 5] = [
    ("method", Variable::Method),
    ("host", Variable::Host),
    ("path", Variable::Path),
    ("client_ip", Variable::ClientIp),
    ("request_id", Variable::RequestId),
];
/// These describe the body that a page replaces, as do all that begin with `content-`.
const BODY_HEADERS: [&str; 5] = ["etag", "last-modified", "digest", "repr-digest", "trailer"];

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let own = &ctx.policies_or_listeners().errors;
    let inherited = ctx.http.policies.errors.on().filter(|_| *own != InheritedSetting::Off);
    let tables: Vec<_> = own.on().into_iter().chain(inherited).cloned().collect();
    let replaces = tables.iter().find_map(|table| table.replace).unwrap_or(false);
    (!tables.is_empty()).then(|| Box::new(ErrorPagesFilter { tables, replaces }) as _)
}

/// The page for a rejected request, if its route has one and its client prefers HTML.
pub(crate) fn error_page(
    chain: &FilterChain,
    status: u16,
    reason: Reason,
    state: &FilterState,
) -> Option<String> {
    let RequestValues(values) = state.get()?;
    chain.find::<ErrorPagesFilter>()?.render(status, Some(reason), values)
}

/// The page for a request that could not be parsed.
pub(crate) fn page_without_request(chain: &FilterChain, reason: Reason) -> Option<String> {
    chain.find::<ErrorPagesFilter>()?.render(reason.status(), Some(reason), &Head::default())
}

#[derive(Debug)]
struct ErrorPagesFilter {
    /// That of the route, then that of the listener.
    tables: Vec<Arc<ErrorPages>>,
    replaces: bool,
}

/// The [`REQUEST_VALUES`] by name. It exists only if the client prefers HTML.
struct RequestValues(Pooled<Head>);

impl ErrorPagesFilter {
    fn find(&self, status: u16, reason: Option<Reason>) -> Option<&Page> {
        if status < 400 {
            return None;
        }
        self.tables.iter().find_map(|table| table.find(status, reason))
    }

    /// Fills in the placeholders. Any other text in braces stays, since scripts may have some.
    fn render(&self, status: u16, reason: Option<Reason>, request: &Head) -> Option<String> {
        let page = str::from_utf8(&self.find(status, reason)?.content).ok()?;
        let status = status.to_string();
        let value = |name: &str| match name {
            "status" => Some(&*status),
            "reason" => Some(reason.map_or("", Reason::as_str)),
            "message" => Some(reason.map_or("", Reason::meaning)),
            _ if REQUEST_VALUES.iter().all(|(known, _)| *known != name) => None,
            _ => str::from_utf8(request.get(name).unwrap_or_default()).ok(),
        };
        let mut parts = page.split("{{");
        let mut out = parts.next()?.to_owned();
        for part in parts {
            match part.split_once("}}").and_then(|(name, rest)| Some((value(name.trim())?, rest))) {
                Some((value, rest)) => {
                    push_escaped(&mut out, value);
                    out.push_str(rest);
                }
                None => out.extend(["{{", part]),
            }
        }
        Some(out)
    }
}

impl Filter for ErrorPagesFilter {
    fn phases(&self) -> &'static [Phase] {
        match self.replaces {
            true => &[Phase::RequestHead, Phase::Replacement, Phase::ResponseHead],
            false => &[Phase::RequestHead],
        }
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if ctx.request.fields.get(FieldKind::Accept).is_some_and(prefers_html) && !ctx.is_grpc() {
            let mut values = ctx.parse_ctx.buffers.head();
            for (name, variable) in &REQUEST_VALUES {
                values.add_with(name, |out| ctx.write(variable, out));
            }
            state.insert(ctx.parse_ctx.worker_state, RequestValues(values));
        }
        Ok(Flow::Continue)
    }

    fn replacement(&self, head: &Head, state: &mut FilterState) -> Option<Source<'_>> {
        let RequestValues(values) = state.get()?;
        let page = self.render(head.status(), None, values)?;

        // Other fields stay, such as a cookie or a challenge.
        let mut head = head.clone();
        head.remove_if(|own| {
            own.begins_with("content-") || BODY_HEADERS.iter().any(|name| own.is(name))
        });
        head.add("content-type", "text/html; charset=utf-8");

        Some(Source::Generated(Box::new(GeneratedResponse { head, body: page.into_bytes() })))
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, _: &FilterState) {
        if response.origin.is_from_target() && self.find(head.status(), None).is_some() {
            head.add("vary", "accept");
        }
    }
}
