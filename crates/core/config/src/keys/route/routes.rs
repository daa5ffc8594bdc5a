//! `[[listener.NAME.route]]` and its tables.

use std::time::Duration;

use evenkeel_route::{HostPattern, PathPattern};
use evenkeel_types::RouteName;

use crate::checked::ClientKey;
use crate::keys::listener::listeners::{FILTER, NETWORK};
use crate::keys::{BasicAuth, Compress, External, ForwardAuth, Jwt, Mirror, RateLimit, ValueKind};
use crate::limits::{
    MAX_BODY_BYTES, MAX_CONNECTIONS, MAX_ENDPOINT_BYTES, MAX_ENTRIES, MAX_NETWORKS, MAX_ORDER,
    MAX_PATH_BYTES, MAX_TEXT_BYTES, MAX_URL_BYTES,
};
use crate::schema::table::table;
use crate::schema::value_spec::*;

const HEADER: ValueKind = ValueKind::CustomSyntax { what: "a header name such as \"server\"" };

table! {
    /// Sends requests that match `when` to a `pool`, divides them between several by `split`, or
    /// responds directly with `respond` or `redirect`. The most specific route wins, regardless of
    /// the order in the file: an exact host before the longest wildcard before a regular expression
    /// before any host; then the longest literal path prefix, with a regular expression before an
    /// exact path before a prefix; then the number of further conditions; then the order in the
    /// file. In a TCP listener, routes match connections by `host` (of TLS clients) and `from`, and
    /// lead to a `pool`; without `[listener.NAME.tls]`, TLS passes through unchanged.
    ROUTE: Route = "listener.NAME.route";

    /// What logs, metrics and `evenkeel route` call the route; without it, its conditions stand for
    /// it. Each name can be used once in a listener.
    name: RouteName = form("a name such as \"checkout\"");
    when: SubTable<When> = one();
    /// Routes with an order are tried first, the lowest number before the others, however specific
    /// they are.
    order: Option<u16> = count(1, MAX_ORDER);
    /// Forward to this pool.
    pool: Text = text("the name of a pool", 64);
    /// With a `pool` that has `discover = { agents = "*" }`: forward to this endpoint, whichever
    /// one the client names.
    endpoint: Text = text("a name such as \"shop\"", MAX_ENDPOINT_BYTES);
    /// Forward to several pools, each with its share: `{ api = 95, canary = 5 }`. Clients stay in
    /// the pool that their affinity binds them to. A pool without an available target leaves its
    /// share to the others, and one with a share of 0 gets nothing.
    split: Map = counts("a table of pools and their shares", 0, 1_000_000);
    /// What keeps a client in the same pool of a `split` for as long as the shares are the same:
    /// `client-ip`, `header:NAME` or `cookie:NAME`. Without it, or for requests that lack it, each
    /// request is shared out by itself, unless its pool has `affinity`.
    split_by: ClientKey = form("\"client-ip\", \"header:NAME\" or \"cookie:NAME\"");
    respond: SubTable<Respond> = one();
    redirect: SubTable<Redirect> = one();
    rewrite: SubTable<Rewrite> = one();
    headers: SubTable<Headers> = one();
    /// Replaces the listener's `cors`; `false` leaves it to the targets. Without this key, the
    /// listener decides.
    cors: SwitchTable<Cors> = inherited_switch();
    /// Adds headers with which browsers protect their users, unless the target has sent them:
    /// `x-content-type-options: nosniff`, `x-frame-options: SAMEORIGIN`, `referrer-policy:
    /// strict-origin-when-cross-origin` and, with TLS, `strict-transport-security:
    /// max-age=31536000`. Without this key, the listener decides.
    security_headers: bool = inherited_flag();
    /// Compresses responses with the settings of this table instead of the listener's; `false`
    /// disables compression. Without this key, the listener's setting applies.
    compress: SwitchTable<Compress> = inherited_switch();
    /// If set, only requests from these networks are accepted (`address-denied`, 403), in addition
    /// to the listener's own list; an empty list rejects all. Unlike with `from`, other clients do
    /// not fall through to another route.
    allow: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// Requests from these networks are rejected, even if `allow` admits them.
    deny: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// Counts the requests of a client on this route alone.
    rate_limit: SubTable<RateLimit> = one();
    /// The maximum number of concurrent requests over all workers; further ones are rejected with
    /// `route-full` (503).
    /// Why this default: The pool has its own limits and a queue. Set this for a route that must
    /// not use up the pool.
    max_requests: Option<u32> = count(1, MAX_CONNECTIONS);
    /// The largest request body on this route, instead of the listener's `max_body_bytes`.
    max_body_bytes: Option<u64> = size(0, MAX_BODY_BYTES);
    basic_auth: SubTable<BasicAuth> = one();
    forward_auth: SubTable<ForwardAuth> = one();
    external: SubTable<External> = one();
    /// Filters added by an application that embeds [the library](../guides/library.md). They run in
    /// this order, after those of the listener.
    filters: List = one_or_list(&FILTER, MAX_ENTRIES);
    mirror: SubTable<Mirror> = one();
    /// JWT authentication for this route, extending the listener's settings or with verification
    /// keys of its own. `false`: no token is required here.
    jwt: SwitchTable<Jwt> = switch(false).or_inherited();
    timeouts: SubTable<RouteTimeouts> = one();
}

const BEFORE_ROUTING: &str =
    "it applies before a route is known: set it in [listener.NAME.timeouts]";

table! {
    /// Replaces timeouts of the listener for the requests of this route. The others stay as they
    /// are in `[listener.NAME.timeouts]`.
    ROUTE_TIMEOUTS: RouteTimeouts = "listener.NAME.route.timeouts", alone response;

    /// Between two reads of a request body.
    body: Duration = inherited_wait();
    /// From the end of the request to the response head, for each attempt.
    response: Duration = inherited_wait();
    /// The longest pause after a response has begun. For WebSocket and other upgraded connections,
    /// it replaces the listener's `idle_timeout`.
    stream_idle: Duration = inherited_wait().zero_is("no limit");
    /// From the request head to the response head, over all attempts and without the upload.
    total: Duration = inherited_wait().zero_is("no limit");
    /// The `grpc-timeout` of a call extends `response` up to this time.
    max_grpc: Duration = inherited_wait().zero_is("it extends nothing");
    /// While the receiver accepts no data.
    write: Duration = inherited_wait();
    ! header = BEFORE_ROUTING;
    ! keep_alive = BEFORE_ROUTING;
}

table! {
    /// All of these conditions must hold. Without any, every request matches.
    WHEN: When = "listener.NAME.route.when";

    /// The host, regardless of case and port. `*.example.com` matches every name below
    /// `example.com`, at any depth, but not `example.com` itself. After a `~`, a regular expression
    /// that must match the whole host.
    host: HostPattern = form("a host such as \"api.example.com\" or \"*.example.com\"");
    /// The path in canonical form: `/a` matches exactly, `/a/**` matches `/a` and everything below
    /// it, and `*` matches one segment. After a `~`, a regular expression that must match the whole
    /// path, such as `~/users/(\\d+)`; `redirect`, `rewrite` and `headers` can use its groups as
    /// `$1` or `${name}`.
    path: PathPattern = form("a path such as \"/v1/**\" or \"/login\"");
    /// One of these methods. `GET` does not include `HEAD`.
    method: List = one_or_list(&ValueKind::CustomSyntax { what: "a method such as \"GET\"" }, MAX_ENTRIES);
    /// Header fields with exactly these values, such as `{ x-canary = "1" }`. After a `~`, a
    /// regular expression that must match the whole value; `"~.*"` is any value. If a field is
    /// repeated, one of its values must match.
    header: Map = map();
    /// Query parameters, matched like `header`.
    query: Map = map();
    /// Cookies, matched like `header`.
    cookie: Map = map();
    /// Networks that include the client's address.
    from: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// TCP: protocols, one of which the client must offer in its TLS handshake (ALPN).
    alpn: List = one_or_list(&ValueKind::CustomSyntax { what: "a protocol such as \"h2\"" }, MAX_ENTRIES);
}

table! {
    /// Sends a fixed response, without a target.
    RESPOND: Respond = "listener.NAME.route.respond", alone status;

    /// The status code.
    status: Option<u16> = count(200, 599).required();
    /// The body, in plain text.
    /// Why this default: The status is usually enough.
    body: Text = prose(MAX_TEXT_BYTES).or_text("");
}

table! {
    /// Redirects the client.
    REDIRECT: Redirect = "listener.NAME.route.redirect", alone to;

    /// The new URL or path. `{host}` stands for the request's host without its port, `{path}` for
    /// its path in canonical form, and `{query}` for its query with the `?`, or nothing if there is
    /// none: `https://{host}{path}{query}` is the same page over HTTPS. All variables of `headers`
    /// can be used.
    to: Text = text("a URL such as \"https://example.com/\", or a path", MAX_URL_BYTES).required();
    /// 301, 302, 303, 307 or 308. Browsers cache 301 and 308.
    /// Why this default: It keeps the method and is not cached. A wrong 301 or 308 stays in browser
    /// caches for months.
    status: u16 = count(301, 308).or(307);
}

table! {
    /// Changes header fields. Values may contain `{client_ip}`, `{client_port}`, `{scheme}`,
    /// `{method}`, `{host}` (without its port), `{path}` (in canonical form), `{query}` (with its
    /// `?`), `{request_id}`, `{tls_version}`, `{tls_server_name}` and `{header:NAME}`, all of them
    /// of the client's request; write `{{`, `}}` and `$$` for the characters themselves. A field
    /// whose value comes out empty is left out.
    HEADERS: Headers = "listener.NAME.route.headers";

    /// Rules for requests sent to targets.
    request: SubTable<RequestHeaders> = one();
    /// Rules for responses sent to clients, including local responses.
    response: SubTable<ResponseHeaders> = one();
}

table! {
    /// Changes the request before a target gets it.
    REQUEST_HEADERS: RequestHeaders = "listener.NAME.route.headers.request";

    /// These fields get this value, whatever the client has sent.
    set: Map = map();
    /// These fields are added, even if the client has sent others of the same name.
    add: Map = map();
    /// These fields are removed.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

table! {
    /// Changes the response before the client gets it.
    RESPONSE_HEADERS: ResponseHeaders = "listener.NAME.route.headers.response";

    /// These fields get this value, whatever the target has sent.
    set: Map = map();
    /// These fields are added, even if the target has sent others of the same name.
    add: Map = map();
    /// These fields are removed.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

table! {
    /// Changes the URL that targets get, in the order of these keys. Routes, rules and logs see the
    /// URL as the client has sent it.
    REWRITE: Rewrite = "listener.NAME.route.rewrite";

    /// Removes these segments from the beginning of the path: with `/v1`, `/v1/users` becomes
    /// `/users`.
    strip_prefix: Text = text("a path such as \"/v1\"", MAX_PATH_BYTES);
    regex: SubTable<RewriteRegex> = one();
    /// Puts this before the path: with `/app`, `/users` becomes `/app/users`.
    add_prefix: Text = text("a path such as \"/app\"", MAX_PATH_BYTES);
    /// The host that targets get. It may contain the variables of `headers`.
    host: Text = text("a host such as \"app.internal\"", 255);
    query: SubTable<RewriteQuery> = one();
}

table! {
    /// Replaces the first match of a regular expression in the path.
    REWRITE_REGEX: RewriteRegex = "listener.NAME.route.rewrite.regex";

    /// The regular expression, such as `^/u/(\\d+)`.
    r#match: Text = text("a regular expression such as \"^/u/(\\\\d+)\"", 1_024).required();
    /// What replaces the match, such as `/users/$1`. It may contain the variables of `headers`.
    to: Text = text("a string such as \"/users/$1\"", MAX_PATH_BYTES).required();
}

table! {
    /// Changes the parameters of the query.
    REWRITE_QUERY: RewriteQuery = "listener.NAME.route.rewrite.query";

    /// These parameters get this value. It may contain the variables of `headers`.
    set: Map = map();
    /// These parameters are removed.
    remove: List = one_or_list(&ValueKind::CustomSyntax { what: "the name of a parameter, such as \"utm_source\"" }, MAX_ENTRIES);
}

table! {
    /// Lets scripts of other sites use this route (CORS). Preflight requests (`OPTIONS`) get a
    /// local response, and the target's own `Access-Control-*` headers are replaced. `cors = true`
    /// allows everything but credentials to all sites.
    CORS: Cors = "listener.NAME.route.cors", alone origins;

    /// The sites, such as `https://app.example.com` or `https://*.example.com`. Without it, all.
    origins: List = one_or_list(&ValueKind::CustomSyntax { what: "an origin such as \"https://app.example.com\"" }, MAX_ENTRIES);
    /// The methods that scripts may use. Without it, all.
    methods: List = one_or_list(&ValueKind::CustomSyntax { what: "a method such as \"PUT\"" }, MAX_ENTRIES);
    /// The request headers that scripts may set. Without it, all.
    headers: List = one_or_list(&HEADER, MAX_ENTRIES);
    /// The response headers that scripts may read, besides those that are always readable and
    /// those that explain an error, such as `retry-after` and `grpc-status`.
    expose: List = one_or_list(&HEADER, MAX_ENTRIES);
    /// Whether scripts may send cookies and other credentials. Needs `origins`.
    /// Why this default: With cookies, a script acts on behalf of the user, so its origin must be
    /// trusted explicitly.
    credentials: bool = flag(false);
    /// How long browsers may cache a preflight response.
    /// Why this default: It saves most preflight requests, and a change still reaches every browser
    /// within minutes.
    max_age: Duration = keep(seconds(600));
}
