//! Subrequests that ask another service about a client's request.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::{FieldKind, Head, Method, add_forwarded};
use evenkeel_net::Pooled;
use evenkeel_types::PoolName;

use crate::body::endpoints::Message;
use crate::filters::access::credentials::identity_header_names;
use crate::filters::{CompileContext, Interrupt, RequestContext, SuspendedRequest};
use crate::upstream::subrequest::{Subrequest, SubrequestResponse};

/// The maximum body size of a response. At most it is an error or login page for the client.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// These headers select content and do not identify the client.
const CONDITIONAL_HEADERS: [&str; 6] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "if-range", "range"];
const METHOD_HEADER: &str = "X-Forwarded-Method";
const URI_HEADER: &str = "X-Forwarded-Uri";
/// The header that says whether a service gets the whole body.
pub(super) const BODY_HEADER: &str = "x-evenkeel-body";

/// A service that decides about requests.
#[derive(Debug)]
pub(super) struct Service {
    pool: PoolName,
    path: Box<str>,
    timeout: Duration,
    /// The service does not get these from the client.
    identity_headers: Vec<Box<str>>,
}

impl Service {
    pub(super) fn new(
        pool: &PoolName,
        path: &str,
        timeout: Duration,
        ctx: &CompileContext<'_>,
    ) -> Self {
        let identity_headers = identity_header_names(ctx);
        Self { pool: pool.clone(), path: path.into(), timeout, identity_headers }
    }

    /// A subrequest head that describes the client's request.
    pub(super) fn head(&self, method: &str, ctx: &RequestContext<'_>) -> Pooled<Head> {
        let mut head = ctx.parse_ctx.buffers.head();
        head.start_request(method, &*self.path);
        let request = ctx.request;
        let (forwarding, skip) = ctx.forwarding();
        if request.fields.get(FieldKind::Host).is_none() {
            head.add("host", request.host);
        }
        let skip =
            skip.with(FieldKind::ContentLength).with(FieldKind::Expect).with(FieldKind::Trailer);
        head.add_received(&request.fields, skip);
        head.remove_if(|own| {
            CONDITIONAL_HEADERS.iter().any(|name| own.is(name))
                || [METHOD_HEADER, URI_HEADER, BODY_HEADER].iter().any(|name| own.is_read_as(name))
                || self.identity_headers.iter().any(|name| own.is_read_as(name))
        });
        add_forwarded(&mut head, &request.fields, &forwarding);
        if let Some(identity) = ctx.parse_ctx.tls.and_then(|tls| tls.identity.as_ref()) {
            head.add_lines(identity.as_bytes());
        }
        head.add(METHOD_HEADER, request.method_text);
        let query = ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default();
        // The path by which the route was chosen, however it was written.
        head.add(URI_HEADER, format!("{}{query}", ctx.target.path));
        head
    }

    /// Returns `Ok(None)` if there is no valid response.
    pub(super) async fn send(
        &self,
        method: Method,
        message: Message<'_>,
        request: &mut SuspendedRequest<'_>,
    ) -> Result<Option<SubrequestResponse>, Interrupt> {
        let SuspendedRequest { shared, worker, client, .. } = *request;
        let subrequest = Subrequest { shared, worker, client, pool: &self.pool, method, message };
        Ok(request.wait(subrequest.send(self.timeout, MAX_RESPONSE_BYTES)).await?.ok())
    }

    /// For `explain`.
    pub(super) fn describe(&self) -> String {
        format!("a service in the pool {} decides; explain does not call it", self.pool)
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
