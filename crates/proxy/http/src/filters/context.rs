//! A request as filters see it, and the values of template variables.

use std::cell::OnceCell;
use std::io::Write as _;
use std::net::IpAddr;

use evenkeel_http_filters::{TemplateValues, Variable};
use evenkeel_http1::{FieldKind, FieldKinds, ForwardingInfo, Head, RequestHead, write_ip};
use evenkeel_types::percent::COMPONENT;
use percent_encoding::utf8_percent_encode;

use crate::message::grpc::GrpcCall;
use crate::message::lasting_request::LastingRequest;
use crate::message::request_context::{
    ParseContext, RequestClient, RequestTarget, RouteMatch, scheme,
};
use crate::message::route_input::RouteInput;
use crate::piko::RoutedRequest;
use crate::telemetry::trace::Trace;

/// A request as the client sent it, without its copies of identity headers, and with the context
/// that policies need.
pub(crate) struct RequestContext<'r> {
    pub(crate) parse_ctx: &'r ParseContext<'r>,
    pub(crate) request: &'r RequestHead<'r>,
    pub(crate) target: &'r RequestTarget<'r>,
    pub(crate) client: RequestClient,
    pub(crate) route_match: RouteMatch,
    /// The index of the pool, if the route has several.
    pub(crate) pool_index: usize,
    /// The request asks for an upgrade or an event stream.
    pub(crate) is_lasting: bool,
    /// The request's trace, if known.
    pub(crate) trace: Option<Trace>,
    /// What the groups of the route's regular expression match.
    groups: OnceCell<Vec<String>>,
    /// Generated on first use.
    id: OnceCell<[u8; 32]>,
}

impl<'r> RequestContext<'r> {
    /// The request as routes see it, to ask them about another path.
    pub(crate) fn route_input(&self) -> RouteInput<'_> {
        let Self { parse_ctx, request, target, .. } = self;
        RouteInput { view: parse_ctx.view, request, target, client: self.client_ip(), random: 0 }
    }

    /// The request with its route, for the rules of [`piko`](crate::piko).
    pub(crate) fn routed(&self) -> RoutedRequest<'r> {
        let Self { request, route_match, pool_index, .. } = *self;
        RoutedRequest { view: self.parse_ctx.view, request, route_match, pool_index }
    }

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
            pool_index: 0,
            is_lasting: LastingRequest::applies(request),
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
        if parse_ctx.verifies_clients() {
            // The listener verifies client certificates itself, so its result replaces the headers
            // of a trusted proxy.
            skip = skip.with(FieldKind::ClientCert);
        }
        (forwarding, skip)
    }

    /// The values of variables, with the headers as earlier filters have left them in `head`.
    pub(crate) fn with_head<'a>(&'a self, head: &'a Head) -> impl TemplateValues + use<'a, 'r> {
        EditedRequest { ctx: self, head }
    }

    /// See [`ParseContext::client_of`].
    pub(crate) fn client_ip(&self) -> Option<IpAddr> {
        self.client.addr(self.parse_ctx.client).ip()
    }

    pub(crate) fn scheme(&self) -> &'static str {
        scheme(self.client.is_secure)
    }

    /// The port that a trusted proxy states, or else that of the host, or else that of the scheme.
    fn url_port(&self) -> u16 {
        if self.parse_ctx.trusts_peer()
            && let Some(stated) = self.request.fields.find("x-forwarded-port")
            && let Ok(stated) = str::from_utf8(stated)
            && let Ok(port) = stated.parse()
        {
            return port;
        }

        let named = self.request.host.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        named.unwrap_or(if self.client.is_secure { 443 } else { 80 })
    }

    pub(super) fn is_grpc(&self) -> bool {
        GrpcCall::of(self.request).is_some()
    }

    /// The id that was chosen for the request, or else the one that it came with.
    pub(crate) fn known_request_id(&self) -> Option<&[u8]> {
        self.id.get().map(|id| &id[..]).or_else(|| self.request.fields.find("x-request-id"))
    }

    /// The id that this route has generated for the request.
    pub(super) fn generated_request_id(&self) -> Option<[u8; 32]> {
        self.id.get().copied()
    }

    /// The request's own id if it has a usable one, so that it stays the same over several proxies.
    fn request_id(&self) -> &[u8] {
        let is_usable = |id: &&[u8]| {
            (1..=MAX_ID_BYTES).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
        };
        self.request
            .fields
            .find("x-request-id")
            .filter(is_usable)
            .unwrap_or_else(|| self.new_request_id())
    }

    fn new_request_id(&self) -> &[u8] {
        self.id.get_or_init(|| {
            if let Some(id) = self.parse_ctx.hand_over.and_then(|kept| kept.request_id) {
                return id;
            }

            let [low, high] = [(); 2].map(|()| self.parse_ctx.worker.random());
            let mut id = [0; 32];
            id.copy_from_slice([low, low >> 4, high, high >> 4].map(hex_digits).as_flattened());
            id
        })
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
            Variable::Authority => self.request.host,
            Variable::UrlPort => {
                let _ = write!(out, "{}", self.url_port());
                return;
            }
            Variable::Path => &self.target.path,
            Variable::Query => {
                if let Some(query) = self.target.query {
                    out.push(b'?');
                    out.extend_from_slice(query.as_bytes());
                }
                return;
            }
            Variable::AppendedQuery => match self.target.query {
                None | Some("") => "",
                Some(query) => {
                    out.push(b'&');
                    query
                }
            },
            Variable::EncodedUrl | Variable::EncodedUri => {
                let query = self.target.query.into_iter().flat_map(|query| ["?", query]);
                let origin = [self.scheme(), "://", self.request.host];
                let origin = origin.into_iter().filter(|_| *variable == Variable::EncodedUrl);
                for part in origin.chain([&*self.target.path]).chain(query) {
                    out.extend(utf8_percent_encode(part, COMPONENT).flat_map(str::bytes));
                }
                return;
            }
            Variable::RequestId => return out.extend_from_slice(self.request_id()),
            Variable::NewRequestId => return out.extend_from_slice(self.new_request_id()),
            Variable::TlsVersion => tls.and_then(|tls| tls.version).unwrap_or_default(),
            Variable::TlsServerName => {
                tls.and_then(|tls| tls.server_name.as_deref()).unwrap_or_default()
            }
            Variable::Country => {
                let country = self.parse_ctx.worker.country(self.client_ip());
                return out.extend(country.iter().flat_map(|code| code.as_str().bytes()));
            }
            Variable::Asn => {
                if let Some(number) = self.parse_ctx.worker.asn(self.client_ip()) {
                    let _ = write!(out, "{number}");
                }
                return;
            }
            Variable::Cookie(name) => {
                let value = evenkeel_http1::cookie(&self.request.fields, name);
                return out.extend_from_slice(value.unwrap_or_default());
            }
            Variable::Group(number) => self.group(*number),
            // A proxy may add a line of its own, and the first one is then the client's choice.
            Variable::Header(name) if &**name == "x-forwarded-for" => {
                for (index, line) in self.request.fields.find_all(name).enumerate() {
                    out.extend_from_slice(if index == 0 { b"" } else { b", " });
                    out.extend_from_slice(line);
                }
                return;
            }
            Variable::Header(name) => {
                return out.extend_from_slice(self.request.fields.find(name).unwrap_or_default());
            }
        };
        out.extend_from_slice(text.as_bytes());
    }
}

struct EditedRequest<'a, 'r> {
    ctx: &'a RequestContext<'r>,
    head: &'a Head,
}

impl TemplateValues for EditedRequest<'_, '_> {
    fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
        let identity = &self.ctx.parse_ctx.view.identity_headers.all;
        match variable {
            // Naming a header that each hop writes anew asks for the previous hop's value.
            Variable::Header(name) if !FieldKind::of(name).is_per_hop() || identity.has(name) => {
                out.extend_from_slice(self.head.get(name).unwrap_or_default());
            }
            _ => self.ctx.write(variable, out),
        }
    }
}
