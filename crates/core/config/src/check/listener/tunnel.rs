//! `[listener.NAME.tunnel]` and `[listener.NAME.agent]`.

use evenkeel_tls::{ClientTlsConfig, TlsClient, sha256};
use evenkeel_types::{NameError, PoolName};

use crate::check::NamedSection;
use crate::check::secret::{header_safe, stored, token};
use crate::checked::{
    Action, Agent, ClientPolicy, DiscoverySource, ENDPOINT_PLACEHOLDER, Listener, Pool, Protocol,
    Secret, ServiceUrl, StaticToken, Tenant, TunnelService,
};
use crate::diagnostics::problem::Position;
use crate::diagnostics::value_error::ValueError;
use crate::keys::{self, AGENT, LISTENER, STATIC_TOKEN, TENANT, TUNNEL};
use crate::limits::MAX_STATIC_TOKENS;
use crate::read::{Item, NamedTable, ReadContext, Reader};
use crate::sections::listener::tls::TLS;
use crate::sections::pool::references::PoolReference;
use crate::sections::pool::service_url::service_url;
use crate::sections::pool::tls_files::certificate;
use crate::sections::route::policy::jwt;
use crate::tree::Data;
use crate::values::address;

type ListenerReader<'a> = Reader<'a, keys::Listener>;

/// Reads the authentication and permissions of a listener with `protocol = "tunnel"`.
pub(crate) fn service(listener: &ListenerReader<'_>) -> TunnelService {
    let reader = listener.table_or_defaults(LISTENER.tunnel);
    let (token, token_from) = token(&reader, TUNNEL.token, "EVENKEEL_AGENT_TOKEN").unzip();
    let service = TunnelService {
        jwt: jwt::of_agents(listener, LISTENER.jwt),
        token,
        token_from,
        tokens: static_tokens(&reader),
        certificate_names: certificate_names(listener, &reader),
        accepts_agents: reader.flag(TUNNEL.agents),
        forwards: reader.flag(TUNNEL.forward),
        requires_endpoints: reader.flag(TUNNEL.require_endpoints),
        max_per_address: reader.maybe(TUNNEL.max_per_address),
        tenants: tenants(&reader),
    };
    if service.token.is_some() && service.jwt.is_some() {
        listener.conflict(
            LISTENER.jwt,
            "an agent sends only one token",
            "remove `jwt` or `tunnel.token`",
        );
    }
    if !service.accepts_agents && !service.forwards {
        reader.conflict(
            TUNNEL.agents,
            "this listener would accept neither agents nor clients",
            "add forward = true",
        );
    }
    if service.requires_endpoints && !listener.has(LISTENER.jwt) && !reader.has(TUNNEL.tenant) {
        reader.conflict(
            TUNNEL.require_endpoints,
            "`require_endpoints` only applies to signed tokens",
            "add `jwt` to the listener",
        );
    }
    service
}

fn static_tokens(tunnel: &Reader<'_, keys::Tunnel>) -> Option<Vec<StaticToken>> {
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
            .filter_map(|item| static_token(&item, &title))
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

fn static_token(item: &Item<'_>, title: &str) -> Option<StaticToken> {
    let reader: Reader<'_, keys::StaticToken> = item.table(title.to_owned())?;
    let endpoints = reader.item(STATIC_TOKEN.endpoints).map(|list| patterns(&list.entries()));
    let env = STATIC_TOKEN.env;
    let file = STATIC_TOKEN.file;
    let (hash, from) = match (reader.item(STATIC_TOKEN.sha256), reader.has(env), reader.has(file)) {
        (Some(hash), false, false) => (hash.read(token_hash)?, None),
        (None, true, false) | (None, false, true) => {
            let (value, from) = stored(item, &reader, env, file)?;
            (sha256(header_safe(item, &value)?.0.as_bytes()), Some(from))
        }
        _ => {
            item.problem(
                "a token needs exactly one source",
                Some("write `sha256`, `env` or `file`".into()),
            );
            return None;
        }
    };
    Some(StaticToken { sha256: Secret(hash), from, endpoints })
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
    tunnel: &Reader<'_, keys::Tunnel>,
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
            let advice = "a certificate for one would serve the other too; remove one, or let them differ at their start or end";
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

/// Endpoint names, or prefixes followed by `*`.
fn patterns(entries: &[Item<'_>]) -> Vec<String> {
    let pattern = |text: &str| match text.strip_suffix('*') {
        Some("") => Ok(text.to_owned()),
        begin => name_by(PoolName::endpoint, begin.unwrap_or(text)).map(|_| text.to_owned()),
    };
    entries.iter().filter_map(|item| item.read(pattern)).collect()
}

fn tenants(tunnel: &Reader<'_, keys::Tunnel>) -> Vec<Tenant> {
    let mut all: Vec<Tenant> = Vec::new();
    for reader in tunnel.tables(TUNNEL.tenant) {
        reader.required(TENANT.endpoints);
        reader.required(TENANT.jwt);
        let id = reader.required(TENANT.id).and_then(|item| item.read(name));
        if all.iter().any(|other| Some(&other.id) == id.as_ref()) {
            reader.conflict(TENANT.id, "another tenant has this `id`", "give each its own");
        }
        let endpoints = patterns(&reader.entries(TENANT.endpoints));
        all.extend(id.zip(jwt::of_agents(&reader, TENANT.jwt)).map(|(id, jwt)| Tenant {
            id,
            endpoints,
            jwt,
        }));
    }
    all
}

fn name(text: &str) -> Result<String, ValueError> {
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

/// Reads the balancer that this process connects to as an agent.
pub(crate) fn agent(
    named: &NamedTable<'_, keys::Listener>,
    protocol: Option<Protocol>,
) -> Option<Agent> {
    let listener = &named.reader;
    if let Some(other @ Protocol::Tunnel) = protocol {
        let message = format!("`agent` does not work with protocol = \"{}\"", other.as_str());
        listener.conflict(LISTENER.agent, message, "agents serve \"http\", \"tcp\" and \"udp\"");
    }
    let reader = listener.table(LISTENER.agent)?;
    let item = reader.required(AGENT.connect)?;
    let own_token = || token(&reader, AGENT.token, "EVENKEEL_AGENT_TOKEN");
    let mut to = service_url(&reader, &item, AGENT.ca, own_token)?;
    if to.path.contains('?') {
        item.problem("the URL of `connect` must not have a query", Some("remove it".into()));
    }
    let (certificate, own) = certificate(&reader, AGENT.certificate, AGENT.key).unzip();
    if let Some((tls, certificate)) = to.tls.as_mut().zip(own) {
        tls.client =
            TlsClient::new(ClientTlsConfig { certificate, ..tls.client.settings().clone() })
                .ok()?;
    }
    for key in [AGENT.ca.untyped(), AGENT.certificate.untyped()] {
        if reader.has(key) && to.tls.is_none() {
            let name = key.name();
            reader.conflict(
                key,
                format!("`{name}` is not used without TLS"),
                format!("write https:// in `connect`, or remove `{name}`"),
            );
        }
    }
    let tenant = reader.item(AGENT.tenant).and_then(|item| item.read(name));
    let name = reader.plain(AGENT.endpoint).unwrap_or(named.name);
    let name = PoolName::endpoint(name).map_err(|error| {
        let message = format!("{name:?} cannot be the name of an endpoint: {error}");
        reader.conflict(AGENT.endpoint, message, "write one such as \"shop\"");
    });
    let connections = reader.number(AGENT.connections);
    let weight = reader.number(AGENT.weight);
    Some(Agent {
        to,
        name: reader.parse(AGENT.name),
        connections,
        weight,
        tenant,
        certificate,
        proxy: proxy(&reader),
        endpoint: name.ok()?,
    })
}

fn proxy(reader: &Reader<'_, keys::Agent>) -> Option<ServiceUrl> {
    let credentials = token(reader, AGENT.proxy_credentials, "EVENKEEL_PROXY_CREDENTIALS");
    if credentials.is_some() && !reader.has(AGENT.proxy) {
        reader.conflict(
            AGENT.proxy_credentials,
            "`proxy_credentials` has no effect without `proxy`",
            "add `proxy`",
        );
    }
    let item = reader.item(AGENT.proxy)?;
    if item.text()?.contains('@') {
        item.report(
            ValueError::new(
                "the URL cannot have a user or a password",
                "put USER:PASSWORD into `proxy_credentials`",
            )
            .secret(),
        );
        return None;
    }
    let proxy = service_url(reader, &item, AGENT.ca, || credentials)?;
    if proxy.tls.is_some() || proxy.path != "/" {
        let advice = "write http://HOST:PORT; with https:// in `connect`, traffic through the proxy is still encrypted";
        item.problem("the proxy URL must not use https:// or have a path", Some(advice.into()));
    }
    Some(proxy)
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
    if is_open && !is_written {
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
    pools: &[NamedSection<'_, Pool>],
    listeners: &[NamedSection<'_, Listener>],
    uses: &mut Vec<PoolReference>,
) {
    let pools = || pools.iter().filter_map(|pool| pool.value.as_ref());
    for (position, listener) in
        listeners.iter().filter_map(|one| Some((&one.position, one.value.as_ref()?)))
    {
        if listener.tunnel().is_some_and(|tunnel| tunnel.forwards) {
            let of_agents = pools().filter(|pool| {
                let source = pool.discover.as_ref().map(|discover| &discover.discovery_source);
                matches!(source, Some(DiscoverySource::Agents(_)))
            });
            uses.extend(of_agents.map(|pool| PoolReference {
                name: pool.name.to_string(),
                position: position.clone(),
            }));
        }
        for route in listener.routes() {
            if let Action::Endpoint { pool: name, .. } = &route.action
                && let Some(pool) = pools().find(|pool| pool.name == *name)
            {
                check_endpoint_pool(cx, position, &route.label, pool);
            }
        }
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
