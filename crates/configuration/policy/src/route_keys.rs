//! The keys of a route, and its policies: what it does besides its action.

use std::path::Path;
use std::sync::Arc;

use evenkeel_http_filters::filter::DynFilter;
use evenkeel_http_filters::{Compression, Cors, HeaderRules, Rewrite};
use evenkeel_types::{Labels, PoolName, Regex, RouteName};

use crate::action::{RedirectKeys, RespondKeys};
use crate::addresses::access_list::AccessList;
use crate::addresses::group::{AddressGroup, CLIENTS, hint_at_local_clients};
use crate::conditions::WhenKeys;
use crate::policies::action::tables::files::{FILES, StaticFiles};
use crate::policies::action::tables::next_route;
use crate::policies::action::tables::php::{FastCgi, PHP, Php};
use crate::policies::action::tables::rewrite;
use crate::policies::action::tables::rewrite_response::ResponseRewrite;
use crate::policies::edit::tables::buffer::Buffering;
use crate::policies::edit::tables::errors::ErrorPages;
use crate::policies::edit::tables::headers;
use crate::policies::edit::tables::headers::HeadersKeys;
use crate::policies::edit::tables::timeouts::RouteTimeouts;
use crate::policies::guard::tables::basic_auth::BasicAuth;
use crate::policies::guard::tables::firewall::RouteFirewall;
use crate::policies::guard::tables::handshake::HostHandshake;
use crate::policies::guard::tables::jwt::Jwt;
use crate::policies::guard::tables::login::RouteLogin;
use crate::policies::guard::tables::route_jwt::JwtRule;
use crate::policies::guard::tables::script::{self, SCRIPT_NAME, Script};
use crate::policies::guard::tables::subrequests::Mirror;
use crate::policies::guard::tables::subrequests::{ExternalFilter, ForwardAuth, Subrequests};
use crate::policies::inheritance::InheritedSetting;
use crate::policies::limit::tables::bandwidth::Bandwidth;
use crate::policies::limit::tables::challenge::Challenge;
use crate::policies::limit::tables::client_key::ClientKey;
use crate::policies::limit::tables::rate_limit::RateLimit;
use crate::policies::privacy::tables::cache::Caching;
use evenkeel_schema::extension;
use evenkeel_schema::extension::FILTER;
use evenkeel_schema::extension::NamedExtension;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::labels;

section! {
    /// Sends requests that match `when` to a `pool`, divides them between several by `split`, or
    /// responds directly with `files`, `respond` or `redirect`. The most specific route wins,
    /// regardless of
    /// the order in the file: an exact host before the longest wildcard before a regular expression
    /// before any host; then the longest literal path prefix, with a regular expression before an
    /// exact path before a prefix; then the number of further conditions; then the order in the
    /// file. In a TCP listener, routes match connections by `host` (of TLS clients) and `from`, and
    /// lead to a `pool`; without `[listener.NAME.tls]`, TLS passes through unchanged.
    ROUTE: RouteKeys = "listener.NAME.route";
    #[derive(Default)]
    pub struct Policies, read(reader, regex: Option<&Regex>, listener_jwt: Option<&Arc<Jwt>>);

    /// What logs, metrics and `evenkeel route` call the route; without it, its conditions stand for
    /// it. Each name can be used once in a listener.
    name: RouteName = form("a name such as \"checkout\"");
    /// Makes it a route of the [site](../guides/sites.md) with this name, whose hosts, guards and
    /// settings it inherits. They are those of the earlier route whose `name` and `site` are both this
    /// name. Routes within `[site."HOST"]` do not need this key.
    site: RouteName = form("the name of a site, such as \"example.com\"");
    /// The guards of its site that do not apply to this route.
    skip_guards: Vec<SiteGuard> = one_or_list(&ValueKind::Keyword { words: keywords::<SiteGuard>, later: &[] }, MAX_ENTRIES);
    /// Adds the keys of these [snippets](../guides/sites.md#shared-keys), as if they were written here.
    /// A key of the route itself wins, and so does that of a later snippet.
    snippets: List = one_or_list(&ValueKind::Text { what: "the name of a snippet", max: 64 }, MAX_ENTRIES).privileged();
    when: SubTable<WhenKeys> = one();
    /// Routes with an order are tried first, the lowest number before the others, however specific
    /// they are.
    order: Option<u16> = count(1, MAX_ORDER);
    /// Among routes with the same host and path, the one with the highest rank is tried first.
    /// Without this key, the rank is the number of further conditions.
    rank: Option<u16> = count(0, 65_535);
    /// The issuer of the automatic certificates for its hosts, instead of those of the listener.
    /// `local`, the built-in CA, can then certify [any name](../reference/certificates.md#the-local-ca).
    issuer: Option<String> = text("the name of an issuer, or \"local\"", 64).privileged();
    /// Forward to this pool.
    pool: Option<PoolName> = text("the name of a pool", 64);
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
    /// Forward only to the [targets with all these labels](../guides/subsets.md), such as
    /// `{ version = "2" }`. If the pool has none, the request gets 503 (`no-matching-target`).
    pub subset: Labels = map(),
        read labels::read(reader, ROUTE.subset),
        print |policies, out| labels::print(ROUTE.subset, &policies.subset, out);
    respond: SubTable<RespondKeys> = one();
    redirect: SubTable<RedirectKeys> = one();
    /// Runs the [PHP](../guides/php.md) scripts in `files.root` on the php-fpm at this address, or in
    /// this pool. `true`: in the route's `pool` or `split`, or on its site's `targets`.
    /// Why this default: Running files must be asked for.
    pub php: Option<Php> = flag_or(&PHP).privileged(),
        read reader.item(ROUTE.php).and_then(|item| Php::read(&item)),
        print |policies, out| policies.php.iter().for_each(|php| out.push(ROUTE.php, php.value(), false));
    pub files: Option<Arc<StaticFiles>> = one();
    pub fastcgi: Option<Arc<FastCgi>> = one().privileged(),
        read reader.table(ROUTE.fastcgi).and_then(|table| FastCgi::read(&table, regex)).map(Arc::new);
    pub buffer: InheritedSetting<Arc<Buffering>> = inherited_switch();
    pub cache: InheritedSetting<Arc<Caching>> = inherited_switch();
    /// If a target's response has `X-Accel-Redirect`, respond with what an `internal` route has under
    /// that path instead. It is off unless the route's site sets it.
    pub accel_redirect: Option<bool> = inherited_flag();
    /// [Hands a request over](routing.md#next-routes) to the route with this `name` instead of responding
    /// with this status, such as `{ 404 = "app" }`. A missing file counts as 404.
    pub next_route: Vec<(u16, RouteName)> = map().privileged(),
        read reader.texts(ROUTE.next_route, next_route::read_entry),
        print |policies, out| out.pairs(ROUTE.next_route, &policies.next_route);
    /// Only `X-Accel-Redirect` leads here. Clients that match the route get 404.
    /// Why this default: Most routes are for clients.
    pub internal: bool = flag(false);
    /// Switches it off until further notice: all its requests get 503 (`maintenance`). On a site, this
    /// covers all routes. Unlike `evenkeel maintenance`, it needs no pool, and survives a restart.
    /// Why this default: A route is written in order to serve.
    pub maintenance: bool = flag(false);
    rewrite: SubTable<rewrite::RewriteKeys> = one(),
        print |policies, out| out.put_table(ROUTE.rewrite.definition, false, |out| rewrite::print(&policies.rewrite, out));
    let rewrite = rewrite::read(&reader.table_or_defaults(ROUTE.rewrite), regex);
    /// Changes to the URL that targets get.
    pub rewrite: Rewrite => rewrite;
    pub rewrite_response: Option<ResponseRewrite> = switch(false),
        read ResponseRewrite::of_route(reader, ROUTE.rewrite_response, &rewrite);
    /// Serves what `rewrite`, an index file or a fallback leads to, even if another route has
    /// [stricter rules for that path](../reference/routing.md#guards-after-a-rewrite). It also
    /// lifts the guards of [routes that this one outranks](../reference/routing.md#outranked-guards), and lets
    /// a wildcard pool serve all endpoints. It is off unless the route's site sets it.
    pub serve_guarded: Option<bool> = inherited_flag().privileged();
    headers: SubTable<HeadersKeys> = one(),
        print |policies, out| headers::print(ROUTE.headers, &policies.request, &policies.response, out);
    let (request, response) = headers::read(&reader.table_or_defaults(ROUTE.headers), regex);
    /// Changes to the header fields that targets get.
    pub request: HeaderRules => request;
    /// Changes to the header fields that clients get.
    pub response: HeaderRules => response;
    /// Replaces the listener's `cors`; `false` leaves it to the targets. Without this key, the
    /// listener decides.
    pub cors: InheritedSetting<Arc<Cors>> = inherited_switch();
    /// Adds headers with which browsers protect their users, unless the target has sent them:
    /// `x-content-type-options: nosniff`, `x-frame-options: SAMEORIGIN`, `referrer-policy:
    /// strict-origin-when-cross-origin` and, with TLS, `strict-transport-security:
    /// max-age=31536000`. Without this key, the listener decides.
    pub security_headers: Option<bool> = inherited_flag();
    /// Compresses responses with the settings of this table instead of the listener's; `false`
    /// disables compression. Without this key, the listener's setting applies.
    pub compress: InheritedSetting<Arc<Compression>> = inherited_switch();
    /// Error pages that come before the listener's; `false` uses none. Without this key, the
    /// listener's apply.
    pub errors: InheritedSetting<Arc<ErrorPages>> = inherited_switch();
    /// If set, only requests from these networks are accepted (`address-denied`, 403), in addition
    /// to the listener's own list; an empty list rejects all. Unlike with `from`, other clients do
    /// not fall through to another route.
    allow: Option<Vec<AddressGroup>> = one_or_list(&CLIENTS, MAX_NETWORKS),
        print |policies, out| policies.access_control.print(out);
    /// Requests from these networks are rejected, even if `allow` admits them.
    deny: Vec<AddressGroup> = one_or_list(&CLIENTS, MAX_NETWORKS);
    /// Counts the requests of a client on this route alone.
    rate_limit: Option<RateLimit> = one();
    /// The maximum number of concurrent requests over all workers; further ones are rejected with
    /// `route-full` (503).
    /// Why this default: The pool has its own limits and a queue. Set this for a route that must
    /// not use up the pool.
    max_requests: Option<u32> = count(1, MAX_CONNECTIONS);
    /// The largest request body on this route, instead of the listener's `max_body_bytes`.
    max_body_bytes: Option<u64> = size(0, MAX_BODY_BYTES);
    /// Limits the data rate of this route, or of all routes of this site, in addition to the limit of
    /// its listener.
    pub bandwidth: Option<Arc<Bandwidth>> = one();
    /// A target's response with one of these statuses, such as 401, counts towards the listener's
    /// [`ban`](../guides/access-control.md#bans) of its client.
    pub ban_on: Vec<u16> = one_or_list(&ValueKind::Count { min: 200, max: 599 }, MAX_ENTRIES);
    pub challenge: Option<Arc<Challenge>> = one();
    basic_auth: Option<BasicAuth> = one();
    login: Option<Arc<RouteLogin>> = one();
    forward_auth: Option<ForwardAuth> = one(),
        print |policies, out| out.put(ROUTE.forward_auth, &policies.subrequests.forward_auth);
    firewall: Option<RouteFirewall> = one(),
        print |policies, out| out.put(ROUTE.firewall, &policies.subrequests.firewall);
    external: Option<ExternalFilter> = one(),
        print |policies, out| out.put(ROUTE.external, &policies.subrequests.external);
    /// The [Lua scripts](../guides/scripts.md) that see its requests, each by the name of its
    /// `[script.NAME]`. They run in this order, after those of the listener and of the site.
    pub scripts: Vec<Arc<Script>> = one_or_list(&SCRIPT_NAME, MAX_ENTRIES),
        read script::named_scripts(reader, ROUTE.scripts),
        print |policies, out| out.texts(ROUTE.scripts, policies.scripts.iter().map(|script| &script.name));
    /// Filters added by an application that embeds [the library](../guides/library.md). They run in
    /// this order, after those of the listener.
    pub filters: Vec<NamedExtension<dyn DynFilter>> = one_or_list(&FILTER, MAX_ENTRIES),
        read extension::filters(reader, ROUTE.filters),
        print |policies, out| out.texts(ROUTE.filters, policies.filters.iter().map(NamedExtension::name));
    mirror: Option<Mirror> = one(),
        print |policies, out| out.put(ROUTE.mirror, &policies.subrequests.mirror);
    /// JWT authentication for this route, extending the listener's settings or with verification
    /// keys of its own. `false`: no token is required here.
    jwt: JwtRule = switch(false).or_inherited();
    pub timeouts: RouteTimeouts = one();

    /// Only contributed routes have it.
    pub handshake: Option<Arc<HostHandshake>> => None;
    /// Access control and limits.
    pub access_control: AccessControl => AccessControl::read(reader, listener_jwt);
    /// Subrequests to other services.
    pub subrequests: Subrequests => Subrequests {
        forward_auth: reader.get(ROUTE.forward_auth),
        firewall: reader.get(ROUTE.firewall),
        external: reader.get(ROUTE.external),
        mirror: reader.get(ROUTE.mirror),
    };
}

keyword_enum! {
    /// A key of a site that protects all its routes.
    pub(crate) enum SiteGuard {
        Allow = "allow",
        Deny = "deny",
        BasicAuth = "basic_auth",
        Jwt = "jwt",
        Login = "login",
        ForwardAuth = "forward_auth",
        Firewall = "firewall",
        External = "external",
        Scripts = "scripts",
        Filters = "filters",
        RateLimit = "rate_limit",
        MaxRequests = "max_requests",
        Challenge = "challenge",
    }
}

/// The keys that make or modify an action.
pub const ACTION_KEYS: [&str; 8] = [
    ROUTE.pool.name(),
    ROUTE.endpoint.name(),
    ROUTE.split.name(),
    ROUTE.split_by.name(),
    ROUTE.respond.name(),
    ROUTE.redirect.name(),
    ROUTE.files.name(),
    ROUTE.php.name(),
];

/// Whether a route of a site says itself what happens to its requests. A `files` without a folder only
/// changes that of the site.
pub fn has_action(route: &evenkeel_schema::tree::Table) -> bool {
    let is_action = |key: &str| match route.get(key).map(|value| value.data.as_table()) {
        Some(Some(files)) if key == ROUTE.files.name() => files.contains_key(FILES.root.name()),
        written => written.is_some(),
    };
    ACTION_KEYS.into_iter().any(is_action)
}

impl Policies {
    /// The path in the document root of the script that gets the requests for which there is no file.
    pub fn front_script(&self) -> Option<&str> {
        match self.fastcgi.as_ref().and_then(|fastcgi| fastcgi.script.as_ref()) {
            Some(script) => script.path.as_deref(),
            None => self.php.as_ref().map(|_| "/index.php"),
        }
    }

    /// The document root as a FastCGI target sees it. It may be relative to the working directory.
    pub fn document_root(&self) -> Option<&Path> {
        let at_target = self.fastcgi.as_ref().and_then(|fastcgi| fastcgi.root.as_ref());
        at_target.map(Path::new).or_else(|| Some(&self.files.as_ref()?.folder))
    }
}

/// Who may use a route, and how much of it. Empty for most routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessControl {
    /// The allowed and denied networks.
    pub access: AccessList,
    /// How many requests each client may make.
    pub rate_limit: Option<RateLimit>,
    /// The most concurrent requests over all workers.
    pub max_requests: Option<u32>,
    /// The length of a request body, instead of the listener's limit.
    pub max_body_bytes: Option<u64>,
    /// Password authentication.
    pub basic_auth: Option<BasicAuth>,
    /// Which tokens it requires.
    pub jwt: JwtRule,
    /// Which users it admits after a login.
    pub login: Option<Arc<RouteLogin>>,
}

impl AccessControl {
    /// The tokens that the route accepts, given those of its listener.
    pub fn tokens<'a>(&'a self, listener: Option<&'a Arc<Jwt>>) -> Option<&'a Arc<Jwt>> {
        match &self.jwt {
            // A route that requires a password or a login should not also admit everyone who has a
            // token.
            JwtRule::Inherited if self.basic_auth.is_none() && self.login.is_none() => listener,
            rule => rule.own(),
        }
    }

    /// `listener` is the listener's JWT configuration.
    fn read(route: &Reader<'_, RouteKeys>, listener: Option<&Arc<Jwt>>) -> Self {
        let allow = route.get(ROUTE.allow);
        hint_at_local_clients(route, ROUTE.allow, allow.as_deref());

        let other_schemes =
            [(ROUTE.basic_auth.untyped(), "a password"), (ROUTE.login.untyped(), "a login")];
        let other_scheme = other_schemes.into_iter().find(|(key, _)| route.has(*key));

        let jwt = JwtRule::read(route, ROUTE.jwt, listener, other_scheme.is_some());
        if let Some((key, credentials)) = other_scheme
            && jwt == JwtRule::Inherited
            && listener.is_some_and(|jwt| !jwt.is_optional)
        {
            route.cx.hint(
                &route.key_position(key),
                format!(
                    "on this route, {credentials} replaces the token that the listener requires"
                ),
                "add jwt = false if this is intended",
            );
        }
        let has_token = match &jwt {
            JwtRule::Inherited => listener.is_some() && other_scheme.is_none(),
            JwtRule::Off => false,
            JwtRule::Own(..) => true,
        };
        Self {
            access: AccessList { deny: route.get(ROUTE.deny), allow },
            rate_limit: route
                .table(ROUTE.rate_limit)
                .and_then(|reader| RateLimit::read(&reader, has_token)),
            max_requests: route.get(ROUTE.max_requests),
            max_body_bytes: route.get(ROUTE.max_body_bytes),
            basic_auth: route.get(ROUTE.basic_auth),
            jwt,
            login: route.get(ROUTE.login),
        }
    }

    fn print(&self, out: &mut TableEntries) {
        if let Some(allow) = &self.access.allow {
            out.push(ROUTE.allow, Value::texts(allow), false);
        }
        out.texts(ROUTE.deny, &self.access.deny);
        out.put(ROUTE.rate_limit, &self.rate_limit);
        out.put(ROUTE.max_requests, &self.max_requests);
        out.put(ROUTE.max_body_bytes, &self.max_body_bytes);
        out.put(ROUTE.basic_auth, &self.basic_auth);
        out.put(ROUTE.jwt, &self.jwt);
        out.put(ROUTE.login, &self.login);
    }
}
