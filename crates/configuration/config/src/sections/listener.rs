//! `[listener.NAME]`: the keys that all protocols have. Each protocol's table has its own module.

pub(crate) mod access;
pub(crate) mod added_routes;
pub(crate) mod agent;
pub(crate) mod automatic;
pub(crate) mod ban;
pub(crate) mod bind_conflicts;
pub(crate) mod certificate_files;
pub(crate) mod dns;
pub(crate) mod dsr;
pub(crate) mod forwarded;
pub(crate) mod http;
pub(crate) mod http3;
pub(crate) mod https_redirect;
pub(crate) mod port_ranges;
pub(crate) mod request_timeouts;
pub(crate) mod service;
pub(crate) mod subrequest_pools;
pub(crate) mod subsets;
pub(crate) mod tls;
pub(crate) mod tunnel;
pub(crate) mod udp;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_filters::{Compression, Cors};
use evenkeel_policy::policies::guard::tables::script::SCRIPT_NAME;
use evenkeel_types::{BindAddr, CongestionControl, ListenerName, PoolName};

use self::access::TrustedProxies;
use self::added_routes::AddedRoutes;
use self::agent::Agent;
use self::dns::DnsService;
use self::dsr::DsrService;
use self::forwarded::ForwardedTrust;
use self::http::{HttpKeys, TimeoutKeys};
use self::service::{HttpService, Protocol, Service};
use self::tls::Tls;
use self::tunnel::{Tenant, TunnelService};
use self::udp::UdpService;
use crate::AccessList;
use crate::RouteSet;
use crate::{Bandwidth, InheritedSetting, Jwt, RateLimit, Route};
use evenkeel_policy::addresses::group::{
    AddressGroup, CLIENTS, PROXIES, hint_at_local_clients, read_proxies,
};
use evenkeel_policy::origin::Origin;
use evenkeel_policy::policies::edit::tables::headers::HeadersKeys;
use evenkeel_policy::route_keys::RouteKeys;
use evenkeel_schema::extension::FILTER;
use evenkeel_schema::prelude::*;
use evenkeel_schema::read::Bind;

type ListenerReader<'a> = Reader<'a, ListenerKeys>;

type NamedListener<'a> = NamedTable<'a, ListenerKeys>;

const HTTPS: &str = "write protocol = \"http\", and add [listener.NAME.tls] with its certificates";

const HTTP2: &str = "write protocol = \"http\", which includes HTTP/2: with TLS by default, without it if http.h2c = true";

section! {
    /// Addresses to accept connections on, their protocol, and where the traffic goes.
    LISTENER: ListenerKeys = "listener.NAME";
    pub struct Listener, read(reader, named: &NamedListener<'a>, added: AddedRoutes<'a>);

    /// The contributed object that it comes from; `None`: the file.
    pub origin: Option<Origin> => None;
    let name = named.name(ListenerName::new);
    let protocol = reader.try_get(LISTENER.protocol);
    let mut service = service::read(protocol, named, added);
    /// The addresses to listen on. `:PORT` means all IPv4 and IPv6 addresses; for port 0 the kernel
    /// chooses a free port. `:5000-5100` is a range, with up to 1,024 ports for a listener. A TCP
    /// connection goes to a listener with its specific address before one with a wildcard.
    /// Required unless there is an `agent` or `tunnel.via`. With `protocol = "dsr"`: addresses
    /// that the targets have, too, with a port, a range (`10.0.0.9:5000-5999`) or all ports
    /// (`10.0.0.9:*`).
    pub bind: Vec<BindAddr> = one_or_list(
        &ValueKind::CustomSyntax { what: "an address such as \"0.0.0.0:80\", \":80\" or \"unix:/run/web.sock\"" }, MAX_BINDS),
        read addresses(named, protocol),
        print |listener, out| out.texts(LISTENER.bind, listener.bind_texts());
    /// `tcp` relays bytes unchanged. `http` means HTTP/1.0, HTTP/1.1 and, over TLS or if enabled by
    /// `h2c`, HTTP/2. `udp` relays datagrams. `tunnel` accepts agents, which serve through the
    /// connections that they open: see `discover.agents` of pools. `dns` responds to queries with
    /// the addresses of targets. `dsr` forwards packets to targets that reply to their clients
    /// directly.
    protocol: Protocol = word()
        .later(&[("https", HTTPS), ("http2", HTTP2), ("h2", HTTP2), ("h2c", HTTP2)])
        .required(),
        print |listener, out| out.put(LISTENER.protocol, &listener.protocol());
    /// The pool for everything that matches no route. Required if there are no routes.
    pool: Option<PoolName> = text("the name of a pool", 64),
        print |listener, out| out.maybe_text(LISTENER.pool, listener.pool());
    /// If set, only clients from these networks may connect; an empty list rejects all. It does not
    /// apply to unix sockets, which have file permissions.
    allow: Option<Vec<AddressGroup>> = one_or_list(&CLIENTS, MAX_NETWORKS),
        print |listener, out| out.put(LISTENER.allow, &listener.access.allow);
    /// Clients from these networks are rejected, even if `allow` admits them.
    deny: Vec<AddressGroup> = one_or_list(&CLIENTS, MAX_NETWORKS),
        print |listener, out| out.put(LISTENER.deny, &listener.access.deny);
    let access = AccessList { allow: reader.get(LISTENER.allow), deny: reader.get(LISTENER.deny) };
    let () = hint_at_local_clients(reader, LISTENER.allow, access.allow.as_deref());
    /// Whether connections begin with a PROXY header (version 1 or 2), in which a proxy in front
    /// passes the client's address. Access lists, limits, logs, affinity and targets then see that
    /// address. `accept`: a connection from a `trusted` address may begin with it; others are
    /// served as they are. Use `require` if the server speaks first, as `accept` would wait for a
    /// header. `require`: connections without it are rejected. UDP: a version 2 header begins the
    /// first datagram of a flow, or each one.
    /// Why this default: A client that may send a PROXY header can claim any address.
    proxy_protocol: ProxyMode = word().or_text("off"),
        print |listener, out| if let Some(proxies) = &listener.proxies {
            let mode = if proxies.is_required { ProxyMode::Require } else { ProxyMode::Accept };
            out.put(LISTENER.proxy_protocol, &mode);
            out.put(LISTENER.trusted, &proxies.trusted);
        };
    /// The addresses of the proxies whose headers are trusted. Required for `proxy_protocol`,
    /// except on unix sockets, which have file permissions, and for an agent's tunnels.
    /// Without `proxy_protocol`, it limits
    /// `http.trust_forwarded = true` to these proxies.
    trusted: Vec<AddressGroup> = one_or_list(&PROXIES, MAX_NETWORKS);
    let proxies = proxies(reader, &bind, &mut service);
    /// The maximum number of concurrent connections over all workers; further ones are rejected
    /// with `listener-full`. UDP: the maximum number of flows; a new one replaces the one that has
    /// been idle longest (`flow-replaced`).
    /// Why this default: It bounds memory and file descriptors, and normal traffic rarely reaches
    /// it.
    pub max_connections: u32 = count(1, MAX_CONNECTIONS).or(50_000);
    /// How long a connection beyond `max_connections` waits for another one to end before it is
    /// rejected. At most `backlog` connections wait, and the oldest is served first. Without this
    /// key, and over HTTP/3, no connection waits.
    pub queue_timeout: Option<Duration> = inherited_wait();
    /// The maximum number of concurrent connections from one IPv4 address or IPv6 /64 network;
    /// further ones are rejected with `too-many-connections`. The address in a PROXY header counts,
    /// but not the one in `X-Forwarded-For`. Without this key, there is no such limit.
    pub max_connections_per_client: Option<u32> = count(1, MAX_CONNECTIONS);
    /// Length of each worker's accept queue. The kernel limits it to `net.core.somaxconn`.
    /// Why this default: It equals the default `somaxconn` since Linux 5.4, so a burst of
    /// connections waits instead of being dropped.
    pub backlog: u32 = count(1, MAX_BACKLOG).or(4_096);
    /// Let the kernel hold back a TCP connection until its first data arrives (`TCP_DEFER_ACCEPT`),
    /// which saves a wake-up per connection. Do not use it for protocols in which the server speaks
    /// first: clients would wait for a second.
    /// Why this default: If the server speaks first (SMTP, MySQL), every client would wait for a
    /// second.
    pub defer_accept: bool = flag(false);
    /// The TCP [congestion control](../operations/tuning.md#congestion-control) for what new
    /// connections send to clients. Without this key, the system's choice, except that tunnels use
    /// BBR if the kernel has it.
    pub congestion_control: Option<CongestionControl> = form("an algorithm such as \"bbr\" or \"cubic\", or \"system\"");
    /// A TCP connection, or an upgraded HTTP connection, is closed after this time (plus up to an
    /// eighth) without data in either direction. A UDP flow ends after this time without a
    /// datagram. Unless this key is set, that takes only 30 seconds if the flow's client has sent
    /// nothing since the first reply, so that single exchanges do not use up the sockets. And a TCP
    /// connection that has carried data then stays open for another day of silence, as long as both
    /// machines answer keep-alive probes, so that a long query gets its result.
    /// Why this default: It is longer than the intervals of most heartbeats (1 to 5 minutes), and
    /// shorter than the two hours of TCP keep-alive.
    idle_timeout: Option<Duration> = keep(seconds(600)).zero_is("never"),
        print service::print_idle_timeout;
    /// Treat a client that half-closes its connection as gone: it leaves the queue, and its request
    /// to the target is aborted. Otherwise it still gets its response, since some clients
    /// half-close right after their only request.
    /// Why this default: A client may half-close after its request and still read the response (RFC
    /// 9112 §9.6), as `nc -N` does. Turn it on if requests are expensive, as those for
    /// [model servers](../guides/model-servers.md) are.
    pub abort_on_close: bool = flag(false);
    /// Limits the data rate of all its clients. Only with `protocol = "http"` or `"tcp"`.
    pub bandwidth: Option<Arc<Bandwidth>> = one().inline();
    let () = if bandwidth.is_some() && matches!(protocol, Some(Protocol::Udp | Protocol::Tunnel | Protocol::Dsr)) {
        reader.conflict(LISTENER.bandwidth, "only HTTP and TCP listeners can have `bandwidth`", "remove it");
    };
    /// Counts all requests of a client, whatever their routes, which may have limits of their own.
    /// Only with `protocol = "http"`.
    rate_limit: Option<RateLimit> = one().inline(),
        print service::print_policies;
    /// Compresses the responses of all routes that do not override it; `true` uses the defaults.
    /// Only with `protocol = "http"`.
    /// Why this default: Compression costs CPU time, many applications do it themselves, and it can
    /// expose secrets in pages ([BREACH](../guides/routing.md#compression)).
    compress: InheritedSetting<Arc<Compression>> = switch(false).inline();
    /// Error pages for all routes, written like `errors` of a route. Only with `protocol = "http"`.
    /// Why this default: The built-in page names the status and its reason.
    errors: InheritedSetting<Arc<crate::ErrorPages>> = switch(false).inline();
    /// Changes header fields on all routes, written like `headers` of a route. If a route sets or
    /// removes a field, these rules do not set or add it there. Only with `protocol = "http"`.
    headers: SubTable<HeadersKeys> = one().inline();
    /// `cors` for all routes that do not say otherwise. Only with `protocol = "http"`.
    /// Why this default: Scripts of other origins get no access unless you grant it.
    cors: InheritedSetting<Arc<Cors>> = switch(false).inline();
    /// `security_headers` for all routes that do not say otherwise. Only with `protocol = "http"`.
    /// Why this default: They would break pages that other sites embed in frames, or that also need
    /// plain HTTP.
    security_headers: bool = flag(false);
    /// `scripts` for all routes, before their own, also for those from Docker or Kubernetes. Only with
    /// `protocol = "http"`.
    scripts: List = one_or_list(&SCRIPT_NAME, MAX_ENTRIES);
    /// `filters` for all routes, before their own. Only with `protocol = "http"`.
    filters: List = one_or_list(&FILTER, MAX_ENTRIES);
    jwt: Option<Arc<Jwt>> = one().inline();
    pub tls?: Option<Arc<Tls>> = one(),
        read reader.if_set(LISTENER.tls, || tls::read(named, protocol));
    pub ban: Option<Arc<ban::BanRule>> = one();
    let () = if ban.is_some() && !matches!(protocol, None | Some(Protocol::Http | Protocol::Tcp | Protocol::Tunnel)) {
        reader.conflict(LISTENER.ban, "`ban` needs connections, since the sender of a datagram may be forged", "remove it");
    };
    pub http3: Option<http3::Http3> = switch(false);
    http: SubTable<HttpKeys> = one(),
        print service::print_tables;
    timeouts: SubTable<TimeoutKeys> = one();
    udp: UdpService = one();
    dns: DnsService = one();
    tunnel: TunnelService = one();
    pub agent?: Option<Arc<Agent>> = one(),
        read reader.if_set(LISTENER.agent, || agent::read(named, protocol).map(Arc::new));
    dsr: DsrService = one();
    route: TableArray<RouteKeys> = many();

    /// The table's name.
    pub name: ListenerName => name?;
    /// The proxies that are trusted to send PROXY headers; `None`: none.
    pub proxies: Option<TrustedProxies> => proxies;
    /// Who may connect.
    pub access: AccessList => access;
    /// The protocol with its own settings.
    pub service: Service => service?;
}

keyword_enum! {
    /// How a listener handles PROXY headers.
    pub enum ProxyMode {
        /// It reads none.
        Off = "off",
        /// Trusted addresses may send one.
        Accept = "accept",
        /// Connections without one are rejected.
        Require = "require",
    }
}

impl Listener {
    /// Its routes, to find that of a request, or to compare them.
    #[inline]
    pub fn route_set(&self) -> RouteSet<'_> {
        let policies = self.http().map(|http| &http.policies);
        let max_body_bytes = self.http().and_then(|http| http.settings.max_body_bytes);
        RouteSet {
            routes: self.routes(),
            pool: self.pool(),
            jwt: self.jwt(),
            max_body_bytes,
            policies,
        }
    }

    /// Whether it asks clients for a certificate, and admits those without one too.
    pub fn has_optional_client_certificates(&self) -> bool {
        let clients = self.tls.as_ref().and_then(|tls| tls.clients.as_ref());
        clients.is_some_and(|clients| clients.policy == tls::ClientPolicy::Optional)
    }

    /// The listener's protocol.
    pub fn protocol(&self) -> Protocol {
        match self.service {
            Service::Tcp(_) => Protocol::Tcp,
            Service::Dsr(_) => Protocol::Dsr,
            Service::Http(_) => Protocol::Http,
            Service::Dns(_) => Protocol::Dns,
            Service::Udp(_) => Protocol::Udp,
            Service::Tunnel(_) => Protocol::Tunnel,
        }
    }

    /// For everything that matches no route.
    pub fn pool(&self) -> Option<&PoolName> {
        match &self.service {
            Service::Tcp(tcp) => tcp.pool.as_ref(),
            Service::Dsr(dsr) => dsr.pool.as_ref(),
            Service::Http(http) => http.pool.as_ref(),
            Service::Dns(_) => None,
            Service::Udp(udp) => udp.pool.as_ref(),
            Service::Tunnel(_) => None,
        }
    }

    /// The routes for requests or connections.
    #[inline]
    pub fn routes(&self) -> &[Arc<Route>] {
        match &self.service {
            Service::Tcp(tcp) => &tcp.routes,
            Service::Http(http) => &http.routes,
            Service::Dns(_) | Service::Dsr(_) | Service::Udp(_) | Service::Tunnel(_) => &[],
        }
    }

    /// The idle timeout of a relayed connection; `None`: never.
    pub fn idle_timeout(&self) -> Option<Duration> {
        match &self.service {
            Service::Tcp(tcp) => tcp.idle_timeout,
            Service::Dsr(dsr) => dsr.idle_timeout,
            Service::Http(http) => http.idle_timeout,
            Service::Dns(_) => None,
            Service::Udp(udp) => udp.idle_timeout,
            Service::Tunnel(_) => None,
        }
    }

    /// How much longer than [`Self::idle_timeout`] a TCP connection may be silent while its peers live.
    pub fn probed_idle_timeout(&self) -> Option<Duration> {
        let is_default = matches!(&self.service, Service::Tcp(tcp) if !tcp.is_idle_timeout_set);
        is_default.then_some(Duration::from_hours(24))
    }

    /// The settings for automatic certificates.
    pub fn automatic_tls(&self) -> Option<&automatic::AutomaticTls> {
        self.tls.as_ref()?.automatic.as_ref()
    }

    /// Whether it serves HTTP without TLS, as the challenge HTTP-01 needs it.
    pub fn is_plain_http(&self) -> bool {
        self.http().is_some() && self.tls.is_none()
    }

    /// Whether clients may speak HTTP/2 here.
    pub fn accepts_http2(&self) -> bool {
        let is_offered = |tls: &Arc<Tls>| tls.alpn.iter().any(|name| name == "h2");
        self.http().is_some_and(|http| self.tls.as_ref().map_or(http.settings.h2c, is_offered))
    }

    /// The settings that only listeners for direct server return have.
    pub fn dsr(&self) -> Option<&DsrService> {
        match &self.service {
            Service::Dsr(dsr) => Some(dsr),
            _ => None,
        }
    }

    /// The entries of `bind`, whatever the protocol.
    pub fn bind_texts(&self) -> Vec<String> {
        let forwarded =
            self.dsr().into_iter().flat_map(|dsr| &dsr.addresses).map(ToString::to_string);
        port_ranges::print(&self.bind).into_iter().chain(forwarded).collect()
    }

    /// The settings that only HTTP listeners have.
    pub fn http(&self) -> Option<&HttpService> {
        match &self.service {
            Service::Http(http) => Some(http),
            _ => None,
        }
    }

    /// The settings that only DNS listeners have.
    pub fn dns(&self) -> Option<&DnsService> {
        match &self.service {
            Service::Dns(dns) => Some(dns),
            _ => None,
        }
    }

    /// The settings that only UDP listeners have.
    pub fn udp(&self) -> Option<&UdpService> {
        match &self.service {
            Service::Udp(udp) => Some(udp),
            _ => None,
        }
    }

    /// The tokens that the whole listener requires, of clients or agents.
    pub fn jwt(&self) -> Option<&Arc<Jwt>> {
        self.http().and_then(|http| http.jwt.as_ref()).or_else(|| self.tunnel()?.jwt.as_ref())
    }

    /// Whether agents may connect here.
    pub fn accepts_agents(&self) -> bool {
        self.tunnel().is_some_and(|tunnel| tunnel.accepts_agents)
    }

    /// The HTTP listener whose ports this tunnel listener shares.
    pub fn via(&self) -> Option<&ListenerName> {
        self.tunnel()?.via.as_ref()
    }

    /// The tenants, which sign tokens for their own agents.
    pub fn tenants(&self) -> &[Tenant] {
        self.tunnel().map_or(&[], |tunnel| &tunnel.tenants)
    }

    /// The settings that only listeners for agents have.
    pub fn tunnel(&self) -> Option<&TunnelService> {
        match &self.service {
            Service::Tunnel(tunnel) => Some(tunnel),
            _ => None,
        }
    }

    /// Its own table, then its inner tables, to print or to compare. Routes are not among them.
    pub(crate) fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["listener", self.name.as_str()], |out| self.print(out))
    }
}

/// Whether a table only adds routes to a listener that is defined elsewhere.
pub(crate) fn has_only_routes(table: &crate::Table) -> bool {
    matches!(table.members(), [only] if only.name == LISTENER.route.name())
}

/// Reads one listener.
pub(crate) fn read<'a>(named: &NamedListener<'a>, added: AddedRoutes<'a>) -> Option<Listener> {
    let listener = Listener::read(&named.reader, named, added)?;
    check_http3(named, &listener);
    tls::hint_uncovered(&named.reader, &listener);
    tunnel::require_tunnel_auth(&named.reader, &listener);
    Some(listener)
}

/// Checks that `http3` can work, and records its UDP ports.
fn check_http3(named: &NamedListener<'_>, listener: &Listener) {
    if listener.http3.is_none() {
        return;
    }
    let reader = &named.reader;
    let problem = match &listener.tls {
        _ if listener.http().is_none() => {
            Some(("`http3` is only for protocol = \"http\"", "remove it"))
        }
        None => Some(("`http3` needs `tls`", "add tls.certificates or tls.automatic")),
        Some(tls)
            if !tls.ciphers.is_empty()
                && !tls.ciphers.iter().any(|cipher| cipher.code() >> 8 == 0x13) =>
        {
            Some(("`http3` needs TLS 1.3", "add one of its suites to tls.ciphers"))
        }
        _ if listener.proxies.is_some() => Some((
            "`http3` cannot be combined with `proxy_protocol`",
            "QUIC has no PROXY header; use a second listener",
        )),
        _ if listener.bind.iter().all(|address| address.port().is_none()) => {
            Some(("`http3` needs a port in `bind`", "add one, such as \":443\""))
        }
        _ => None,
    };
    if let Some((message, advice)) = problem {
        return reader.conflict(LISTENER.http3, message, advice);
    }

    if listener.has_optional_client_certificates() {
        reader.cx.hint(
            &reader.key_position(LISTENER.http3),
            "HTTP/3 is not advertised, because client certificates are optional",
            "Chromium sends no certificate over QUIC; clients that choose HTTP/3 are still served",
        );
    }

    reader.cx.binds.borrow_mut().extend(
        listener.bind.iter().filter(|address| address.port().is_some()).map(|address| Bind {
            address: address.clone(),
            is_udp: true,
            is_listener: true,
            owner: format!("listener {:?}", named.name),
            position: Some(reader.key_position(LISTENER.http3)),
        }),
    );
}

/// Reads which proxies are trusted to send PROXY headers. Without those, `trusted` limits the peers
/// whose forwarding headers `service` trusts.
fn proxies(
    reader: &ListenerReader<'_>,
    bind: &[BindAddr],
    service: &mut Option<Service>,
) -> Option<TrustedProxies> {
    let trusted = read_proxies(reader, LISTENER.trusted);
    let mode = reader.try_get(LISTENER.proxy_protocol)?;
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
    if let Some(Service::Http(http)) = service
        && matches!(http.settings.trust_forwarded, ForwardedTrust::Networks(_))
    {
        reader.cx.hint(
            &reader.key_position(LISTENER.proxy_protocol),
            "`http.trust_forwarded` applies to the client that a PROXY header names, not to the proxy that sends it",
            "if that proxy itself writes X-Forwarded-*, let it send no PROXY header, or write trust_forwarded = true",
        );
    }
    Some(TrustedProxies { is_required: mode == ProxyMode::Require, trusted })
}

/// Reads `bind`, and records its addresses for the check across the whole configuration.
fn addresses(named: &NamedListener<'_>, protocol: Option<Protocol>) -> Vec<BindAddr> {
    let reader = &named.reader;
    if (reader.has(LISTENER.agent) || tunnel::has_via(reader)) && !reader.has(LISTENER.bind) {
        return Vec::new();
    }
    if let Some(item) =
        reader.required(LISTENER.bind).filter(|_| !reader.has_entries(LISTENER.bind))
    {
        item.problem("`bind` is empty", Some("write at least one address, such as \":80\"".into()));
    }
    // Whether each socket of an address is for UDP.
    let sockets: &[bool] = match protocol {
        Some(Protocol::Dsr) => return Vec::new(),
        Some(Protocol::Dns) => &[false, true],
        Some(Protocol::Udp) => &[true],
        _ => &[false],
    };

    let mut all = Vec::new();
    for entry in reader.entries(LISTENER.bind) {
        let addresses = entry.read(port_ranges::parse).unwrap_or_default();
        if all.len() + addresses.len() > port_ranges::MAX_ADDRESSES {
            let message =
                format!("a listener can have at most {} ports", port_ranges::MAX_ADDRESSES);
            entry.problem(message, Some("move some of them to another listener".into()));
            break;
        }
        if sockets.contains(&true) && matches!(addresses[..], [BindAddr::Unix(_)]) {
            let advice = "write an address with a port, such as \":53\"";
            entry.problem("a UDP listener cannot use a unix socket", Some(advice.into()));
        }

        for address in addresses {
            reader.cx.binds.borrow_mut().extend(sockets.iter().map(|is_udp| Bind {
                address: address.clone(),
                is_udp: *is_udp,
                is_listener: true,
                owner: format!("listener {:?}", named.name),
                position: Some(entry.position.clone()),
            }));
            all.push(address);
        }
    }
    all
}
