//! `[listener.NAME.tunnel]`: who may connect as an agent.

use std::sync::Arc;

use evenkeel_tls::sha256;
use evenkeel_types::{ListenerName, NameError, PoolName, TargetName};

use super::tls::TLS;
use super::{LISTENER, ListenerReader};
use crate::{Action, ClientPolicy, DiscoverySource, Jwt, Listener, Pool};
use evenkeel_policy::policies::guard::tables::jwt;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::Data;
use evenkeel_schema::values::address;
use evenkeel_schema::values::secret::{self, Secret, SecretSource, header_safe, stored};

/// What stands for the name of the endpoint in `certificate_names`.
pub(crate) const ENDPOINT_PLACEHOLDER: &str = "{endpoint}";

section! {
    /// Who may serve as an agent. Only with `protocol = "tunnel"`.
    TUNNEL: TunnelKeys = "listener.NAME.tunnel", alone token;
    pub struct TunnelService, read(reader, listener: &ListenerReader<'_>);

    let (token, from) = secret::token(reader, TUNNEL.token, "EVENKEEL_AGENT_TOKEN").unzip();
    /// If set, agents must send it as `Authorization: Bearer …`. Required unless `bind` is a
    /// loopback address or a unix socket, or `tokens`, `jwt`, `allow` or `tls.client_ca` (unless
    /// certificates are optional) restricts who may connect, because a connected agent receives
    /// your clients' requests.
    pub token as token_from: Option<SecretSource> = one(),
        read from;
    /// Static tokens, at most 1_000, of which an agent must send one. If `token` or `jwt` is set
    /// too, those tokens are accepted as well. An empty list by itself admits no agent.
    tokens: TableArray<StaticTokenKeys> = many(),
        print |tunnel, out| {
            // Write an empty list too: it admits no agent, unlike a missing key.
            if let Some(tokens) = &tunnel.tokens {
                out.push(TUNNEL.tokens, Value::tables(tokens, StaticToken::print), false);
            }
        };
    /// If set, an agent may only serve an endpoint if its client certificate has one of these
    /// alternative names (DNS or URI), with the name of that endpoint for `{endpoint}`. Needs
    /// `tls.client_ca`. Tokens are still required, if there are any.
    /// Why this default: Certificates issued for other purposes do not name endpoints.
    pub certificate_names: Option<Vec<String>> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"{endpoint}.agents.example.com\"" }, MAX_ENTRIES),
        read certificate_names(listener, reader);
    /// Also accept agents on the ports of this HTTP listener, with its TLS. Sites are on the listener
    /// `https` unless you define another. `bind` is then optional, and tokens are required.
    pub via: Option<ListenerName> = text("the name of a listener", 64);
    /// Accept agents.
    /// Why this default: It is the listener's main purpose.
    pub agents as accepts_agents: bool = flag(true);
    /// Accept clients that want a connection to an endpoint, such as `evenkeel forward` and
    /// `piko forward`. They need the same tokens as agents, and pass no route; to give them other
    /// tokens, use a further listener with `agents = false`.
    /// Why this default: These clients bypass routes and their access rules.
    pub forward as forwards: bool = flag(false);
    /// With `jwt`, reject signed tokens that do not list their endpoints (`piko.endpoints`), and so
    /// would be valid for all. Without this key, only the tokens of tenants need no such list. Piko
    /// behaves as with `false`.
    pub require_endpoints as requires_endpoints: Option<bool> = inherited_flag();
    /// Let TCP connections, UDP flows and WebSockets [continue in another tunnel](../reference/agents.md#outages)
    /// if theirs is lost. A change applies to new tunnels. A cluster always resumes streams.
    /// Why this default: Otherwise a new address or a short outage resets every shell.
    pub resume as resumes: bool = flag(true);
    /// Let all requests, such as downloads and event streams, continue in another tunnel and
    /// [wait through an outage](../reference/agents.md#outages), as TCP connections do. A change
    /// applies to new tunnels. Without a cluster, it needs `resume`.
    /// Why this default: Otherwise a new address cuts every download, and fails requests that cannot be repeated.
    pub resume_requests as resumes_requests: bool = flag(true);
    /// The most tunnels of agents from one IP address; further ones get 429. Without this key there
    /// is no limit, since all agents behind a NAT or another balancer have the same. Clients of
    /// `forward` count only towards the listener's limits.
    pub max_per_address: Option<u32> = count(1, MAX_CONNECTIONS);
    tenant: TableArray<TenantKeys> = many(),
        print |tunnel, out| {
            let tenants = &tunnel.tenants;
            out.push(TUNNEL.tenant, Value::tables(tenants, Tenant::print), tenants.is_empty());
        };

    /// If set, agents must send such a token.
    pub jwt: Option<Arc<Jwt>> => jwt::of_agents(listener, LISTENER.jwt);
    /// If set, agents must send it.
    pub token: Option<Secret> => token;
    /// If set, agents must send one of them, or else `token` or a signed one.
    pub tokens: Option<Vec<StaticToken>> => static_tokens(reader);
    /// Their ids are unique.
    pub tenants: Vec<Tenant> => tenants(reader);
}

section! {
    /// A static token: set exactly one of `sha256`, `env` and `file`. The configuration never
    /// contains the token itself.
    STATIC_TOKEN: StaticTokenKeys = "listener.NAME.tunnel.tokens";
    pub struct StaticToken, read(reader, item: &Item<'_>);

    let (hash, from) = token_source(item, reader).unzip();
    /// Its hash, from `printf %s "$TOKEN" | sha256sum`. Unlike the token, that is printed with the
    /// configuration, so the token must be random.
    sha256: Text = form("64 hexadecimal digits"),
        print |token, out| match &token.from {
            None => out.text(STATIC_TOKEN.sha256, &token.sha256.0),
            Some(from) => from.print(out),
        };
    /// The environment variable that contains it.
    env: Text = text("the name of an environment variable", 256).privileged();
    /// The file that contains it; surrounding white space is ignored.
    file: Text = text("a file name", MAX_PATH_BYTES).privileged();
    /// Whose token it is, for `evenkeel status agents`. Without this key, its position in the list.
    pub name: Option<TargetName> = form("a name such as \"alice\"");
    /// The endpoints that the token is valid for. A trailing `*` matches any suffix. Without this
    /// key, all.
    pub endpoints: Option<Vec<String>> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"shop\" or \"acme-*\"" }, MAX_ENTRIES),
        parse pattern;

    /// Its SHA-256, in lower-case hexadecimal digits.
    pub sha256: Secret => Secret(hash?);
    /// Where the token came from; `None` if the configuration has its hash.
    pub from: Option<SecretSource> => from?;
}

section! {
    /// A party that signs tokens for its own agents. Agents without a tenant are rejected, unless
    /// the listener has `jwt`, `tunnel.token` or `tunnel.tokens` for them.
    TENANT: TenantKeys = "listener.NAME.tunnel.tenant";
    pub struct Tenant, read(reader, earlier: &[Tenant]);

    /// What its agents send in `x-piko-tenant-id`.
    pub id?: String = text("a name such as \"acme\"", 64).required(),
        read tenant_id(reader, earlier);
    /// The endpoints that belong to the tenant, regardless of its tokens' claims. A trailing `*`
    /// matches any suffix.
    pub endpoints: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"shop\" or \"acme-*\"" }, MAX_ENTRIES).required(),
        parse pattern;
    /// Its keys, and what its tokens must say, as for the listener.
    pub jwt?: Arc<Jwt> = one().required(),
        read reader.required(TENANT.jwt).and_then(|_| jwt::of_agents(reader, TENANT.jwt));
}

impl TunnelService {
    /// Whether every agent needs a token.
    pub(crate) fn has_tokens(&self) -> bool {
        self.token.is_some()
            || self.tokens.is_some()
            || self.jwt.is_some()
            || !self.tenants.is_empty()
    }

    /// Whether a client certificate with these names, as in [`evenkeel_tls::ClientIdentity`],
    /// is valid for the endpoint. Without `certificate_names`, this is always true, even without a
    /// certificate.
    pub fn certifies(&self, names: &[String], endpoint: &str) -> bool {
        let has = |template: &String| {
            // CAs validate DNS names and URIs by different rules, so one must not match the other.
            let kind = if template.contains(':') { "URI" } else { "DNS" };
            names.contains(&format!("{kind}={}", template.replace(ENDPOINT_PLACEHOLDER, endpoint)))
        };
        self.certificate_names.as_ref().is_none_or(|templates| templates.iter().any(has))
    }
}

impl StaticToken {
    /// Whether the token is valid for this endpoint.
    pub fn permits(&self, endpoint: &str) -> bool {
        self.endpoints.as_ref().is_none_or(|patterns| matches_any(patterns, endpoint))
    }
}

impl Tenant {
    /// Whether this endpoint belongs to it.
    pub fn owns(&self, endpoint: &str) -> bool {
        matches_any(&self.endpoints, endpoint)
    }
}

fn matches_any(patterns: &[String], endpoint: &str) -> bool {
    patterns.iter().any(|own| {
        own.strip_suffix('*').map_or(own == endpoint, |begin| endpoint.starts_with(begin))
    })
}

/// Reads the authentication and permissions of a listener with `protocol = "tunnel"`.
pub(super) fn read(listener: &ListenerReader<'_>) -> Option<TunnelService> {
    let reader = listener.table_or_defaults(LISTENER.tunnel);
    let service = TunnelService::read(&reader, listener)?;
    if service.token.is_some() && service.jwt.is_some() {
        let advice = "remove `jwt` or `tunnel.token`";
        listener.conflict(LISTENER.jwt, "an agent sends only one token", advice);
    }
    if !service.accepts_agents && !service.forwards {
        let message = "this listener would accept neither agents nor clients";
        reader.conflict(TUNNEL.agents, message, "add forward = true");
    }
    if service.jwt.is_some() && service.requires_endpoints.is_none() {
        listener.cx.hint(
            &listener.key_position(LISTENER.jwt),
            "tokens that list no endpoints in the claim `piko.endpoints` are rejected",
            "set tunnel.require_endpoints = true to confirm this, or false to let them serve every endpoint",
        );
    }
    if service.requires_endpoints == Some(true)
        && !listener.has(LISTENER.jwt)
        && !reader.has(TUNNEL.tenant)
    {
        let message = "`require_endpoints` only applies to signed tokens";
        reader.conflict(TUNNEL.require_endpoints, message, "add `jwt` to the listener");
    }
    Some(service)
}

/// Whether a listener has `tunnel.via`, before that table is read.
pub(super) fn has_via(listener: &ListenerReader<'_>) -> bool {
    let tunnel = listener.item(LISTENER.tunnel).and_then(|tunnel| tunnel.value.as_table());
    tunnel.is_some_and(|tunnel| tunnel.contains_key(TUNNEL.via.name()))
}

fn static_tokens(tunnel: &Reader<'_, TunnelKeys>) -> Option<Vec<StaticToken>> {
    let list = tunnel.item(TUNNEL.tokens)?;
    let Data::Array(entries) = list.value else {
        return if is_bare_token(&list) { None } else { list.mismatch() };
    };
    if entries.len() > MAX_STATIC_TOKENS {
        let advice =
            format!("it can have at most {MAX_STATIC_TOKENS}; for more, use signed tokens (`jwt`)");
        tunnel.conflict(TUNNEL.tokens, format!("`tokens` has {} entries", entries.len()), advice);
    }
    let title = tunnel.title_of(TUNNEL.tokens.name());
    let items = entries.iter().take(MAX_STATIC_TOKENS).map(|entry| list.child(entry));
    Some(
        items
            .filter(|item| !is_bare_token(item))
            .filter_map(|item| StaticToken::read(&item.table(title.clone())?, &item))
            .collect(),
    )
}

/// Reports a string where a table is expected. It is probably a token, which the usual message
/// would reveal.
fn is_bare_token(item: &Item<'_>) -> bool {
    let is_text = matches!(item.value, Data::String(_));
    if is_text {
        let advice =
            "write tokens = [{ sha256 = \"ITS HASH\" }], or tokens = [{ file = \"/path\" }]";
        item.report(
            ValueError::new("the configuration must not contain the secret itself", advice)
                .secret(),
        );
    }
    is_text
}

/// The hash of a static token, and where the token is stored.
fn token_source(
    item: &Item<'_>,
    reader: &Reader<'_, StaticTokenKeys>,
) -> Option<(String, Option<SecretSource>)> {
    let env = STATIC_TOKEN.env;
    let file = STATIC_TOKEN.file;
    match (reader.item(STATIC_TOKEN.sha256), reader.has(env), reader.has(file)) {
        (Some(hash), false, false) => Some((hash.read(token_hash)?, None)),
        (None, true, false) | (None, false, true) => {
            let (value, from) = stored(item, reader, env, file)?;
            Some((sha256(header_safe(item, &value)?.0.as_bytes()), Some(from)))
        }
        _ => {
            let advice = "write `sha256`, `env` or `file`";
            item.problem("a token needs exactly one source", Some(advice.into()));
            None
        }
    }
}

fn token_hash(text: &str) -> Result<String, ValueError> {
    let advice = "write the 64 hexadecimal digits from: printf %s \"$TOKEN\" | sha256sum";
    let hash = text.to_ascii_lowercase();
    if hash.len() != 64 || !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        // It may be the token itself.
        return Err(ValueError::new("`sha256` is not a SHA-256 hash", advice).secret());
    }
    // What that command prints if the variable is not set.
    if hash == sha256(b"") {
        return Err(ValueError::new("this is the hash of an empty token", advice));
    }
    Ok(hash)
}

fn certificate_names(
    listener: &ListenerReader<'_>,
    tunnel: &Reader<'_, TunnelKeys>,
) -> Option<Vec<String>> {
    let list = tunnel.item(TUNNEL.certificate_names)?;
    let tls = listener.item(LISTENER.tls).and_then(|tls| tls.value.as_table());
    if !tls.is_some_and(|tls| tls.contains_key(TLS.client_ca.name())) {
        tunnel.conflict(
            TUNNEL.certificate_names,
            "`certificate_names` needs client certificates",
            "set `tls.client_ca` to a file with the authorities that sign them",
        );
    }
    let mut all: Vec<String> = Vec::new();
    for item in list.entries() {
        let Some(template) = item.read(certificate_name) else { continue };
        if let Some(other) = all.iter().find(|other| is_ambiguous(other, &template)) {
            let message =
                format!("{other:?} and {template:?} can be the same name for different endpoints");
            let advice = "a certificate for one endpoint would be valid for the other endpoint too; remove one of the two names, or let them differ at their start or end";
            item.problem(message, Some(advice.into()));
        }
        all.push(template);
    }
    Some(all)
}

/// Whether two templates can yield the same name for two endpoints. That is the case if the extra
/// text that one has next to the placeholder could be part of an endpoint name.
fn is_ambiguous(one: &str, other: &str) -> bool {
    let Some(((start, end), (other_start, other_end))) =
        one.split_once(ENDPOINT_PLACEHOLDER).zip(other.split_once(ENDPOINT_PLACEHOLDER))
    else {
        return false;
    };
    let before = start.strip_prefix(other_start).or_else(|| other_start.strip_prefix(start));
    let after = end.strip_suffix(other_end).or_else(|| other_end.strip_suffix(end));
    let fits = |more: &str| more.is_empty() || PoolName::endpoint(more).is_ok();
    one != other && before.is_some_and(fits) && after.is_some_and(fits)
}

fn certificate_name(text: &str) -> Result<String, ValueError> {
    let advice = "write one such as \"{endpoint}.agents.example.com\" or \"spiffe://example.com/{endpoint}\"";
    if !text.contains(ENDPOINT_PLACEHOLDER) {
        return Err(ValueError::new(format!("{text:?} lacks {ENDPOINT_PLACEHOLDER}"), advice));
    }
    if text.matches(ENDPOINT_PLACEHOLDER).count() > 1 {
        return Err(ValueError::new(
            format!("{text:?} has {ENDPOINT_PLACEHOLDER} more than once"),
            advice,
        ));
    }
    // Without a colon, it is compared with DNS names.
    let marks = if text.contains(':') { "-._~:/@" } else { "-._" };
    let is_odd =
        |character: &char| !character.is_ascii_alphanumeric() && !marks.contains(*character);
    match text.replace(ENDPOINT_PLACEHOLDER, "").chars().find(is_odd) {
        Some(odd) => Err(ValueError::new(format!("{odd:?} cannot be part of such a name"), advice)),
        None => Ok(text.to_owned()),
    }
}

/// The name of an endpoint, or a prefix followed by `*`.
fn pattern(text: &str) -> Result<String, ValueError> {
    match text.strip_suffix('*') {
        Some("") => Ok(text.to_owned()),
        begin => name_by(PoolName::endpoint, begin.unwrap_or(text)).map(|_| text.to_owned()),
    }
}

fn tenants(tunnel: &Reader<'_, TunnelKeys>) -> Vec<Tenant> {
    let mut all = Vec::new();
    for reader in tunnel.tables(TUNNEL.tenant) {
        all.extend(Tenant::read(&reader, &all));
    }
    all
}

fn tenant_id(reader: &Reader<'_, TenantKeys>, earlier: &[Tenant]) -> Option<String> {
    let id = reader.try_get_with(TENANT.id, |item| item.read(tenant_name))?;
    if earlier.iter().any(|other| other.id == id) {
        reader.conflict(TENANT.id, "another tenant has this `id`", "give each its own");
    }
    Some(id)
}

pub(super) fn tenant_name(text: &str) -> Result<String, ValueError> {
    name_by(PoolName::new, text)
}

fn name_by(
    check: fn(&str) -> Result<PoolName, NameError>,
    text: &str,
) -> Result<String, ValueError> {
    let reject = |error| {
        ValueError::new(format!("{text:?} cannot be a name: {error}"), "write one such as \"acme\"")
    };
    check(text).map(|_| text.to_owned()).map_err(reject)
}

/// Reports a tunnel listener without authentication, since an admitted agent receives clients'
/// requests.
pub(crate) fn require_tunnel_auth(reader: &ListenerReader<'_>, listener: &Listener) {
    let has_names = listener.tunnel().is_some_and(|tunnel| tunnel.certificate_names.is_some());
    let clients = listener.tls.as_ref().and_then(|tls| tls.clients.as_ref());
    let needs_certificate =
        has_names || clients.is_some_and(|clients| clients.policy == ClientPolicy::Required);
    let is_open =
        listener.tunnel().is_some_and(|tunnel| tunnel.token.is_none() && tunnel.tenants.is_empty())
            && listener.access.allow.is_none()
            && !needs_certificate
            && !listener.bind.iter().all(address::is_local);
    // Check the keys too: a token that is set but invalid was already reported.
    let tunnel = reader.table_or_defaults(LISTENER.tunnel);
    let is_written =
        tunnel.has(TUNNEL.token) || tunnel.has(TUNNEL.tokens) || reader.has(LISTENER.jwt);
    if tunnel.has(TUNNEL.via) {
        if !is_written && !tunnel.has(TUNNEL.tenant) {
            let message = "with `via`, any client of that listener could connect without a token";
            tunnel.conflict(TUNNEL.via, message, "add tunnel.token = { file = \"token\" }");
        }
        if clients.is_some() {
            let message = "with `via`, agents would avoid `tls.client_ca`";
            tunnel.conflict(TUNNEL.via, message, "remove one of them");
        } else if listener.tls.is_some() && !reader.has(LISTENER.bind) {
            let advice = "remove it; the listener in `via` has its own";
            reader.conflict(LISTENER.tls, "`tls` has no effect without `bind`", advice);
        }
    } else if is_open && !is_written {
        let danger = if listener.accepts_agents() {
            "serve your clients as an agent"
        } else {
            "connect to every endpoint"
        };
        let message = format!("anyone who can reach this address could {danger}");
        let advice = "add tunnel = { token = { env = \"EVENKEEL_AGENT_TOKEN\" } }, or `allow` with the agents' addresses";
        reader.conflict(LISTENER.bind, message, advice);
    }
}

/// Rejects routes to an endpoint of a pool that has none, and records the pools that `forward`
/// uses.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    check_via(cx, listeners);

    let pools = || pools.iter().filter_map(|pool| pool.value.as_ref());
    for (position, listener) in
        listeners.iter().filter_map(|one| Some((&one.position, one.value.as_ref()?)))
    {
        if listener.tunnel().is_some_and(|tunnel| tunnel.forwards) {
            let of_agents = pools().filter(|pool| {
                let source = pool.discover.as_ref().map(|discover| &discover.discovery_source);
                matches!(source, Some(DiscoverySource::Agents(_)))
            });
            of_agents.for_each(|pool| cx.refer_to_pool(pool.name.as_str(), position));
        }
        for route in listener.routes() {
            if let Action::Endpoint { pool: name, .. } = &route.action
                && let Some(pool) = pools().find(|pool| pool.name == *name)
            {
                check_endpoint_pool(cx, position, route.shown_label(), pool);
            }
        }
    }
}

/// Checks that each `via` names an HTTP listener, and that each handshake there has one receiver.
fn check_via(cx: &ReadContext<'_>, listeners: &[NamedSection<'_, Listener>]) {
    let mut earlier: Vec<&TunnelService> = Vec::new();
    for listener in listeners {
        let Some(tunnel) = listener.value.as_ref().and_then(Listener::tunnel) else { continue };
        let Some(via) = &tunnel.via else { continue };

        // A listener without a value has problems of its own.
        let is_http = listeners.iter().any(|other| {
            other.name == via.as_str() && other.value.iter().all(|other| other.http().is_some())
        });
        if !is_http && !cx.is_incomplete.get() {
            let message =
                format!("`tunnel.via` names {:?}, which is no HTTP listener", via.as_str());
            let advice = "name a listener with protocol = \"http\"; that of sites is \"https\"";
            cx.problem(&listener.position, message, Some(advice.into()));
        }

        let is_taken = earlier.iter().filter(|other| other.via == tunnel.via).any(|other| {
            (other.accepts_agents && tunnel.accepts_agents) || (other.forwards && tunnel.forwards)
        });
        if is_taken {
            let message = format!("another listener has tunnel.via = {:?}", via.as_str());
            let advice = "use one listener for agents, and at most one more for `forward`";
            cx.problem(&listener.position, message, Some(advice.into()));
        }
        earlier.push(tunnel);
    }
}

/// Checks the pool of a route that has an `endpoint`.
pub(crate) fn check_endpoint_pool(
    cx: &ReadContext<'_>,
    position: &Position,
    route: &str,
    pool: &Pool,
) {
    if !pool.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint()) {
        let message = format!(
            "the route {route} has an `endpoint`, but the pool {} does not discover the agents of all endpoints",
            pool.name
        );
        let advice = "give the pool discover = { agents = \"*\" }, or remove `endpoint`";
        cx.problem(position, message, Some(advice.into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_needs_the_whole_name_and_of_the_right_kind() {
        let templates = ["{endpoint}.agents.test", "spiffe://test/{endpoint}"];
        let service = TunnelService {
            jwt: None,
            token: None,
            token_from: None,
            tokens: None,
            certificate_names: Some(templates.map(str::to_owned).to_vec()),
            via: None,
            accepts_agents: true,
            forwards: false,
            resumes: true,
            resumes_requests: true,
            requires_endpoints: None,
            max_per_address: None,
            tenants: Vec::new(),
        };
        for (name, is_good) in [
            ("DNS=shop.agents.test", true),
            ("URI=spiffe://test/shop", true),
            ("DNS=blog.agents.test", false),
            ("DNS=workshop.agents.test", false),
            ("DNS=shop.agents.test.evil.test", false),
            ("DNS=*.agents.test", false),
            ("URI=shop.agents.test", false),
            ("DNS=spiffe://test/shop", false),
            ("URI=spiffe://test/shop/more", false),
        ] {
            assert_eq!(
                service.certifies(&["DNS=other".into(), name.into()], "shop"),
                is_good,
                "{name}"
            );
        }
        assert!(!service.certifies(&[], "shop"));
        assert!(TunnelService { certificate_names: None, ..service }.certifies(&[], "shop"));
    }
}
