//! `[listener.NAME]`.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{BindAddr, ListenerName};
use ipnet::IpNet;

use crate::check::listener::bind_conflicts::Bind;
use crate::check::listener::tunnel::{agent, require_tunnel_auth};
use crate::check::networks::networks;
use crate::check::{extension, listener::dsr};
use crate::checked::{
    AccessList, FlowKeyMode, ForwardedTrust, HttpService, HttpSettings, Listener, OnDown, PathForm,
    Protocol, ProxyHeaderMode, Service, TcpService, TrustedProxies, TunnelService, UdpService,
};
use crate::checked::{Jwt, Policies, RateLimit};
use crate::keys::{self, HTTP, Key, LISTENER, ProxyMode, TIMEOUTS, UDP};
use crate::read::{NamedTable, Reader};
use crate::sections::listener::tls;
use crate::sections::pool::references::{PoolReference, pool_name};
use crate::sections::route::{policy::headers, reader as routes};
use crate::tree::Data;
use crate::values::address;

type ListenerReader<'a> = Reader<'a, keys::Listener>;
type NamedListener<'a> = NamedTable<'a, keys::Listener>;

/// Reads one listener. Records the pools that it uses and its addresses, for checks across the
/// whole configuration.
pub(crate) fn read(
    named: &NamedListener<'_>,
    uses: &mut Vec<PoolReference>,
    binds: &mut Vec<Bind>,
) -> Option<Listener> {
    let reader = &named.reader;
    let name = ListenerName::new(named.name).map_err(|error| {
        reader.cx.problem(
            &named.position,
            format!("{:?} cannot be a name: {error}", named.name),
            None,
        );
    });
    let protocol = reader.word(LISTENER.protocol);
    let bind = addresses(named, protocol, binds);
    let allow = networks(reader, LISTENER.allow);
    let allow = reader.has(LISTENER.allow).then_some(allow);
    let trusted = networks(reader, LISTENER.trusted);
    let mut service = service(protocol, named, uses);
    let proxies = proxies(reader, &bind, trusted, &mut service);
    let access = AccessList { deny: networks(reader, LISTENER.deny), allow };
    let max_connections = reader.number(LISTENER.max_connections);
    let backlog = reader.number(LISTENER.backlog);
    let defer_accept = reader.flag(LISTENER.defer_accept);
    let tls = reader.has(LISTENER.tls).then(|| tls::read(named, protocol));
    // Return early only here, once every key has been checked.
    let abort_on_close = reader.flag(LISTENER.abort_on_close);
    let agent = reader.has(LISTENER.agent).then(|| agent(named, protocol).map(Arc::new));
    let listener = Listener {
        name: name.ok()?,
        bind,
        agent: agent.map_or(Some(None), |agent| agent.map(Some))?,
        proxies,
        access,
        max_connections,
        backlog,
        defer_accept,
        abort_on_close,
        tls: tls.map_or(Some(None), |tls| tls.map(Some))?,
        service: service?,
    };
    tls::hint_uncovered(reader, &listener);
    require_tunnel_auth(reader, &listener);
    Some(listener)
}

/// Reads which proxies are trusted to send PROXY headers. Without those, `trusted` limits the peers
/// whose forwarding headers `service` trusts.
fn proxies(
    reader: &ListenerReader<'_>,
    bind: &[BindAddr],
    trusted: Vec<IpNet>,
    service: &mut Option<Service>,
) -> Option<TrustedProxies> {
    let mode = reader.word(LISTENER.proxy_protocol)?;
    if mode == ProxyMode::Off {
        if reader.has(LISTENER.trusted) {
            let mut advice = "add proxy_protocol = \"accept\" or \"require\", or remove `trusted`";
            if let Some(Service::Http(http)) = service {
                let trust = &mut Arc::make_mut(http).settings.trust_forwarded;
                if *trust == ForwardedTrust::AnyPeer {
                    *trust = trusted.into();
                    return None;
                }
                advice = "add proxy_protocol = \"accept\" or \"require\"; for X-Forwarded-For, move the \
                          networks to `http.trust_forwarded`";
            }
            reader.conflict(
                LISTENER.trusted,
                "`trusted` has no effect without `proxy_protocol`",
                advice,
            );
        }
        return None;
    }
    let needs_trust = bind.iter().any(|address| !matches!(address, BindAddr::Unix(_)));
    if needs_trust && !reader.has(LISTENER.trusted) && !reader.is_misplaced(LISTENER.trusted) {
        let advice = "add trusted = [\"10.0.0.0/8\"] with the addresses of your proxies: a trusted address \
         can claim to be any client";
        reader.conflict(LISTENER.proxy_protocol, "`proxy_protocol` needs `trusted`", advice);
    }
    Some(TrustedProxies { is_required: mode == ProxyMode::Require, trusted })
}

fn service(
    protocol: Option<Protocol>,
    named: &NamedListener<'_>,
    uses: &mut Vec<PoolReference>,
) -> Option<Service> {
    let reader = &named.reader;
    if reader.has(LISTENER.dns) && protocol.is_some_and(|protocol| protocol != Protocol::Dns) {
        let advice = "write protocol = \"dns\", or remove it";
        reader.conflict(LISTENER.dns, "`dns` is only for protocol = \"dns\"", advice);
    }
    if reader.has(LISTENER.dsr) && protocol.is_some_and(|protocol| protocol != Protocol::Dsr) {
        let advice = "write protocol = \"dsr\", or remove it";
        reader.conflict(LISTENER.dsr, "`dsr` is only for protocol = \"dsr\"", advice);
    }
    match protocol {
        Some(Protocol::Dns) => {
            crate::check::listener::dns::read(reader, uses).map(|dns| Service::Dns(dns.into()))
        }
        Some(Protocol::Dsr) => {
            reject_unused_keys(reader, Protocol::Dsr, &dsr::unsupported_keys());
            missing_pool(named, "a DSR listener needs a `pool`");
            dsr::read(named, pool_name(reader, LISTENER.pool, uses), idle_timeout(reader))
                .map(Service::Dsr)
        }
        Some(Protocol::Tcp) => tcp(named, uses).map(Service::Tcp),
        Some(Protocol::Udp) => Some(Service::Udp(udp(named, uses))),
        Some(Protocol::Tunnel) => Some(Service::Tunnel(tunnel(reader))),
        Some(Protocol::Http) => {
            reject_unused_keys(
                reader,
                Protocol::Http,
                &[LISTENER.udp.untyped(), LISTENER.tunnel.untyped()],
            );
            if !reader.has(LISTENER.route) {
                missing_pool(named, "this listener has neither a `pool` nor routes");
            }
            Some(Service::Http(http(reader, uses).into()))
        }
        // The protocol is invalid; report the other problems too.
        None => {
            http(reader, uses);
            None
        }
    }
}

fn tcp(named: &NamedListener<'_>, uses: &mut Vec<PoolReference>) -> Option<TcpService> {
    let reader = &named.reader;
    let others = [LISTENER.udp.untyped(), LISTENER.tunnel.untyped()];
    reject_unused_keys(reader, Protocol::Tcp, &others);
    if !reader.has(LISTENER.route) {
        missing_pool(named, "a TCP listener needs a `pool`");
    }
    Some(TcpService {
        pool: pool_name(reader, LISTENER.pool, uses),
        routes: routes::read(&reader.tables(LISTENER.route), Protocol::Tcp, None),
        idle_timeout: idle_timeout(reader),
    })
}

fn udp(named: &NamedListener<'_>, uses: &mut Vec<PoolReference>) -> UdpService {
    let reader = &named.reader;
    let others = [
        LISTENER.tls.untyped(),
        LISTENER.route.untyped(),
        LISTENER.backlog.untyped(),
        LISTENER.defer_accept.untyped(),
        LISTENER.abort_on_close.untyped(),
        LISTENER.tunnel.untyped(),
    ];
    reject_unused_keys(reader, Protocol::Udp, &others);
    missing_pool(named, "a UDP listener needs a `pool`");
    let settings = reader.table_or_defaults(LISTENER.udp);
    UdpService {
        pool: pool_name(reader, LISTENER.pool, uses),
        is_idle_timeout_set: reader.has(LISTENER.idle_timeout),
        ..udp_settings(&settings, idle_timeout(reader))
    }
}

fn tunnel(reader: &ListenerReader<'_>) -> TunnelService {
    let others = [
        LISTENER.pool.untyped(),
        LISTENER.route.untyped(),
        LISTENER.idle_timeout.untyped(),
        LISTENER.abort_on_close.untyped(),
        LISTENER.udp.untyped(),
    ];
    reject_unused_keys(reader, Protocol::Tunnel, &others);
    crate::check::listener::tunnel::service(reader)
}

/// The settings of `[listener.NAME.udp]`.
pub(crate) fn udp_settings(
    reader: &Reader<'_, keys::Udp>,
    idle_timeout: Option<Duration>,
) -> UdpService {
    UdpService {
        pool: None,
        flow: reader.word(UDP.flow).unwrap_or(FlowKeyMode::Client),
        expected_replies: reader.maybe(UDP.answers),
        on_down: reader.word(UDP.on_down).unwrap_or(OnDown::Move),
        proxy_header: reader.word(UDP.proxy_header).unwrap_or(ProxyHeaderMode::First),
        trusted_header: reader.word(UDP.trusted_header),
        max_sockets: reader.number(UDP.max_sockets),
        reply_port: reader.word(UDP.reply_port),
        idle_timeout,
        is_idle_timeout_set: false,
    }
}

/// The keys that only HTTP listeners support.
const HTTP_ONLY: &[Key<keys::Listener, ()>] = &[
    LISTENER.http.untyped(),
    LISTENER.timeouts.untyped(),
    LISTENER.rate_limit.untyped(),
    LISTENER.compress.untyped(),
    LISTENER.jwt.untyped(),
    LISTENER.headers.untyped(),
    LISTENER.cors.untyped(),
    LISTENER.filters.untyped(),
    LISTENER.security_headers.untyped(),
];

/// Rejects keys that belong to other protocols: `keys`, and those of HTTP.
fn reject_unused_keys(
    reader: &ListenerReader<'_>,
    protocol: Protocol,
    keys: &[Key<keys::Listener, ()>],
) {
    let http_only = if protocol == Protocol::Http { &[] } else { HTTP_ONLY };
    let others = keys.iter().filter(|key| http_only.iter().all(|known| known.name() != key.name()));
    let is_for_agents = |name| protocol == Protocol::Tunnel && name == LISTENER.jwt.name();
    for key in
        http_only.iter().chain(others).filter(|key| reader.has(**key) && !is_for_agents(key.name()))
    {
        let (message, advice) = if key.name() == LISTENER.tunnel.name() {
            let advice = "write protocol = \"tunnel\", or remove it";
            ("`tunnel` is only for protocol = \"tunnel\"".to_owned(), advice)
        } else if key.name() == LISTENER.udp.name() {
            (
                "`udp` is only for protocol = \"udp\"".to_owned(),
                "write protocol = \"udp\", or remove it",
            )
        } else if http_only.iter().any(|known| known.name() == key.name()) {
            let message = format!("`{}` is only for protocol = \"http\"", key.name());
            (message, "write protocol = \"http\", or remove it")
        } else {
            (
                format!("`{}` does not work with protocol = \"{}\"", key.name(), protocol.as_str()),
                "remove it",
            )
        };
        reader.conflict(*key, message, advice);
    }
}

fn http(reader: &ListenerReader<'_>, uses: &mut Vec<PoolReference>) -> HttpService {
    let jwt = reader.table(LISTENER.jwt).and_then(|table| Jwt::read(&table, None)).map(Arc::new);
    let (request, response) = headers::read(&reader.table_or_defaults(LISTENER.headers), None);
    let limit = reader.table(LISTENER.rate_limit);
    HttpService {
        pool: pool_name(reader, LISTENER.pool, uses),
        routes: routes::read(&reader.tables(LISTENER.route), Protocol::Http, jwt.as_ref()),
        rate_limit: limit.and_then(|limit| RateLimit::read(&limit, reader.has(LISTENER.jwt))),
        policies: Policies {
            request,
            response,
            cors: reader.get(LISTENER.cors),
            security_headers: reader.flag(LISTENER.security_headers).then_some(true),
            compress: reader.get(LISTENER.compress),
            filters: extension::filters(reader, LISTENER.filters),
            ..Policies::default()
        },
        jwt,
        settings: settings(reader),
        idle_timeout: idle_timeout(reader),
    }
}

/// Reports that no pool is named, unless the key was only misplaced.
fn missing_pool(named: &NamedListener<'_>, message: &str) {
    let reader = &named.reader;
    if !reader.has(LISTENER.pool) && !reader.is_misplaced(LISTENER.pool) {
        let advice = "add pool = \"NAME\", and a [pool.NAME] with its targets";
        reader.cx.problem(&named.position, message, Some(advice.into()));
    }
}

pub(crate) fn idle_timeout(reader: &ListenerReader<'_>) -> Option<Duration> {
    Some(reader.duration(LISTENER.idle_timeout)).filter(|time| !time.is_zero())
}

fn addresses(
    named: &NamedListener<'_>,
    protocol: Option<Protocol>,
    binds: &mut Vec<Bind>,
) -> Vec<BindAddr> {
    let is_udp = matches!(protocol, Some(Protocol::Udp | Protocol::Dns));
    if named.reader.has(LISTENER.agent) && !named.reader.has(LISTENER.bind) {
        return Vec::new();
    }
    let Some(item) = named.reader.required(LISTENER.bind) else { return Vec::new() };
    let entries = item.entries();
    if entries.is_empty() && matches!(item.value, Data::Array(_)) {
        item.problem("`bind` is empty", Some("write at least one address, such as \":80\"".into()));
    }
    if protocol == Some(Protocol::Dsr) {
        return Vec::new();
    }
    let mut all = Vec::new();
    for entry in entries {
        if let Some(address) = entry.read(address::bind) {
            if is_udp && matches!(address, BindAddr::Unix(_)) {
                let advice = "write an address with a port, such as \":53\"";
                entry.problem("a UDP listener cannot use a unix socket", Some(advice.into()));
            }
            let owner = format!("listener {:?}", named.name);
            let position = Some(entry.position);
            if protocol == Some(Protocol::Dns) {
                let owner = owner.clone();
                let position = position.clone();
                binds.push(Bind {
                    address: address.clone(),
                    is_udp: false,
                    is_listener: true,
                    owner,
                    position,
                });
            }
            binds.push(Bind {
                address: address.clone(),
                is_udp,
                is_listener: true,
                owner,
                position,
            });
            all.push(address);
        }
    }
    all
}

/// `[listener.NAME.http]` and `[listener.NAME.timeouts]`, or their defaults.
fn settings(reader: &ListenerReader<'_>) -> HttpSettings {
    let limits = reader.table_or_defaults(LISTENER.http);
    let mut settings = read_settings(&limits, &reader.table_or_defaults(LISTENER.timeouts));
    if !limits.has(HTTP.trust_forwarded) {
        settings.trust_forwarded =
            HttpSettings::trusts_forwarded(reader.has(LISTENER.agent), reader.has(LISTENER.bind))
                .into();
    }
    // A default that exceeds a lowered `max_head_bytes` is harmless, as the limit on the head
    // applies first.
    if limits.has(HTTP.max_target_bytes) && settings.max_target_bytes >= settings.max_head_bytes {
        let message = "`max_target_bytes` is not smaller than `max_head_bytes`";
        let advice =
            "make `max_target_bytes` smaller than `max_head_bytes`: the target is part of the head";
        limits.conflict(HTTP.max_target_bytes, message, advice);
    }
    settings
}

/// The settings of these two tables.
pub(crate) fn read_settings(
    limits: &Reader<'_, keys::Http>,
    timeouts: &Reader<'_, keys::Timeouts>,
) -> HttpSettings {
    HttpSettings {
        max_head_bytes: limits.number(HTTP.max_head_bytes),
        max_headers: limits.number(HTTP.max_headers),
        max_target_bytes: limits.number(HTTP.max_target_bytes),
        max_body_bytes: limits.maybe(HTTP.max_body_bytes),
        header_timeout: timeouts.duration(TIMEOUTS.header),
        body_timeout: timeouts.duration(TIMEOUTS.body),
        response_timeout: timeouts.duration(TIMEOUTS.response),
        stream_idle_timeout: timeouts.maybe_duration(TIMEOUTS.stream_idle),
        total_timeout: timeouts.maybe_duration(TIMEOUTS.total),
        max_grpc_timeout: timeouts.duration(TIMEOUTS.max_grpc),
        write_timeout: timeouts.duration(TIMEOUTS.write),
        keep_alive_timeout: timeouts.duration(TIMEOUTS.keep_alive),
        h2c: limits.flag(HTTP.h2c),
        max_streams: limits.number(HTTP.max_streams),
        path: limits.word(HTTP.path).unwrap_or(PathForm::Canonical),
        trust_forwarded: match limits.item(HTTP.trust_forwarded).map(|item| item.value) {
            Some(Data::Boolean(is_on)) => (*is_on).into(),
            _ => networks(limits, HTTP.trust_forwarded).into(),
        },
        request_id: limits.flag(HTTP.request_id),
    }
}
