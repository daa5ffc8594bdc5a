//! A route's subrequests: `forward_auth`, `firewall`, `external`, `mirror`.

use std::time::Duration;

use evenkeel_http_filters::{FieldNameError, HeaderRules};
use evenkeel_types::PoolName;

use super::firewall::RouteFirewall;
use super::on_error::OnFilterError;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::redirect_location::{RedirectLocation, location};

/// Each mirror multiplies the traffic.
const MAX_MIRRORS: usize = 16;

const HEADER: ValueKind = ValueKind::CustomSyntax { what: "a header name such as \"x-user\"" };

section! {
    /// Authorizes each request with an external service, by sending it a `GET` with the request's
    /// headers but without its body. The rest of the request is described in `X-Forwarded-Method`,
    /// `X-Forwarded-Uri`, `X-Forwarded-Host`, `X-Forwarded-Proto` and `X-Forwarded-For`. A 2xx
    /// status allows the request. Any other response goes to the client (`auth-refused`), so the
    /// service can show a page or redirect to one. If the service does not respond, the request is
    /// rejected with `auth-failed` (503).
    FORWARD_AUTH: ForwardAuthKeys = "listener.NAME.route.forward_auth", alone pool;
    pub struct ForwardAuth, read(reader);

    /// The pool that the service is in. It has the same settings as any other.
    pub pool?: PoolName = text("the name of a pool", 64).required();
    /// `ext-authz` is for services that are written for Envoy's HTTP `ext_authz`. The subrequest then
    /// has the client's method, and `path` is a prefix for the client's path. Of the client's headers,
    /// it has only the `credentials`. Only status 200 allows the request. Without `copy_headers`
    /// and `headers`, the target gets all headers of the response except those that describe the
    /// response itself.
    /// Why this default: Services for Traefik, Caddy and nginx expect it.
    pub protocol: AuthProtocol = word().or_text("forward-auth");
    /// The path to request, such as `/filter`, optionally with a query.
    /// Why this default: Many authentication services have no other endpoint.
    pub path: Box<str> = text("a path such as \"/verify\"", MAX_URL_BYTES).or_text("/"),
        read request_path(reader, FORWARD_AUTH.path);
    /// The `Host` of the subrequest, for a service behind a virtual host. Without this key, that of
    /// the client's request.
    pub host: Option<String> = text("a host such as \"auth.example.com\"", 255),
        parse host;
    /// The total timeout for the response, including retries.
    /// Why this default: Every request waits for it, but there is time to try a second target after
    /// a lost packet.
    pub timeout: Duration = wait(seconds(5));
    /// Response headers to copy to the forwarded request, such as `x-user` or `x-auth-*`. If a
    /// client sends them itself, they are removed.
    pub copy_headers: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES),
        parse header_name;
    /// Like `copy_headers`, but the target gets each header under another name:
    /// `{ x-user = "x-auth-request-user" }` sends the service's `x-auth-request-user` as `x-user`.
    pub headers: Vec<(Box<str>, String)> = map(),
        read reader.texts(FORWARD_AUTH.headers, renamed_header),
        print |auth, out| out.pairs(FORWARD_AUTH.headers, &auth.headers);
    /// The headers that the target gets as the client sent them, so that their rules in
    /// `headers.request` apply only to the service. An identity header is never restored.
    pub restore_headers: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES),
        parse header_name;
    /// The headers that the service gets as the client sent them. All others are as the target gets
    /// them, after `headers.request`.
    /// Why this default: Rules often keep these from targets, or replace them.
    pub credentials: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES).or_texts(&["authorization", "cookie"]),
        parse header_name;
    /// Where to redirect a client if the service responds with 401, such as
    /// `/oauth2/start?rd={encoded_url}`. It has the variables of `redirect.to`. Clients that ask for
    /// JSON, gRPC or an upgrade get the 401.
    pub login: Option<RedirectLocation> = text("a URL or a path such as \"/login?next={encoded_url}\"", MAX_URL_BYTES),
        read reader.item(FORWARD_AUTH.login).and_then(|item| item.read(|text| location(text, None))),
        print |auth, out| out.maybe_text(FORWARD_AUTH.login, auth.login.as_ref());
    /// Redirect to the `Location` of the service's 401 instead, if it has one.
    /// Why this default: Most services redirect by themselves; those made for nginx cannot.
    pub login_from_service: bool = flag(false);
    /// Also ask about each [other path](../guides/routing.md#ambiguous-paths) for which a server may
    /// take that of the request, such as `/private/x` for `//private/x`. All must be allowed. Turn
    /// it off for a service that verifies signed URLs or single-use tokens.
    /// Why this default: Otherwise such spellings avoid the service's rules for paths.
    pub path_variants: bool = flag(true);
    pub cache: Option<AuthCache> = switch(false);
}

section! {
    /// Caches allowed requests, so that further ones with the same method, URL, client address and
    /// values of the headers in `by` pass without a subrequest. Rejections are never cached. It is
    /// off by default so that a logout takes effect at once.
    AUTH_CACHE: AuthCacheKeys = "listener.NAME.route.forward_auth.cache", alone ttl;
    pub struct AuthCache;

    /// How long an entry is valid. A user who has logged out may still be allowed for that long.
    /// Why this default: It covers a page and its resources, and a user who is locked out loses
    /// access soon.
    pub ttl: Duration = time(Duration::from_millis(100), Duration::from_secs(3600), seconds(10));
    /// The headers by which the service identifies users. Requests without any of them bypass the
    /// cache.
    /// Why this default: Nearly all services identify users by one of these headers.
    pub by: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES).or_texts(&["authorization", "cookie"]),
        parse header_name;
}

section! {
    /// Sends copies of requests to another pool, for example to test a new version with real
    /// traffic. A copy is sent as soon as the original request has its response, and the response
    /// to the copy is discarded, so clients are not affected. Copies have the header
    /// `x-evenkeel-mirror: 1`.
    MIRROR: MirrorKeys = "listener.NAME.route.mirror", alone pool;
    pub struct Mirror;

    /// The pool that gets the copies.
    pub pool?: PoolName = text("the name of a pool", 64).required();
    /// Further pools that get a copy of the same requests.
    pub also: Vec<PoolName> = one_or_list(&ValueKind::Text { what: "the name of a pool", max: 64 }, MAX_MIRRORS - 1);
    /// The percentage of requests to copy.
    /// Why this default: The route already selects the requests to copy.
    pub percent: u8 = count(0, 100).or(100);
}

section! {
    /// Lets an external program allow requests, change their headers or respond to them. It
    /// receives each request as an HTTP `POST`, so it can be written in any language. See [the
    /// guide](../guides/external-services.md).
    EXTERNAL: ExternalKeys = "listener.NAME.route.external", alone pool;
    pub struct ExternalFilter, read(reader);

    /// The pool that the program is in, for example with a unix socket.
    pub pool?: PoolName = text("the name of a pool", 64).required();
    /// The path to request, such as `/filter`, optionally with a query.
    /// Why this default: The program usually has no other endpoint.
    pub path: Box<str> = text("a path such as \"/filter\"", MAX_URL_BYTES).or_text("/"),
        read request_path(reader, EXTERNAL.path);
    /// The total timeout for the response, including retries.
    /// Why this default: Every request waits for it, and a local program responds in about a
    /// millisecond.
    pub timeout: Duration = wait(seconds(1));
    /// The maximum number of request body bytes to send to the program.
    /// Why this default: Most decisions need only the head, and a request has to wait until this
    /// much of its body has arrived.
    pub body_bytes: u32 = size(0, 64 << 10).or(0);
    /// The headers that the service gets as the client sent them. All others are as the target gets
    /// them, after `headers.request`.
    /// Why this default: Rules often keep these from targets, or replace them.
    pub credentials: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES).or_texts(&["authorization", "cookie"]),
        parse header_name;
    /// What to do with a request if the program gives no valid response. `refuse`: reject it with
    /// `filter-failed` (503). `pass`: forward it unchanged.
    /// Why this default: Overloading a filter must not bypass it.
    pub on_error: OnFilterError = word().or_text("refuse");
    /// Also ask about each [other path](../guides/routing.md#ambiguous-paths) for which a server may
    /// take that of the request, such as `/private/x` for `//private/x`. All must be allowed. Turn
    /// it off for a service that verifies signed URLs or single-use tokens.
    /// Why this default: Otherwise such spellings avoid the service's rules for paths.
    pub path_variants: bool = flag(true);
}

keyword_enum! {
    /// How an authentication service is asked about a request.
    pub enum AuthProtocol {
        /// With a `GET` for a fixed path.
        ForwardAuth = "forward-auth",
        /// With the method and the path of the request, as Envoy does.
        ExtAuthz = "ext-authz",
    }
}

/// The subrequests that a route sends besides forwarding to its targets. Empty for most routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subrequests {
    /// The authorization service.
    pub forward_auth: Option<ForwardAuth>,
    /// The application firewall.
    pub firewall: Option<RouteFirewall>,
    /// A program that may change requests, or respond to them.
    pub external: Option<ExternalFilter>,
    /// The pool that receives copies of requests.
    pub mirror: Option<Mirror>,
}

impl Mirror {
    /// The pools that get copies.
    pub fn pools(&self) -> impl Iterator<Item = &PoolName> {
        std::iter::once(&self.pool).chain(&self.also)
    }
}

impl Subrequests {
    /// Whether the route sends no subrequests.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The pools that receive subrequests.
    pub fn pools(&self) -> impl Iterator<Item = &PoolName> {
        let auth = self.forward_auth.iter().map(|auth| &auth.pool);
        let external = self.external.iter().map(|external| &external.pool);
        let firewall = self.firewall.iter().map(|firewall| &firewall.service.pool);
        auth.chain(firewall).chain(external).chain(self.mirror.iter().flat_map(Mirror::pools))
    }
}

fn host(text: &str) -> Result<String, ValueError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_valid) {
        return Ok(text.to_owned());
    }
    Err(ValueError::new(
        format!("{text:?} is not a host"),
        "write one such as \"auth.example.com\"",
    ))
}

impl ForwardAuth {
    /// The names and patterns of the headers that the target gets from the service.
    #[doc(hidden)]
    pub fn target_headers(&self) -> impl Iterator<Item = &str> {
        let renamed = self.headers.iter().map(|(name, _)| name);
        self.copy_headers.iter().chain(renamed).map(|name| &**name)
    }
}

/// Reads an entry of `forward_auth.headers`.
fn renamed_header(name: &str, item: &Item<'_>, of_service: &str) -> Option<(Box<str>, String)> {
    let read = |written: &str| {
        let rejected = |error: FieldNameError| {
            item.problem(format!("{written:?} cannot be used here"), Some(error.to_string()));
        };
        HeaderRules::single_name(written).map_err(rejected).ok()
    };

    Some((read(name)?, read(of_service)?.into()))
}

/// The name of a header, in lower case.
fn header_name(written: &str) -> Result<Box<str>, ValueError> {
    HeaderRules::pattern(written).map_err(|error| {
        ValueError::new(format!("{written:?} cannot be used here"), error.to_string())
    })
}

/// Reads the path that a subrequest is sent to.
fn request_path<T: Table, V>(reader: &Reader<'_, T>, key: Key<T, V>) -> Box<str> {
    let path = reader.text(key).unwrap_or_default();
    if !path.starts_with('/')
        || path.contains('#')
        || !path.bytes().all(|byte| byte.is_ascii_graphic())
    {
        let advice =
            "write it as in a request, such as \"/verify\", with special characters as %XX";
        reader.conflict(key, format!("{path:?} is not a path to request"), advice);
    }
    path.into()
}
