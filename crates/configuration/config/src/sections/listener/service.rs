//! What a listener does with its connections: the keys that depend on `protocol`.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::PoolName;

use super::added_routes::AddedRoutes;
use super::dns::{self, DnsService};
use super::dsr::{self, DsrService};
use super::http::HttpSettings;
use super::tunnel::{self, TunnelService};
use super::udp::UdpService;
use super::{LISTENER, Listener, ListenerKeys, ListenerReader, NamedListener};
use crate::{Jwt, Policies, RateLimit, Route};
use evenkeel_policy::policies::edit::tables::headers;
use evenkeel_policy::policies::guard::tables::script::named_scripts;
use evenkeel_policy::reader as routes;
use evenkeel_policy::reader::Traffic;
use evenkeel_policy::removed_limit_keys::{ListenerRules, hint_at_listener};
use evenkeel_schema::extension::{self, NamedExtension};
use evenkeel_schema::prelude::*;

/// What a listener does with the connections it accepts: one variant per proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Service {
    /// `protocol = "tcp"`.
    Tcp(TcpService),
    /// `protocol = "dsr"`.
    Dsr(DsrService),
    /// `protocol = "http"`. Shared, so that a connection can keep it.
    Http(Arc<HttpService>),
    /// `protocol = "dns"`.
    Dns(Arc<DnsService>),
    /// `protocol = "udp"`.
    Udp(UdpService),
    /// `protocol = "tunnel"`.
    Tunnel(TunnelService),
}

/// Bytes are relayed unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TcpService {
    /// For connections that match no route. `None` only if there are routes.
    pub pool: Option<PoolName>,
    /// By the host name in the TLS hello and by the client's network. Each route leads to a pool.
    pub routes: Vec<Arc<Route>>,
    /// A connection without traffic in either direction is closed after this time; `None`: never.
    pub idle_timeout: Option<Duration>,
    /// `idle_timeout` is written in the configuration, and so also closes connections whose peers live.
    pub is_idle_timeout_set: bool,
}

/// HTTP in all supported versions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpService {
    /// For requests that match no route. `None` only if there are routes.
    pub pool: Option<PoolName>,
    /// The most specific match wins (see `evenkeel-route`).
    pub routes: Vec<Arc<Route>>,
    /// How many requests each client may make, over all routes.
    pub rate_limit: Option<RateLimit>,
    /// The policies for all requests and responses, unless their route overrides them.
    pub policies: Policies,
    /// Which tokens clients need, unless a route says otherwise.
    pub jwt: Option<Arc<Jwt>>,
    /// Limits and deadlines.
    pub settings: HttpSettings,
    /// An upgraded connection without traffic in either direction is closed after this time;
    /// `None`: never.
    pub idle_timeout: Option<Duration>,
}

keyword_enum! {
    /// The name of a service.
    pub enum Protocol {
        /// See [`TcpService`].
        Tcp = "tcp",
        /// See [`HttpService`].
        Http = "http",
        /// See [`UdpService`].
        Udp = "udp",
        /// See [`DnsService`].
        Dns = "dns",
        /// See [`DsrService`].
        Dsr = "dsr",
        /// See [`TunnelService`].
        Tunnel = "tunnel",
    }
}

impl Protocol {
    /// What the routes of such a listener match.
    pub(crate) fn traffic(self) -> Traffic {
        if self == Self::Tcp { Traffic::Connections } else { Traffic::Requests }
    }

    /// The default protocols offered inside TLS, by their ALPN names.
    pub const fn alpn(self) -> &'static [&'static str] {
        match self {
            Self::Tcp | Self::Udp | Self::Dns | Self::Dsr => &[],
            Self::Http => &["h2", "http/1.1"],
            Self::Tunnel => &["http/1.1"],
        }
    }
}

/// The keys that only HTTP listeners support.
const HTTP_ONLY: &[Key<ListenerKeys, ()>] = &[
    LISTENER.http.untyped(),
    LISTENER.timeouts.untyped(),
    LISTENER.rate_limit.untyped(),
    LISTENER.compress.untyped(),
    LISTENER.errors.untyped(),
    LISTENER.jwt.untyped(),
    LISTENER.headers.untyped(),
    LISTENER.cors.untyped(),
    LISTENER.scripts.untyped(),
    LISTENER.filters.untyped(),
    LISTENER.security_headers.untyped(),
];

/// Reads the keys of a protocol, and rejects those of the others.
pub(super) fn read<'a>(
    protocol: Option<Protocol>,
    named: &NamedListener<'a>,
    added: AddedRoutes<'a>,
) -> Option<Service> {
    let reader = &named.reader;
    let Some(protocol) = protocol else {
        // The protocol is invalid; report the other problems too.
        http(reader, added);
        return None;
    };
    for (key, own) in
        [(LISTENER.dns.untyped(), Protocol::Dns), (LISTENER.dsr.untyped(), Protocol::Dsr)]
    {
        if reader.has(key) && protocol != own {
            only_for(reader, key, own);
        }
    }

    let has_routes = reader.has(LISTENER.route) || added.first().is_some();
    if let Some(route) = added.first()
        && !matches!(protocol, Protocol::Http | Protocol::Tcp)
    {
        let message = format!(
            "the listener {:?} has protocol = {:?}, and so no routes",
            named.name,
            protocol.as_str()
        );
        reader.cx.problem(&route.position, message, None);
    }

    let udp_and_tunnel = [LISTENER.udp.untyped(), LISTENER.tunnel.untyped()];
    match protocol {
        Protocol::Dns => dns::read(reader).map(|dns| Service::Dns(dns.into())),
        Protocol::Dsr => {
            reject_unused_keys(reader, protocol, &socket_keys());
            missing_pool(named, "a DSR listener needs a `pool`");
            dsr::read(named).map(Service::Dsr)
        }
        Protocol::Tcp => {
            reject_unused_keys(reader, protocol, &udp_and_tunnel);
            if !has_routes && !reader.cx.has_sources.get() {
                missing_pool(named, "a TCP listener needs a `pool`");
            }
            Some(Service::Tcp(TcpService {
                pool: reader.get(LISTENER.pool),
                routes: routes::read(
                    &added.with(reader.tables(LISTENER.route)),
                    protocol.traffic(),
                    None,
                ),
                idle_timeout: reader.get(LISTENER.idle_timeout),
                is_idle_timeout_set: reader.has(LISTENER.idle_timeout),
            }))
        }
        Protocol::Udp => udp(named).map(Service::Udp),
        Protocol::Tunnel => {
            let others = [
                LISTENER.pool.untyped(),
                LISTENER.route.untyped(),
                LISTENER.idle_timeout.untyped(),
                LISTENER.abort_on_close.untyped(),
                LISTENER.udp.untyped(),
            ];
            reject_unused_keys(reader, protocol, &others);
            tunnel::read(reader).map(Service::Tunnel)
        }
        Protocol::Http => {
            reject_unused_keys(reader, protocol, &udp_and_tunnel);
            if !has_routes && !reader.cx.has_sources.get() {
                missing_pool(named, "this listener has neither a `pool` nor routes");
            }
            http(reader, added).map(|http| Service::Http(http.into()))
        }
    }
}

fn udp(named: &NamedListener<'_>) -> Option<UdpService> {
    let reader = &named.reader;
    let others = [
        LISTENER.tls.untyped(),
        LISTENER.route.untyped(),
        LISTENER.backlog.untyped(),
        LISTENER.max_connections_per_client.untyped(),
        LISTENER.queue_timeout.untyped(),
        LISTENER.defer_accept.untyped(),
        LISTENER.congestion_control.untyped(),
        LISTENER.abort_on_close.untyped(),
        LISTENER.tunnel.untyped(),
    ];
    reject_unused_keys(reader, Protocol::Udp, &others);
    missing_pool(named, "a UDP listener needs a `pool`");
    UdpService::read(
        &reader.table_or_defaults(LISTENER.udp),
        reader.get(LISTENER.pool),
        reader.get(LISTENER.idle_timeout),
        reader.has(LISTENER.idle_timeout),
    )
}

fn http<'a>(reader: &ListenerReader<'a>, added: AddedRoutes<'a>) -> Option<HttpService> {
    let jwt = reader.table(LISTENER.jwt).and_then(|table| Jwt::read(&table, None)).map(Arc::new);
    let (request, response) = headers::read(&reader.table_or_defaults(LISTENER.headers), None);
    let limit = reader.table(LISTENER.rate_limit);
    let limits = reader.table_or_defaults(LISTENER.http);
    let timeouts = reader.table_or_defaults(LISTENER.timeouts);
    let trusts = trusts_forwarded(reader.has(LISTENER.agent), reader.has(LISTENER.bind));
    let pool = reader.get(LISTENER.pool);

    let rate_limit = limit.and_then(|limit| RateLimit::read(&limit, reader.has(LISTENER.jwt)));
    let scripts = named_scripts(reader, LISTENER.scripts);
    let rules = ListenerRules {
        pool: pool.as_ref(),
        jwt: jwt.as_ref(),
        rate_limit: rate_limit.as_ref(),
        scripts: &scripts,
    };
    if let Some(jwt) = &jwt
        && pool.is_some()
    {
        let position = reader.key_position(LISTENER.jwt);
        evenkeel_policy::policies::guard::tables::jwt::hint_at_audience(
            reader.cx, &position, jwt, false,
        );
    }
    hint_at_listener(reader.cx, &reader.key_position(LISTENER.rate_limit), rules);
    let routes = routes::read_with_rules(
        &added.with(reader.tables(LISTENER.route)),
        Traffic::Requests,
        rules,
    );

    Some(HttpService {
        pool,
        routes,
        rate_limit,
        policies: Policies {
            request,
            response,
            cors: reader.get(LISTENER.cors),
            security_headers: reader.get(LISTENER.security_headers).then_some(true),
            compress: reader.get(LISTENER.compress),
            errors: reader.get(LISTENER.errors),
            scripts,
            filters: extension::filters(reader, LISTENER.filters),
            ..Policies::default()
        },
        jwt,
        idle_timeout: reader.get(LISTENER.idle_timeout),
        settings: HttpSettings::read(&limits, &timeouts, trusts)?,
    })
}

/// The default of `http.trust_forwarded`. If a listener is only an agent, its clients come through
/// a balancer that the operator has chosen.
fn trusts_forwarded(is_agent: bool, is_bound: bool) -> bool {
    is_agent && !is_bound
}

/// The listener keys that need sockets, and so do not apply to DSR.
fn socket_keys() -> Vec<Key<ListenerKeys, ()>> {
    let own = [
        LISTENER.bind.name(),
        LISTENER.protocol.name(),
        LISTENER.pool.name(),
        LISTENER.allow.name(),
        LISTENER.deny.name(),
        LISTENER.max_connections.name(),
        LISTENER.idle_timeout.name(),
        LISTENER.dsr.name(),
    ];
    Key::all().filter(|key| !own.contains(&key.name())).collect()
}

/// Rejects keys that belong to other protocols: `keys`, and those of HTTP.
fn reject_unused_keys(
    reader: &ListenerReader<'_>,
    protocol: Protocol,
    keys: &[Key<ListenerKeys, ()>],
) {
    let http_only = if protocol == Protocol::Http { &[] } else { HTTP_ONLY };
    let is_http_only = |name| http_only.iter().any(|known| known.name() == name);
    let others = keys.iter().filter(|key| !is_http_only(key.name()));
    for key in http_only.iter().chain(others).copied().filter(|key| reader.has(*key)) {
        match key.name() {
            // It is for the tokens of agents.
            name if name == LISTENER.jwt.name() && protocol == Protocol::Tunnel => {}
            name if name == LISTENER.tunnel.name() => only_for(reader, key, Protocol::Tunnel),
            name if name == LISTENER.udp.name() => only_for(reader, key, Protocol::Udp),
            name if is_http_only(name) => only_for(reader, key, Protocol::Http),
            name => {
                let message =
                    format!("`{name}` does not work with protocol = \"{}\"", protocol.as_str());
                reader.conflict(key, message, "remove it");
            }
        }
    }
}

fn only_for(reader: &ListenerReader<'_>, key: Key<ListenerKeys, ()>, protocol: Protocol) {
    let setting = format!("protocol = \"{}\"", protocol.as_str());
    let message = format!("`{}` is only for {setting}", key.name());
    reader.conflict(key, message, format!("write {setting}, or remove it"));
}

/// Reports that no pool is named, unless the key was only misplaced.
fn missing_pool(named: &NamedListener<'_>, message: &str) {
    let reader = &named.reader;
    if !reader.has(LISTENER.pool) && !reader.is_misplaced(LISTENER.pool) {
        let advice = "add pool = \"NAME\", and a [pool.NAME] with its targets";
        reader.cx.problem(&named.position, message, Some(advice.into()));
    }
}

/// Adds `idle_timeout`, if the protocol has one.
pub(super) fn print_idle_timeout(listener: &Listener, out: &mut TableEntries) {
    if listener.tunnel().is_some() || listener.dns().is_some() {
        return;
    }
    out.put(LISTENER.idle_timeout, &listener.idle_timeout());
    // Except for HTTP, writing the default value is not the same as leaving the key out.
    let is_set = matches!(&listener.service, Service::Tcp(tcp) if tcp.is_idle_timeout_set)
        || listener.udp().is_some_and(|udp| udp.is_idle_timeout_set)
        || listener.dsr().is_some_and(|dsr| dsr.is_idle_timeout_set);
    if let Some(entry) = out.entry_mut(LISTENER.idle_timeout).filter(|_| is_set) {
        entry.is_default = false;
    }
}

/// Adds the policies for all routes.
pub(super) fn print_policies(listener: &Listener, out: &mut TableEntries) {
    if let Some(HttpService { rate_limit, policies, .. }) = listener.http() {
        out.put(LISTENER.rate_limit, rate_limit);
        out.put(LISTENER.compress, &policies.compress);
        out.put(LISTENER.errors, &policies.errors);
        headers::print(LISTENER.headers, &policies.request, &policies.response, out);
        out.put(LISTENER.cors, &policies.cors);
        out.put(LISTENER.security_headers, &(policies.security_headers == Some(true)));
        out.texts(LISTENER.scripts, policies.scripts.iter().map(|script| &script.name));
        out.texts(LISTENER.filters, policies.filters.iter().map(NamedExtension::name));
    }
    out.put(LISTENER.jwt, &listener.jwt().cloned());
}

/// Adds the tables of the listener's protocol.
pub(super) fn print_tables(listener: &Listener, out: &mut TableEntries) {
    match &listener.service {
        Service::Tcp(_) => {}
        Service::Dsr(dsr) => out.put(LISTENER.dsr, dsr),
        Service::Dns(dns) => out.put(LISTENER.dns, dns),
        Service::Udp(udp) => out.put(LISTENER.udp, udp),
        Service::Tunnel(tunnel) => out.put(LISTENER.tunnel, tunnel),
        Service::Http(http) => {
            let trusts = trusts_forwarded(listener.agent.is_some(), !listener.bind.is_empty());
            let settings = &http.settings;
            out.put_table(LISTENER.http.definition, false, |out| {
                settings.print_limits(trusts, out);
            });
            out.put_table(LISTENER.timeouts.definition, false, |out| settings.print_timeouts(out));
        }
    }
}
