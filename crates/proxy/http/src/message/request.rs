//! A client request: parsing, routing and rewriting.
//!
//! 1. *Parse*: `http1` parses the client's bytes into a borrowed view, or returns an error.
//! 2. *Route* ([`routing`]): finds the canonical path and the route. Copies nothing.
//! 3. *Write* ([`upstream_head`]): writes the head for the target, which the route's filters check
//!    and edit. The client's bytes are consumed only after this step.

mod agent_hop;
pub(crate) mod choices;
pub(crate) mod explain;
mod hidden_fields;
mod routing;
mod source;
mod upstream_head;

use std::ops::Range;

use evenkeel_config::{HttpSettings, LineFormat, LogField, LogFields};
use evenkeel_http1::{
    FieldKind, Framing, Head, HeadLimits, HeaderScratch, Method, ParseProgress, ParseStatus,
    RequestHead, Version, parse_request,
};
use evenkeel_net::{Buffer, BufferPool, Pooled};
use evenkeel_state::{AffinityKey, ListenerView, Pool, SplitDraw};
use evenkeel_tunnel_transport::websocket::{self, AcceptKey};
use evenkeel_types::Reason;

use crate::body::endpoints::Message;
use crate::body::filter_chain::BodyFilters;
use crate::failpoint;
use crate::filters::{
    FilterChain, FilterState, KeptRequest, Phase, RequestContext, WatchedRequest,
};
use crate::message::grpc::GrpcCall;
use crate::message::lasting_request::LastingRequest;
use crate::message::request_context::{ParseContext, RequestClient, RouteMatch, prefers_html};
use crate::message::route_input::ReceivedRequest;
use crate::telemetry::trace::{self, Trace};

/// A parsed request. It owns its data, because the bytes it was parsed from have been consumed.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) version: Version,
    /// The framing of the part of the body that is still to be read.
    pub(crate) framing: Framing,
    pub(crate) keep_alive: bool,
    /// No more bytes are expected: the client sends no further request, and there is no body, after
    /// which old clients send a stray CRLF (RFC 9112 §2.2).
    pub(crate) is_last: bool,
    pub(crate) upgrade: bool,
    /// For a WebSocket of an HTTP/2 client: the `Sec-WebSocket-Accept` that the target must send.
    pub(crate) websocket_accept: Option<AcceptKey>,
    /// The client may wait for `100 (Continue)` before it sends the body.
    pub(crate) expects_continue: bool,
    /// The client authenticates the connection rather than the request (NTLM, Negotiate; RFC 4559
    /// §6).
    pub(crate) connection_auth: Option<ConnectionAuth>,
    pub(crate) prefers_html: bool,
    /// Set if the request is a gRPC call.
    pub(crate) grpc: Option<GrpcCall>,
    pub(crate) client: RequestClient,
    pub(crate) route_match: RouteMatch,
    /// The index of the pool, if the route has several.
    pub(crate) pool_index: usize,
    /// The request's place in its route's split.
    pub(crate) split_draw: SplitDraw,
    /// The affinity key, if the pool's affinity is based on the request.
    pub(crate) affinity_key: Option<AffinityKey>,
    /// The results of the route's filters.
    pub(crate) filter_state: FilterState,
    /// A redirect location that depends on the request, or the response to an ACME challenge.
    pub(crate) response_text: Option<String>,
    /// The head for the target.
    pub(crate) outgoing: Pooled<Head>,
    /// The body, if all of it arrived with the head.
    pub(crate) body: Option<Pooled<Vec<u8>>>,
    /// The filters of the body. If one changes its length, the head must say so.
    pub(crate) body_filters: BodyFilters,
    /// Nothing of the body is lost, so the request can be sent again.
    pub(crate) is_replayable: bool,
    /// The request's trace, if tracing or the access log needs it.
    pub(crate) trace: Option<Trace>,
    /// Set if the access log is on, the request is reported as a span, or a filter observes it.
    pub(crate) logged: Option<LoggedRequest>,
    /// Set for a WebSocket or an event stream.
    pub(crate) lasting: Option<LastingRequest>,
}

impl Request {
    /// A request of the proxy's own, which has no route and no body yet.
    pub(crate) fn new(method: Method, outgoing: Pooled<Head>) -> Self {
        Self {
            method,
            version: Version::Http11,
            framing: Framing::None,
            keep_alive: true,
            is_last: false,
            upgrade: false,
            websocket_accept: None,
            expects_continue: false,
            connection_auth: None,
            prefers_html: false,
            grpc: None,
            client: RequestClient::default(),
            route_match: RouteMatch::Default,
            pool_index: 0,
            split_draw: SplitDraw::default(),
            affinity_key: None,
            filter_state: FilterState::default(),
            response_text: None,
            outgoing,
            body: None,
            body_filters: BodyFilters::default(),
            is_replayable: true,
            trace: None,
            logged: None,
            lasting: None,
        }
    }
}

/// The parts of a request that the access log needs: method, host, request target and the
/// configured headers, in one allocation.
#[derive(Debug)]
pub(crate) struct LoggedRequest {
    bytes: Pooled<Vec<u8>>,
    method_end: usize,
    host_end: usize,
    target_end: usize,
    /// Where each of [`LogField::OF_REQUEST`] is, if it is wanted and present.
    fields: [Option<Range<usize>>; LogField::OF_REQUEST.len()],
    /// Where the configured headers are, and the format in which they were written.
    headers: Option<(LineFormat, usize)>,
    /// Where `tracestate` and a trusted `X-Forwarded-Host` are, for a span.
    span_fields: [Range<u32>; 2],
}

impl LoggedRequest {
    /// Without any header, for a request that was not logged when it arrived.
    pub(crate) fn of_received(received: &ReceivedRequest, buffers: &BufferPool) -> Self {
        let head = &received.head;
        let mut bytes = buffers.byte_vec();
        bytes.extend_from_slice(head.method().as_bytes());
        let method_end = bytes.len();
        bytes.extend_from_slice(head.get("host").unwrap_or_default());
        let host_end = bytes.len();

        bytes.extend_from_slice(head.target().as_bytes());
        if !received.query.is_empty() {
            bytes.push(b'?');
            bytes.extend_from_slice(&received.query);
        }
        let target_end = bytes.len();
        let (fields, span_fields) = Default::default();
        Self { bytes, method_end, host_end, target_end, fields, headers: None, span_fields }
    }

    pub(crate) fn method(&self) -> &[u8] {
        &self.bytes[..self.method_end]
    }

    pub(crate) fn host(&self) -> &[u8] {
        &self.bytes[self.method_end..self.host_end]
    }

    pub(crate) fn target(&self) -> &[u8] {
        &self.bytes[self.host_end..self.target_end]
    }

    /// The client's `tracestate`, and the host that a trusted proxy reports. Either may be empty.
    pub(crate) fn span_fields(&self) -> [&[u8]; 2] {
        self.span_fields.clone().map(|range| &self.bytes[range.start as usize..range.end as usize])
    }

    pub(crate) fn field(&self, field: LogField) -> Option<&[u8]> {
        self.fields[field as usize].clone().map(|range| &self.bytes[range])
    }
}

impl LoggedRequest {
    /// Appends the fields of custom filters to the configured headers, which are the last bytes.
    pub(crate) fn add_fields(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Option<LineFormat>) {
        let end = self.bytes.len();
        match (write(&mut self.bytes), self.headers) {
            (Some(format), None) => self.headers = Some((format, end)),
            (Some(format), Some((written, _))) if format == written => {}
            // A reload has changed the format.
            _ => self.bytes.truncate(end),
        }
    }

    /// The configured headers, preformatted as part of a log line, and its format.
    pub(crate) fn headers(&self) -> Option<(LineFormat, &[u8])> {
        self.headers.map(|(format, begin)| (format, &self.bytes[begin..]))
    }
}

/// The request header that a log field is read from.
pub(crate) fn header_name(field: LogField) -> &'static str {
    match field {
        LogField::UserAgent => "user-agent",
        LogField::Referer => "referer",
        LogField::RequestId => "x-request-id",
        // These do not come from a header.
        LogField::Ja4
        | LogField::Proxy
        | LogField::UniqueId
        | LogField::Country
        | LogField::Asn
        | LogField::User => "",
    }
}

impl ParseContext<'_> {
    /// Reads a request from the buffer; `None` if more bytes are needed, or if the request must
    /// first wait for [`ParseContext::reread`].
    pub(crate) fn read(
        &self,
        buffer: &mut Buffer,
        progress: &mut ParseProgress,
        scratch: &mut HeaderScratch,
    ) -> Result<Option<Request>, Reason> {
        let mut slot = None;
        self.read_into(&mut slot, buffer, progress, scratch)?;
        Ok(slot)
    }

    /// Like [`read`](Self::read), into an empty `slot`: a request is too large to be moved cheaply.
    pub(crate) fn read_into(
        &self,
        slot: &mut Option<Request>,
        buffer: &mut Buffer,
        progress: &mut ParseProgress,
        scratch: &mut HeaderScratch,
    ) -> Result<(), Reason> {
        let http = &self.view.http.settings;
        let limits = &request_limits(http);
        let ParseStatus::Complete(mut request) =
            parse_request(buffer.filled(), limits, progress, scratch)?
        else {
            return Ok(());
        };
        failpoint::check(&request.fields);
        let [before_routing, after_routing] = &mut [None, None];
        self.hide_dropped_fields(&mut request, before_routing);
        let client = self.client_of(&request);
        let (target, route_match) =
            routing::resolve(self, &request, client.addr(self.client).ip())?;
        self.hide_identity_headers(&mut request, after_routing, route_match);
        let trace = match self.hand_over {
            Some(kept) => kept.trace,
            None => Trace::of(self.worker, self.view, self.log_fields.is_some(), &request),
        };
        let mut ctx = RequestContext::new(self, &request, &target, client, route_match, trace);
        let mut split_draw = SplitDraw::default();
        let pool_index = routing::select_pool(&ctx, &mut split_draw);
        ctx.pool_index = pool_index;
        let mut outgoing = self.buffers.head();
        upstream_head::write_end_to_end(&mut outgoing, &ctx);
        let mut filter_state = FilterState::default();
        if let Some(chain) = FilterChain::of(route_match, self.view) {
            chain.request_head(&ctx, &mut outgoing, &mut filter_state);
            if self.reread.is_pending() {
                return Ok(());
            }
            if chain.has(Phase::NextRoute) {
                KeptRequest::keep(&ctx, &buffer.filled()[..request.head_len], &mut filter_state);
            }
        }
        let response_text = routing::response_text(&ctx, &outgoing)?;
        upstream_head::write_hop_by_hop(&mut outgoing, &ctx);
        let whole_body = whole_body(&request, buffer.filled());
        let framing = if whole_body.is_some() { Framing::None } else { request.framing };
        let taken = request.head_len + whole_body.map_or(0, <[u8]>::len);
        let is_malformed =
            target.path.is_unresolved() && matches!(route_match, RouteMatch::Reject(_));
        *slot = Some(Request {
            method: request.method,
            version: request.version,
            framing,
            keep_alive: request.keep_alive && !is_malformed,
            is_last: !request.keep_alive && request.framing == Framing::None,
            upgrade: request.upgrade.is_some(),
            websocket_accept: if self.is_stream { websocket_accept_of(&request) } else { None },
            expects_continue: request.expect_continue,
            connection_auth: if request.kinds.has(FieldKind::Authorization) {
                connection_auth(request.fields.values(FieldKind::Authorization))
            } else {
                None
            },
            prefers_html: request.fields.get(FieldKind::Accept).is_some_and(prefers_html),
            grpc: GrpcCall::of(&request),
            client,
            route_match,
            pool_index,
            split_draw,
            affinity_key: affinity_key_of(route_match.pool(self.view, pool_index), &ctx),
            filter_state,
            response_text,
            outgoing,
            body: whole_body.map(|bytes| {
                let mut body = self.buffers.byte_vec();
                body.extend_from_slice(bytes);
                body
            }),
            body_filters: BodyFilters::default(),
            is_replayable: true,
            trace,
            logged: trace::fields_to_keep(self.log_fields, trace)
                .map(|fields| logged_request(self.buffers.byte_vec(), &ctx, fields)),
            lasting: ctx.is_lasting.then(|| LastingRequest::copy(&request)),
        });
        buffer.consume(taken);
        Ok(())
    }
}

fn affinity_key_of(pool: Option<&Pool>, ctx: &RequestContext<'_>) -> Option<AffinityKey> {
    let pool = pool.filter(|pool| pool.reads_requests)?;
    pool.affinity_key(&ctx.request.fields).or_else(|| routing::hash_key(&pool.config.hash_by, ctx))
}

/// How an authentication scheme depends on the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionAuth {
    /// One request is enough, but an HTTP/1 target may remember its user (Kerberos).
    SingleRequest,
    /// It takes several requests on one connection, which HTTP/2 cannot provide (NTLM).
    Handshake,
}

impl Request {
    /// The parts of the request for the target that are in memory.
    #[inline]
    pub(crate) fn message(&self) -> Message<'_> {
        Message { head: &self.outgoing, body: self.body.as_deref().map_or(&[], Vec::as_slice) }
    }

    #[inline]
    pub(crate) fn watched<'r>(&'r self, view: &'r ListenerView) -> WatchedRequest<'r> {
        let Self { route_match, client, .. } = *self;
        let lasting = self.lasting.as_ref();
        WatchedRequest { view, route_match, client, state: &self.filter_state, lasting }
    }

    /// Credentials added by a header rule, a filter or an external service pin the upstream
    /// connection to the client, just as the client's own credentials do.
    pub(crate) fn detect_added_connection_auth(&mut self) {
        let added = connection_auth(self.outgoing.get_all("authorization"));
        self.connection_auth = self.connection_auth.max(added);
    }
}

fn connection_auth<'c>(credentials: impl Iterator<Item = &'c [u8]>) -> Option<ConnectionAuth> {
    /// The part of `NTLMSSP` that fills complete Base64 groups.
    const NTLM_TOKEN: &[u8] = b"TlRMTVNT";
    let of = |credentials: &[u8]| {
        let mut words = credentials.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let scheme = words.next()?;
        ["ntlm", "negotiate", "kerberos"]
            .iter()
            .find(|name| scheme.eq_ignore_ascii_case(name.as_bytes()))?;
        let is_ntlm = words.next().is_some_and(|token| token.starts_with(NTLM_TOKEN));
        Some(if is_ntlm { ConnectionAuth::Handshake } else { ConnectionAuth::SingleRequest })
    };
    // There should be only one. If there are several, the target may use any of them.
    credentials.filter_map(of).max()
}

fn websocket_accept_of(request: &RequestHead<'_>) -> Option<AcceptKey> {
    request.upgrade?;
    request.fields.find("sec-websocket-key").map(websocket::accept_key)
}

/// A body that has arrived completely goes out with the head in one write, and can be sent again if
/// need be.
fn whole_body<'b>(request: &RequestHead<'_>, received: &'b [u8]) -> Option<&'b [u8]> {
    let Framing::Length(length) = request.framing else { return None };
    received[request.head_len..].get(..usize::try_from(length).ok()?)
}

fn logged_request(
    mut bytes: Pooled<Vec<u8>>,
    ctx: &RequestContext<'_>,
    wanted: LogFields,
) -> LoggedRequest {
    let RequestContext { request, target, .. } = ctx;
    bytes.extend_from_slice(request.method_text.as_bytes());
    let method_end = bytes.len();
    bytes.extend_from_slice(request.host.as_bytes());
    let host_end = bytes.len();
    bytes.extend_from_slice(target.path.as_bytes());
    if let Some(query) = target.query {
        bytes.push(b'?');
        bytes.extend_from_slice(query.as_bytes());
    }
    let target_end = bytes.len();
    let fields = LogField::OF_REQUEST.map(|field| {
        let find = || match field {
            LogField::RequestId => ctx.known_request_id(),
            _ => request.fields.find(header_name(field)),
        };
        let value = if wanted.has(field) { find() } else { None };
        value.map(|value| {
            let begin = bytes.len();
            bytes.extend_from_slice(value);
            begin..bytes.len()
        })
    });
    let trace = ctx.trace.filter(Trace::is_reported);
    let span_fields = [
        ("tracestate", trace.is_some_and(|trace| trace.parent.is_some())),
        ("x-forwarded-host", trace.is_some() && ctx.parse_ctx.trusts_peer()),
    ]
    .map(|(name, is_wanted)| {
        let begin = bytes.len();
        if is_wanted {
            for (index, value) in request.fields.find_all(name).enumerate() {
                bytes.extend((index > 0).then_some(b','));
                bytes.extend_from_slice(value);
            }
        }
        begin as u32..bytes.len() as u32
    });
    let begin = bytes.len();
    let headers =
        ctx.parse_ctx.worker.log.write_headers(&mut bytes, |name| request.fields.find(name));
    LoggedRequest {
        bytes,
        method_end,
        host_end,
        target_end,
        fields,
        headers: headers.map(|format| (format, begin)),
        span_fields,
    }
}

/// Limits on what a client sends, other than its body.
pub(crate) fn request_limits(http: &HttpSettings) -> HeadLimits {
    HeadLimits {
        head_bytes: http.max_head_bytes as usize,
        headers: usize::from(http.max_headers),
        target_bytes: http.max_target_bytes as usize,
    }
}

#[cfg(test)]
mod tests;
