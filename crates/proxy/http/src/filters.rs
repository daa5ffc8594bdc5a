//! Applies a route's policies to its requests. The order is fixed, and the same for all HTTP
//! versions:
//!
//! 1. [`prepare`], after routing: policies that may reject come first, cheap ones before expensive
//!    ones. They see the request as the client sent it.
//! 2. [`edit_request`], while the head for the target is written.
//! 3. [`edit_response`], for every response, whether local or from a target.
//!
//! Routes without policies skip this module: their `FilterPhases` is empty.

mod access_control;
mod basic_auth;
mod endpoint;
mod ext_auth;
mod jwt;
mod requirements;
mod rewrite;

use std::cell::OnceCell;
use std::io::Write as _;
use std::net::IpAddr;
use std::rc::Rc;

use evenkeel_config::ClientKey;
use evenkeel_http_filters::filter::FilterChainState;
use evenkeel_http_filters::{
    AcceptedEncoding, Cors, Preflight, TemplateValues, Variable, add_security_headers,
};
use evenkeel_http1::{
    FieldKind, FieldKinds, ForwardingInfo, Head, Method, RequestHead, cookie, write_ip,
};
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_state::{
    ConcurrencyPermit, EndpointPools, FilterPhases, PasswordCheck, RouteAction, RouteFilters,
    SplitDraw, VerifiedToken,
};
use evenkeel_types::Reason;

pub(crate) use self::ext_auth::{
    AuthSubrequest, BODY_HEADER, PendingSubrequests, named_fields, replace_headers,
};
use crate::message::grpc::GrpcCall;
use crate::message::request_context::{
    ParseContext, RequestClient, RequestTarget, RouteMatch, scheme,
};
use crate::telemetry::trace::Trace;
pub(crate) use endpoint::check_endpoint;
pub use requirements::RouteRequirement;
pub(crate) use requirements::requirements;
pub(crate) use rewrite::RewrittenUrl;

/// The results of the policies for a request, kept until the response is sent.
#[derive(Debug, Default)]
pub(crate) struct FilterState {
    /// A policy rejects the request, regardless of the route's action.
    pub(crate) rejection: Option<Reason>,
    /// A policy responds with this status and no body.
    pub(crate) local_status: Option<u16>,
    /// Fields to add to the response, whether local or from a target. `None` if the response
    /// is not edited.
    pub(crate) response_headers: Option<Pooled<Head>>,
    /// A copy of the request is to be sent elsewhere.
    pub(crate) is_mirrored: bool,
    /// The subrequests that must succeed before the request continues.
    pub(crate) subrequests: Option<Box<PendingSubrequests>>,
    /// Set if the route's filters get to see the request.
    pub(crate) custom_filters: Option<Box<FilterChainState>>,
    /// The content codings that the client accepts, if responses may be compressed.
    pub(crate) accepted_codings: Option<AcceptedEncoding>,
    /// The request's place in its route's split.
    pub(crate) split_draw: SplitDraw,
    /// The client's identity, if the request has a valid token.
    bearer: Option<Rc<VerifiedToken>>,
    /// A password check that must finish before the request continues.
    pub(crate) password_check: Option<PasswordCheck>,
    /// The request counts as in progress until this is dropped.
    permit: Option<ConcurrencyPermit>,
}

impl FilterState {
    /// Returns the reason if the request is rejected, and adds the authentication challenges.
    /// `check` must have finished.
    pub(crate) fn finish_rejection(
        &mut self,
        filters: &RouteFilters,
        buffers: &BufferPool,
    ) -> Option<Reason> {
        if let (Some(Reason::CredentialsMissing | Reason::CredentialsRefused), Some(passwords)) =
            (self.rejection, &filters.passwords)
        {
            basic_auth::write_challenge(
                passwords,
                self.response_headers.get_or_insert_with(|| buffers.head()),
            );
        }
        if let (Some(reason), Some(_)) = (self.rejection, &filters.tokens) {
            jwt::write_challenge(
                reason,
                self.response_headers.get_or_insert_with(|| buffers.head()),
            );
        }
        self.rejection
    }
}

/// A request as the client sent it, with the context that policies need.
pub(crate) struct RequestContext<'r> {
    pub(crate) parse_ctx: &'r ParseContext<'r>,
    pub(crate) request: &'r RequestHead<'r>,
    pub(crate) target: &'r RequestTarget<'r>,
    pub(crate) client: RequestClient,
    pub(crate) route_match: RouteMatch,
    /// The request's trace, if known.
    pub(crate) trace: Option<Trace>,
    /// What the groups of the route's regular expression match.
    groups: OnceCell<Vec<String>>,
    /// Generated on first use, unless the request has a usable id.
    id: OnceCell<[u8; 32]>,
}

impl<'r> RequestContext<'r> {
    pub(crate) fn new(
        parse_ctx: &'r ParseContext<'r>,
        request: &'r RequestHead<'r>,
        target: &'r RequestTarget<'r>,
        client: RequestClient,
        route_match: RouteMatch,
        trace: Option<Trace>,
    ) -> Self {
        Self {
            parse_ctx,
            request,
            target,
            client,
            route_match,
            trace,
            groups: OnceCell::new(),
            id: OnceCell::new(),
        }
    }

    fn group(&self, number: usize) -> &str {
        let groups = self.groups.get_or_init(|| {
            let RouteMatch::Route(index) = self.route_match else { return Vec::new() };
            let path = self
                .parse_ctx
                .view
                .config
                .routes()
                .get(index)
                .and_then(|route| route.when.path.as_ref());
            path.map(|path| path.groups(&self.target.path)).unwrap_or_default()
        });
        groups.get(number).map(String::as_str).unwrap_or_default()
    }

    /// The forwarding headers to send about the client, and the kinds of client headers to drop.
    #[inline]
    pub(crate) fn forwarding(&self) -> (ForwardingInfo<'r>, FieldKinds) {
        let parse_ctx = self.parse_ctx;
        let view = self.parse_ctx.view;
        let trust = parse_ctx.trusts_peer();
        let client = parse_ctx.client.ip();
        let proto = scheme(parse_ctx.has_tls());
        let host = self.request.host;
        let forwarding = ForwardingInfo { client, proto, host, trust, mark: &view.mark };
        let mut skip = forwarding.skip();
        if view.config.tls.as_ref().is_some_and(|tls| tls.clients.is_some()) {
            // The listener verifies client certificates itself, so its result replaces the headers
            // of a trusted proxy.
            skip = skip.with(FieldKind::ClientCert);
        }
        (forwarding, skip)
    }

    /// See [`ParseContext::client_of`].
    fn client_ip(&self) -> Option<IpAddr> {
        self.client.addr(self.parse_ctx.client).ip()
    }

    fn scheme(&self) -> &'static str {
        scheme(self.client.is_secure)
    }

    fn is_grpc(&self) -> bool {
        GrpcCall::of(self.request).is_some()
    }

    /// The id that was chosen for the request, or else the one that it came with.
    pub(crate) fn known_request_id(&self) -> Option<&[u8]> {
        self.id.get().map(|id| &id[..]).or_else(|| self.request.fields.find("x-request-id"))
    }

    /// The request's own id if it has a usable one, so that it stays the same over several proxies.
    fn request_id(&self) -> &[u8] {
        let is_usable = |id: &&[u8]| {
            (1..=MAX_ID_BYTES).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
        };
        let generate = || {
            let [low, high] = [(); 2].map(|()| self.parse_ctx.worker.random());
            let mut id = [0; 32];
            id.copy_from_slice([low, low >> 4, high, high >> 4].map(hex_digits).as_flattened());
            id
        };
        match self.id.get() {
            Some(generated) => generated,
            None => self
                .request
                .fields
                .find("x-request-id")
                .filter(is_usable)
                .unwrap_or_else(|| self.id.get_or_init(generate)),
        }
    }
}

/// The low half of each byte as a hexadecimal digit, all eight at once.
fn hex_digits(bits: u64) -> [u8; 8] {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let values = bits & (15 * ONES);
    let letters = (values + 6 * ONES) >> 4 & ONES;
    (values + u64::from(b'0') * ONES + letters * u64::from(b'a' - b'0' - 10)).to_le_bytes()
}

/// A longer id is replaced: it would be repeated in every log on the way.
const MAX_ID_BYTES: usize = 128;

/// Checks a request against the policies, and prepares their changes to the request and the
/// response. Returns the rewritten URL, if any.
pub(crate) fn prepare(
    filters: &RouteFilters,
    ctx: &RequestContext<'_>,
    filter_state: &mut FilterState,
) -> Option<RewrittenUrl> {
    let policies = &filters.policies;
    if filters.phases.has(FilterPhases::RESPONSE) {
        let lines =
            filter_state.response_headers.get_or_insert_with(|| ctx.parse_ctx.buffers.head());
        policies.response.add_to(lines, ctx);
        policies.response.add_vary(lines);
        if let Some(cors) = policies.cors.on() {
            let preflight = preflight(ctx.request);
            cors.add_to(ctx.request.fields.find("origin"), preflight, lines);
            filter_state.local_status = preflight.map(|_| 204);
        }
    }
    if let Some(compression) = policies.compress.on() {
        let fields = ctx.request.fields.iter();
        let accept_encodings =
            fields.filter(|field| field.name.eq_ignore_ascii_case(b"accept-encoding"));
        let accepted = compression.accepted(accept_encodings.map(|field| field.value));
        filter_state.accepted_codings =
            Some(accepted.revalidating(ctx.request.fields.find("if-none-match")));
    }
    if filter_state.local_status.is_some() {
        // A preflight has no credentials, and a script cannot read its rejection. The request that
        // follows is checked instead.
        return None;
    }
    if filters.phases.has(FilterPhases::ACCESS) && filter_state.rejection.is_none() {
        filter_state.rejection = access_control::check_access(filters, ctx, filter_state).err();
    }
    let mut rewritten = None;
    if !policies.rewrite.is_empty() && filter_state.rejection.is_none() {
        match RewrittenUrl::new(&policies.rewrite, ctx) {
            Ok(new) => rewritten = Some(new),
            Err(reason) => filter_state.rejection = Some(reason),
        }
    }
    if filter_state.rejection.is_none() {
        filter_state.subrequests = PendingSubrequests::new(&policies.subrequests, ctx);
        if !policies.filters.is_empty() {
            filter_state.custom_filters = Some(Box::new(FilterChainState::new(ctx.client_ip())));
            filter_state.response_headers.get_or_insert_with(|| ctx.parse_ctx.buffers.head());
        }
    }
    filter_state.is_mirrored = policies
        .subrequests
        .mirror
        .as_ref()
        .is_some_and(|mirror| ctx.parse_ctx.worker.random() % 100 < u64::from(mirror.percent));
    rewritten
}

/// The index of the pool for a request, if its route has several.
pub(crate) fn select_pool(ctx: &RequestContext<'_>, filter_state: &mut FilterState) -> usize {
    let split = match ctx.route_match.plan(ctx.parse_ctx.view).map(|plan| &plan.action) {
        Ok(RouteAction::PoolSplit(split)) => split,
        Ok(RouteAction::EndpointPools(endpoints)) => return endpoint_of(ctx.request, endpoints),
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
    filter_state.split_draw = SplitDraw::new(key, ctx.parse_ctx.worker.random());
    split.choose(filter_state.split_draw, &ctx.request.fields, ctx.client_ip()).unwrap_or(0)
}

/// The index of the endpoint that a request addresses, either by header, as Piko clients do, or by
/// host.
fn endpoint_of(request: &RequestHead<'_>, endpoints: &EndpointPools) -> usize {
    if let Some(name) = request.fields.find("x-piko-endpoint").filter(|name| !name.is_empty()) {
        return endpoints.find(name).unwrap_or(0);
    }
    let host = request.host_name();
    // No top-level domain is a number, so names are rarely parsed.
    let may_be_ipv4 = host.ends_with(|last: char| last.is_ascii_digit());
    if host.starts_with('[') || may_be_ipv4 && host.parse::<IpAddr>().is_ok() {
        return EndpointPools::UNNAMED;
    }
    match host.split_once('.') {
        Some((label, _)) => endpoints.find(label.as_bytes()).unwrap_or(0),
        // Such as `localhost`. For Piko it never names an endpoint; for us it does if there is one
        // of that name.
        None => endpoints.find(host.as_bytes()).unwrap_or(EndpointPools::UNNAMED),
    }
}

/// Parses a CORS preflight request.
pub(crate) fn preflight<'r>(request: &RequestHead<'r>) -> Option<Preflight<'r>> {
    if request.method != Method::Options {
        return None;
    }
    header_str(request, "origin")?;
    let method = header_str(request, "access-control-request-method")?;
    let headers = header_str(request, "access-control-request-headers").unwrap_or_default();
    Some(Preflight { method, headers })
}

fn header_str<'r>(request: &RequestHead<'r>, name: &str) -> Option<&'r str> {
    std::str::from_utf8(request.fields.find(name)?).ok()
}

/// Edits the upstream head before its hop-by-hop headers are written.
pub(crate) fn edit_request(
    filters: &RouteFilters,
    ctx: &RequestContext<'_>,
    filter_state: &FilterState,
    head: &mut Head,
) {
    let rules = &filters.policies.request;
    if rules.is_empty() && filters.identity_headers.is_empty() {
        // Only the URL is rewritten.
        return;
    }
    // The client controls the spelling, so match every variant of a name.
    head.remove_if(|own| drops_header(filters, |name| own.is_read_as(name)));
    rules.add_to(head, ctx);
    if let Some(passwords) = &filters.passwords
        && let Some(header) = &passwords.config.user_header
        // With a token in `x-piko-authorization`, the password was not verified.
        && filter_state.bearer.is_none()
    {
        basic_auth::write_user(passwords, header, ctx, head);
    }
    if let Some(bearer) = &filter_state.bearer {
        head.add_lines(&bearer.lines);
    }
}

/// Whether `matches_name` matches the name of any header that must not be forwarded from the
/// client.
fn drops_header(filters: &RouteFilters, matches_name: impl Fn(&str) -> bool) -> bool {
    filters.policies.request.drops(&matches_name)
        || filters.identity_headers.iter().any(|name| matches_name(name))
}

/// Edits a response head.
pub(crate) fn edit_response(
    filters: &RouteFilters,
    lines: &Head,
    is_secure: bool,
    head: &mut Head,
) {
    let policies = &filters.policies;
    let has_cors = policies.cors.on().is_some();
    head.remove_if(|own| {
        policies.response.drops(|name| own.is(name)) || (has_cors && Cors::replaces(own))
    });
    head.append(lines);
    if has_cors {
        Cors::expose_error(head);
    }
    if policies.security_headers == Some(true) {
        add_security_headers(head, is_secure);
    }
}

impl TemplateValues for RequestContext<'_> {
    fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
        let tls = self.parse_ctx.tls;
        let text = match variable {
            Variable::ClientIp => {
                if let Some(ip) = self.client_ip() {
                    write_ip(out, ip);
                }
                return;
            }
            Variable::ClientPort => {
                if let evenkeel_types::ClientAddr::Ip(address) = self.parse_ctx.client
                    && self.client.forwarded().is_none()
                {
                    // Writing to memory does not fail.
                    let _ = write!(out, "{}", address.port());
                }
                return;
            }
            Variable::Scheme => self.scheme(),
            Variable::Method => self.request.method_text,
            Variable::Host => self.request.host_name(),
            Variable::Path => &self.target.path,
            Variable::Query => {
                if let Some(query) = self.target.query {
                    out.push(b'?');
                    out.extend_from_slice(query.as_bytes());
                }
                return;
            }
            Variable::RequestId => return out.extend_from_slice(self.request_id()),
            Variable::TlsVersion => tls.and_then(|tls| tls.version).unwrap_or_default(),
            Variable::TlsServerName => {
                tls.and_then(|tls| tls.server_name.as_deref()).unwrap_or_default()
            }
            Variable::Group(number) => self.group(*number),
            Variable::Header(name) => {
                return out.extend_from_slice(self.request.fields.find(name).unwrap_or_default());
            }
        };
        out.extend_from_slice(text.as_bytes());
    }
}
