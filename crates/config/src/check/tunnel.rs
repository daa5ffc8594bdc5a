//! `[listener.NAME.tunnel]` and `[listener.NAME.agent]`.

use evenkeel_base::{NameError, PoolName};
use evenkeel_pki::{Client, Terms};

use super::discover::endpoint;
use super::pool_tls::certificate;
use super::pools::PoolUse;
use super::secret::token;
use super::{Placed, jwt};
use crate::address;
use crate::checked::{Action, Agent, Endpoint, Feed, Listener, Pool, Protocol, Tenant, TunnelService};
use crate::complaint::Complaint;
use crate::keys::{self, AGENT, LISTENER, TENANT, TUNNEL};
use crate::read::{Cx, NamedTable, Reader};

type ListenerReader<'a> = Reader<'a, keys::Listener>;

/// Who may connect to a listener with `protocol = "tunnel"`, and what for.
pub(super) fn service(listener: &ListenerReader<'_>) -> TunnelService {
    let reader = listener.table_or_presets(LISTENER.tunnel);
    let (token, token_from) = token(&reader, TUNNEL.token, "EVENKEEL_AGENT_TOKEN").unzip();
    let service = TunnelService {
        jwt: jwt::of_agents(listener, LISTENER.jwt),
        token,
        token_from,
        takes_agents: reader.flag(TUNNEL.agents),
        forwards: reader.flag(TUNNEL.forward),
        requires_endpoints: reader.flag(TUNNEL.require_endpoints),
        max_per_address: reader.maybe(TUNNEL.max_per_address),
        tenants: tenants(&reader),
    };
    if service.token.is_some() && service.jwt.is_some() {
        listener.conflict(LISTENER.jwt, "an agent sends only one token", "remove `jwt` or `tunnel.token`");
    }
    if !service.takes_agents && !service.forwards {
        reader.conflict(TUNNEL.agents, "this listener would accept nobody", "add forward = true");
    }
    if service.requires_endpoints && !listener.has(LISTENER.jwt) && !reader.has(TUNNEL.tenant) {
        reader.conflict(
            TUNNEL.require_endpoints,
            "only signed tokens can list endpoints",
            "add `jwt` to the listener",
        );
    }
    service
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
        let pattern = |text: &str| match text.strip_suffix('*') {
            Some("") => Ok(text.to_owned()),
            begin => name_by(PoolName::endpoint, begin.unwrap_or(text)).map(|_| text.to_owned()),
        };
        let endpoints =
            reader.entries(TENANT.endpoints).iter().filter_map(|item| item.read(pattern)).collect();
        all.extend(id.zip(jwt::of_agents(&reader, TENANT.jwt)).map(|(id, jwt)| Tenant {
            id,
            endpoints,
            jwt,
        }));
    }
    all
}

fn name(text: &str) -> Result<String, Complaint> {
    name_by(PoolName::new, text)
}

fn name_by(check: fn(&str) -> Result<PoolName, NameError>, text: &str) -> Result<String, Complaint> {
    let refuse =
        |error| Complaint::new(format!("{text:?} cannot be a name: {error}"), "write one such as \"acme\"");
    check(text).map(|_| text.to_owned()).map_err(refuse)
}

/// Where this process connects to as an agent.
pub(super) fn agent(named: &NamedTable<'_, keys::Listener>, protocol: Option<Protocol>) -> Option<Agent> {
    let listener = &named.reader;
    if let Some(other @ Protocol::Tunnel) = protocol {
        let message = format!("`agent` does not work with protocol = \"{}\"", other.as_str());
        listener.conflict(LISTENER.agent, message, "agents serve \"http\", \"tcp\" and \"udp\"");
    }
    let reader = listener.table(LISTENER.agent)?;
    let item = reader.required(AGENT.connect)?;
    let own_token = || token(&reader, AGENT.token, "EVENKEEL_AGENT_TOKEN");
    let mut to = endpoint(&reader, &item, AGENT.ca, own_token)?;
    if to.path != "/" {
        let advice = "set `endpoint` to the name of the service";
        item.problem("the URL of `connect` has no path", Some(advice.into()));
    }
    let (certificate, own) = certificate(&reader, AGENT.certificate, AGENT.key).unzip();
    if let Some((tls, certificate)) = to.tls.as_mut().zip(own) {
        tls.client = Client::new(Terms { certificate, ..tls.client.terms().clone() }).ok()?;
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
    let (connections, weight) = (reader.number(AGENT.connections), reader.number(AGENT.weight));
    Some(Agent { to, connections, weight, tenant, certificate, proxy: proxy(&reader), endpoint: name.ok()? })
}

fn proxy(reader: &Reader<'_, keys::Agent>) -> Option<Endpoint> {
    let credentials = token(reader, AGENT.proxy_credentials, "EVENKEEL_PROXY_CREDENTIALS");
    if credentials.is_some() && !reader.has(AGENT.proxy) {
        reader.conflict(AGENT.proxy_credentials, "there is no proxy to send them to", "add `proxy`");
    }
    let item = reader.item(AGENT.proxy)?;
    if item.text()?.contains('@') {
        item.complain(
            Complaint::new(
                "the URL cannot have a user or a password",
                "put USER:PASSWORD into `proxy_credentials`",
            )
            .secret(),
        );
        return None;
    }
    let proxy = endpoint(reader, &item, AGENT.ca, || credentials)?;
    if proxy.tls.is_some() || proxy.path != "/" {
        let advice = "write http://HOST:PORT; with https:// in `connect`, what passes the proxy is encrypted all the same";
        item.problem("the URL of a proxy has neither https:// nor a path", Some(advice.into()));
    }
    Some(proxy)
}

/// Whoever is admitted as an agent gets the requests of others.
pub(super) fn guard_tunnel(reader: &ListenerReader<'_>, listener: &Listener) {
    let is_open = listener.tunnel().is_some_and(|tunnel| tunnel.token.is_none() && tunnel.tenants.is_empty())
        && listener.access.allow.is_none()
        && listener.tls.as_ref().is_none_or(|tls| tls.clients.is_none())
        && !listener.bind.iter().all(address::is_local);
    // Without a problem of its own, the token was not written.
    let is_written = reader.table_or_presets(LISTENER.tunnel).has(TUNNEL.token) || reader.has(LISTENER.jwt);
    if is_open && !is_written {
        let danger = if listener.takes_agents() {
            "serve your clients as an agent"
        } else {
            "connect to every endpoint"
        };
        let message = format!("everybody who can reach this address could {danger}");
        let advice = "add tunnel = { token = { env = \"EVENKEEL_AGENT_TOKEN\" } }, or `allow` with the agents' addresses";
        reader.conflict(LISTENER.bind, message, advice);
    }
}

/// Refuses routes to an endpoint of a pool that has none, and notes the pools that `forward` uses.
pub(super) fn check(
    cx: &Cx<'_>,
    pools: &[Placed<'_, Pool>],
    listeners: &[Placed<'_, Listener>],
    uses: &mut Vec<PoolUse>,
) {
    let feeds = || {
        pools.iter().filter_map(|pool| {
            Some((pool.name, pool.value.as_ref()?.discover.as_ref().map(|discover| &discover.feed)))
        })
    };
    for (place, listener) in listeners.iter().filter_map(|one| Some((&one.place, one.value.as_ref()?))) {
        if listener.tunnel().is_some_and(|tunnel| tunnel.forwards) {
            let of_agents = feeds().filter(|(_, feed)| matches!(feed, Some(Feed::Agents(_))));
            uses.extend(of_agents.map(|(name, _)| PoolUse { name: name.to_owned(), place: place.clone() }));
        }
        for route in listener.routes() {
            if let Action::Endpoint { pool, .. } = &route.action
                && feeds().any(|(name, feed)| name == pool.as_str() && feed != Some(&Feed::Agents(None)))
            {
                let message = format!(
                    "the route {} has an `endpoint`, but the pool {pool} is not for any endpoint",
                    route.label
                );
                cx.problem(
                    place,
                    message,
                    Some("give the pool discover = { agents = \"*\" }, or remove `endpoint`".into()),
                );
            }
        }
    }
}
