//! Builds the subrequests for `forward_auth` and `external`, and applies the headers of their
//! responses.

use evenkeel_config::{AuthCache, ForwardAuth, Subrequests};
use evenkeel_http_filters::{TemplateValues as _, Variable};
use evenkeel_http1::{FieldKind, Head, add_forwarded};
use evenkeel_net::Pooled;

use super::RequestContext;

/// The subrequests to send before a request is forwarded.
#[derive(Debug)]
pub(crate) struct PendingSubrequests {
    /// For `forward_auth`.
    pub(crate) auth: Option<AuthSubrequest>,
    /// For `external`: the request head, without the fields about the body.
    pub(crate) external: Option<Pooled<Head>>,
}

/// A subrequest to an authentication service.
#[derive(Debug)]
pub(crate) struct AuthSubrequest {
    pub(crate) head: Pooled<Head>,
    /// Everything that the decision may depend on, if it may be cached.
    pub(crate) cache_key: Option<Pooled<Vec<u8>>>,
}

/// These headers select content and do not identify the client.
const CONDITIONAL_HEADERS: [&str; 6] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "if-range", "range"];
const METHOD_HEADER: &str = "X-Forwarded-Method";
const URI_HEADER: &str = "X-Forwarded-Uri";
/// The header that says whether an external filter gets the whole body.
pub(crate) const BODY_HEADER: &str = "x-evenkeel-body";

impl PendingSubrequests {
    /// Returns `None` if the route has no such services.
    pub(super) fn new(config: &Subrequests, ctx: &RequestContext<'_>) -> Option<Box<Self>> {
        let Subrequests { forward_auth, external, .. } = config;
        if forward_auth.is_none() && external.is_none() {
            return None;
        }
        let auth = forward_auth.as_ref().map(|auth| AuthSubrequest {
            head: write_subrequest_head(ctx, "GET", &auth.path),
            cache_key: auth.cache.as_ref().and_then(|cache| cache_key(auth, cache, ctx)),
        });
        let external =
            external.as_ref().map(|external| write_subrequest_head(ctx, "POST", &external.path));
        Some(Box::new(Self { auth, external }))
    }
}

/// Writes a subrequest head that describes the client's request.
fn write_subrequest_head(ctx: &RequestContext<'_>, method: &str, path: &str) -> Pooled<Head> {
    let mut head = ctx.parse_ctx.buffers.head();
    let out = &mut *head;
    out.start_request(method, path);
    let request = ctx.request;
    let (forwarding, skip) = ctx.forwarding();
    if request.fields.get(FieldKind::Host).is_none() {
        out.add("host", request.host.as_bytes());
    }
    let skip = skip.with(FieldKind::ContentLength).with(FieldKind::Expect).with(FieldKind::Trailer);
    out.add_received(&request.fields, skip);
    let parts = ctx.route_match.filters(ctx.parse_ctx.view);
    out.remove_if(|line| {
        CONDITIONAL_HEADERS.iter().any(|name| line.is(name))
            || [METHOD_HEADER, URI_HEADER, BODY_HEADER].iter().any(|name| line.is_read_as(name))
            || parts.is_some_and(|parts| {
                parts.identity_headers.iter().any(|name| line.is_read_as(name))
            })
    });
    add_forwarded(out, &request.fields, &forwarding);
    if let Some(identity) = ctx.parse_ctx.tls.and_then(|tls| tls.identity.as_ref()) {
        out.add_lines(identity.as_bytes());
    }
    out.add(METHOD_HEADER, request.method_text.as_bytes());
    let query = ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default();
    // The path by which the route was chosen, however it was written.
    out.add(URI_HEADER, format!("{}{query}", ctx.target.path).as_bytes());
    head
}

/// Returns `None` if the request has none of the headers that identify its user: any other key
/// could be shared by different users.
fn cache_key(
    auth: &ForwardAuth,
    cache: &AuthCache,
    ctx: &RequestContext<'_>,
) -> Option<Pooled<Vec<u8>>> {
    let mut out = ctx.parse_ctx.buffers.byte_vec();
    // Prefix each part with its length, so that different requests cannot produce the same key.
    let add = |out: &mut Vec<u8>, part: &[u8]| {
        out.extend_from_slice(&part.len().to_le_bytes());
        out.extend_from_slice(part);
    };
    let rule = [auth.pool.as_str(), &auth.path, &auth.copy_headers.join(",")];
    let url = [ctx.request.method_text, ctx.scheme(), ctx.request.host, &ctx.target.path];
    rule.iter().chain(&url).for_each(|part| add(&mut out, part.as_bytes()));
    add(&mut out, ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default().as_bytes());
    let mut client = Vec::new();
    ctx.write(&Variable::ClientIp, &mut client);
    add(&mut out, &client);
    let identity = ctx.parse_ctx.tls.and_then(|tls| tls.identity.as_ref());
    add(&mut out, identity.map(String::as_bytes).unwrap_or_default());
    // A cached decision must not outlive the settings that it was cached under.
    add(&mut out, &cache.ttl.as_nanos().to_le_bytes());
    let mut has_identity = false;
    for name in &cache.by {
        let values = || ctx.request.fields.find_all(name);
        has_identity |= values().next().is_some();
        add(&mut out, name.as_bytes());
        add(&mut out, &values().count().to_le_bytes());
        values().for_each(|value| add(&mut out, value));
    }
    has_identity.then_some(out)
}

/// The fields of a response head that have one of these names.
pub(crate) fn named_fields(response: &Head, names: &[impl AsRef<str>]) -> Head {
    let mut fields = Head::default();
    fields.append_if(response, |own| names.iter().any(|name| own.is(name.as_ref())));
    fields
}

/// Removes all headers with these names from a head, regardless of their origin, and adds `fields`.
pub(crate) fn replace_headers(names: &[Box<str>], fields: &Head, head: &mut Head) {
    head.remove_if(|own| names.iter().any(|name| own.is_read_as(name)));
    head.append(fields);
}
