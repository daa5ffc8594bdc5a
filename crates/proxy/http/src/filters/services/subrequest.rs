//! Subrequests that ask another service about a client's request.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::HeaderPatterns;
use evenkeel_http_filters::{HeaderRules, Variable};
use evenkeel_http1::{FieldName, ForwardingInfo, Head, Method, add_forwarded, write_ip};
use evenkeel_net::Pooled;
use evenkeel_types::{PoolName, Reason};

use crate::body::endpoints::Message;
use crate::filters::{CompileContext, Interrupt, RequestContext, SuspendedRequest};
use crate::upstream::subrequest::{Subrequest, SubrequestResponse};

/// The maximum body size of a response. At most it is an error or login page for the client.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Replaces the listener's loop mark, since the service may be behind the same listener. A real loop
/// ends at the limit on the number of marks.
pub(super) const SUBREQUEST_MARK: &str = "_ek0000000000000000";
/// These headers select or frame content and do not identify the client.
const CONTENT_HEADERS: [&str; 10] = [
    "if-match",
    "if-none-match",
    "if-modified-since",
    "if-unmodified-since",
    "if-range",
    "range",
    "content-length",
    "expect",
    "trailer",
    "max-forwards",
];
/// The headers in which we describe the request.
const OWN_HEADERS: [&str; 8] = [
    "host",
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    METHOD_HEADER,
    URI_HEADER,
    BODY_HEADER,
];
/// The headers in which other proxies describe it, and which some services prefer to ours.
const FOREIGN_HEADERS: [&str; 11] = [
    "x-original-url",
    "x-original-uri",
    "x-original-method",
    "x-original-host",
    "x-original-forwarded-for",
    "x-rewrite-url",
    "x-forwarded-prefix",
    "x-forwarded-server",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    REAL_IP_HEADER,
];
const REAL_IP_HEADER: &str = "x-real-ip";
pub(super) const METHOD_HEADER: &str = "X-Forwarded-Method";
pub(super) const URI_HEADER: &str = "X-Forwarded-Uri";
/// The header that says whether a service gets the whole body.
pub(super) const BODY_HEADER: &str = "x-evenkeel-body";

/// A service that decides about requests.
#[derive(Debug)]
pub(super) struct Service {
    pool: PoolName,
    path: Box<str>,
    timeout: Duration,
    /// The service gets these as the client sent them.
    credentials: HeaderPatterns,
    /// The fields of the target's head that the service does not get, indexed by the length of their names.
    omitted: Vec<Vec<&'static str>>,
    /// The headers into which rules write the request's path, such as `x-original-url`.
    path_headers: Vec<Box<str>>,
}

impl Service {
    pub(super) fn new(
        pool: &PoolName,
        path: &str,
        timeout: Duration,
        credentials: &[Box<str>],
        ctx: &CompileContext<'_>,
    ) -> Self {
        let HeaderRules { set, add, .. } = &ctx.policies_or_listeners().request;
        let foreign =
            FOREIGN_HEADERS.into_iter().filter(|name| set.iter().all(|rule| *rule.0 != **name));
        let mut omitted: Vec<Vec<&str>> = Vec::new();
        for name in foreign.chain(CONTENT_HEADERS).chain(OWN_HEADERS) {
            omitted.resize_with(omitted.len().max(name.len() + 1), Vec::new);
            omitted[name.len()].push(name);
        }
        let credentials = credentials.iter().collect();

        let with_path = set
            .iter()
            .chain(add)
            .filter(|(_, value)| value.variables().any(|variable| *variable == Variable::Path));
        let path_headers = with_path.map(|(name, _)| name.clone()).collect();
        Self { pool: pool.clone(), path: path.into(), timeout, credentials, omitted, path_headers }
    }

    /// A subrequest head that describes a request: the URL and the client by which it was routed,
    /// and the headers of `edited`, which the target gets.
    pub(super) fn head(
        &self,
        method: &str,
        host: &str,
        ctx: &RequestContext<'_>,
        edited: &Head,
    ) -> Pooled<Head> {
        let mut head = ctx.parse_ctx.buffers.head();
        head.start_request(method, &*self.path);
        let request = ctx.request;
        head.add("host", host);
        head.append_if(edited, |name| !self.is_omitted(name) && !self.credentials.matches(name));
        append_client_fields(&mut head, ctx, &|name| {
            self.credentials.matches(name) && !self.is_omitted(name)
        });

        add_resolved_client(&mut head, ctx);
        let client = ctx.client_ip();
        if let (Some(client), Some(_), None) =
            (client, edited.get(REAL_IP_HEADER), head.get(REAL_IP_HEADER))
        {
            head.add_with(REAL_IP_HEADER, |out| write_ip(out, client));
        }
        head.add(METHOD_HEADER, request.method_text);
        // The path by which the route was chosen, however it was written.
        head.add_with(URI_HEADER, |out| {
            out.extend_from_slice(ctx.target.path.as_bytes());
            if let Some(query) = ctx.target.query {
                out.push(b'?');
                out.extend_from_slice(query.as_bytes());
            }
        });
        head
    }

    fn is_omitted(&self, field: FieldName<'_>) -> bool {
        let similar = self.omitted.get(field.as_bytes().len());
        similar.is_some_and(|names| names.iter().any(|name| field.is_read_as(name)))
    }

    /// A copy of `head` for each other path for which a server may take that of the request. The
    /// service's rules are unknown, so it has to decide about each.
    pub(super) fn variant_heads(
        &self,
        ctx: &RequestContext<'_>,
        head: &Head,
    ) -> Result<Vec<Head>, Reason> {
        let mut heads = Vec::new();
        for variant in ctx.target.path.variants()? {
            let query = ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default();
            let mut head = head.clone();
            for name in &self.path_headers {
                head.map_values(name, |value| {
                    // The query may repeat the path, and so may the `//host` of a URL.
                    let value = String::from_utf8_lossy(value);
                    let (url, rest) = value.split_at(value.find('?').unwrap_or(value.len()));
                    let (before, after) = url.rsplit_once(&*ctx.target.path)?;
                    Some([before, &variant, after, rest].concat().into_bytes())
                });
            }
            head.set(URI_HEADER, format!("{variant}{query}"));
            heads.push(head);
        }
        Ok(heads)
    }

    /// Whether a header of a subrequest is our description of the request, or one of the credentials.
    pub(super) fn is_own_or_credential(&self, name: FieldName<'_>) -> bool {
        OWN_HEADERS.iter().any(|own| name.is_read_as(own)) || self.credentials.matches(name)
    }

    /// Returns `Ok(None)` if there is no valid response.
    pub(super) async fn send(
        &self,
        method: Method,
        message: Message<'_>,
        request: &mut SuspendedRequest<'_>,
    ) -> Result<Option<SubrequestResponse>, Interrupt> {
        let subrequest = Subrequest {
            pool: &self.pool,
            method,
            message,
            timeout: self.timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
            is_safe: true,
        };
        let sender = request.subrequests;
        Ok(request.wait(sender.send(subrequest)).await?.ok())
    }

    /// For `explain`.
    pub(super) fn describe(&self) -> String {
        format!("a service in the pool {} decides; explain does not call it", self.pool)
    }
}

/// Adds the forwarding headers. A trusted proxy passes on what its client wrote, so they have only our
/// own conclusions.
pub(super) fn add_resolved_client(head: &mut Head, ctx: &RequestContext<'_>) {
    let (forwarding, _) = ctx.forwarding();
    let resolved = ForwardingInfo {
        client: ctx.client_ip(),
        proto: ctx.scheme(),
        trust: false,
        mark: SUBREQUEST_MARK,
        ..forwarding
    };
    add_forwarded(head, &ctx.request.fields, &resolved);
}

/// Appends the wanted fields as the client sent them. The cookies of `login` are then removed from the
/// whole head.
pub(super) fn append_client_fields(
    head: &mut Head,
    ctx: &RequestContext<'_>,
    is_wanted: &dyn Fn(FieldName<'_>) -> bool,
) {
    let (_, skip) = ctx.forwarding();
    for field in ctx.request.fields.iter().filter(|field| !field.hop && !skip.has(field.kind)) {
        if is_wanted(FieldName::new(field.name)) {
            head.add(str::from_utf8(field.name).unwrap_or_default(), field.value);
        }
    }

    if !ctx.parse_ctx.view.login_listeners.is_empty() {
        crate::filters::hide_login_cookies(head, ctx);
    }
}

/// Forwards `Set-Cookie` to the client, so that the service can renew a session.
pub(super) fn forward_cookies(response: &Head, request: &mut SuspendedRequest<'_>) {
    let fields = request.state.response_fields(&request.shared.buffers);
    fields.append_if(response, |name| name.is("set-cookie"));
}

/// The headers that a service has set or removed. Those of an earlier service are kept in the
/// request's state, because later services get them too.
#[derive(Debug)]
pub(super) struct HeaderEdits {
    /// In lower case.
    pub(super) removed: Arc<[Box<str>]>,
    pub(super) added: Head,
}

impl HeaderEdits {
    /// Removes headers regardless of their origin and spelling.
    pub(super) fn apply(&self, head: &mut Head) {
        head.remove_if(|own| self.removed.iter().any(|name| HeaderRules::removes(name, own)));
        head.append(&self.added);
    }
}
