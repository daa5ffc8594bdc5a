//! Listeners: addresses to accept on, and the service behind them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{BindAddr, ListenerName, PoolName};
use ipnet::IpNet;

use crate::checked::{
    Agent, DnsService, DsrService, ForwardedTrust, Jwt, Policies, RateLimit, Route, Tls,
    TunnelService,
};

/// `[listener.NAME]`: the settings that are common to all protocols.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The table's name.
    pub name: ListenerName,
    /// At least one, unless there is an `agent`, or the protocol is `dsr`, which has no sockets.
    pub bind: Vec<BindAddr>,
    /// Another balancer, whose clients are served like those who connect to `bind`.
    pub agent: Option<Arc<Agent>>,
    /// The proxies that are trusted to send PROXY headers; `None`: none.
    pub proxies: Option<TrustedProxies>,
    /// Who may connect.
    pub access: AccessList,
    /// The maximum number of concurrent connections over all workers; further ones are rejected
    /// with `listener-full`.
    pub max_connections: u32,
    /// Length of each worker's accept queue.
    pub backlog: u32,
    /// Accept TCP connections only once they have sent something.
    pub defer_accept: bool,
    /// Treat a client's half-close as a disconnect while it waits for a response.
    pub abort_on_close: bool,
    /// The TLS settings, whatever the protocol inside. Shared, so that a worker can detect a
    /// change.
    pub tls: Option<Arc<Tls>>,
    /// The protocol with its own settings.
    pub service: Service,
}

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
}

/// Datagrams are relayed unchanged, and replies go back to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UdpService {
    /// Where they go. `None` only if the configuration is invalid.
    pub pool: Option<PoolName>,
    /// Which datagrams stay together.
    pub flow: FlowKeyMode,
    /// The number of replies expected per datagram; `None`: any number.
    pub expected_replies: Option<u32>,
    /// What becomes of a flow whose target goes down.
    pub on_down: OnDown,
    /// Which datagrams get a PROXY header, if their pool sends one.
    pub proxy_header: ProxyHeaderMode,
    /// Which datagrams of trusted proxies have their header; set if there are such proxies.
    pub trusted_header: Option<ProxyHeaderMode>,
    /// The most sockets per worker towards one target.
    pub max_sockets: u32,
    /// Which ports of a target may reply; `None`: it depends on the flow.
    pub reply_port: Option<ReplyPort>,
    /// A flow without a datagram in either direction ends after this time; `None`: never.
    pub idle_timeout: Option<Duration>,
    /// `idle_timeout` is written in the configuration, and so applies to new flows too.
    pub is_idle_timeout_set: bool,
}

/// Which ports of a target's address may reply to a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyPort {
    /// Only the target's own.
    Same,
    /// All of them. The client's datagrams still go to the target's own.
    Any,
    /// The first one that replies, which then also gets the client's datagrams.
    Follow,
}

/// Which datagrams go to the same target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowKeyMode {
    /// Those from the same address and port.
    Client,
    /// Those from the same address.
    ClientAddress,
    /// None: the target is chosen for each.
    Datagram,
}

/// What becomes of a flow whose target goes down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDown {
    /// It goes to another one.
    Move,
    /// It waits for the target.
    Keep,
}

/// Which datagrams of a flow get a PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeaderMode {
    /// The first one that a target gets.
    First,
    /// All of them.
    Every,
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

/// The name of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// See [`TcpService`].
    Tcp,
    /// See [`DsrService`].
    Dsr,
    /// See [`HttpService`].
    Http,
    /// See [`DnsService`].
    Dns,
    /// See [`UdpService`].
    Udp,
    /// See [`TunnelService`].
    Tunnel,
}

impl Protocol {
    /// The name used in configurations.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Dsr => "dsr",
            Self::Http => "http",
            Self::Dns => "dns",
            Self::Udp => "udp",
            Self::Tunnel => "tunnel",
        }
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

impl Listener {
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
        self.bind.iter().map(ToString::to_string).chain(forwarded).collect()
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
    pub fn jwt(&self) -> Option<&Arc<crate::checked::Jwt>> {
        self.http().and_then(|http| http.jwt.as_ref()).or_else(|| self.tunnel()?.jwt.as_ref())
    }

    /// Whether agents may connect here.
    pub fn accepts_agents(&self) -> bool {
        self.tunnel().is_some_and(|tunnel| tunnel.accepts_agents)
    }

    /// The tenants, which sign tokens for their own agents.
    pub fn tenants(&self) -> &[crate::checked::Tenant] {
        self.tunnel().map_or(&[], |tunnel| &tunnel.tenants)
    }

    /// The settings that only listeners for agents have.
    pub fn tunnel(&self) -> Option<&TunnelService> {
        match &self.service {
            Service::Tunnel(tunnel) => Some(tunnel),
            _ => None,
        }
    }
}

/// `proxy_protocol` and `trusted`: the proxies whose PROXY headers are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedProxies {
    /// Connections without a header are rejected.
    pub is_required: bool,
    /// Where the proxies are.
    pub trusted: Vec<IpNet>,
}

impl TrustedProxies {
    /// Whether a header from this address is trusted. `None` is a client on a unix socket.
    pub fn trusts(&self, ip: Option<IpAddr>) -> bool {
        ip.is_none_or(|ip| self.trusted.iter().any(|net| net.contains(&ip)))
    }
}

/// Who may connect: `deny` is checked first, then `allow`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessList {
    /// Always rejected, regardless of `allow`.
    pub deny: Vec<IpNet>,
    /// If present, even if empty, only these may connect.
    pub allow: Option<Vec<IpNet>>,
}

impl AccessList {
    /// Whether this address may connect. `None` is a client on a unix socket, where file
    /// permissions decide.
    pub fn admits(&self, ip: Option<IpAddr>) -> bool {
        let Some(ip) = ip.map(|ip| ip.to_canonical()) else { return true };
        if self.deny.iter().any(|net| net.contains(&ip)) {
            return false;
        }
        self.allow.as_ref().is_none_or(|nets| nets.iter().any(|net| net.contains(&ip)))
    }

    /// The rule by which [`AccessList::admits`] decides about this address, in words.
    pub fn rule(&self, ip: IpAddr) -> String {
        let ip = ip.to_canonical();
        let holding = |nets: &[IpNet]| nets.iter().find(|net| net.contains(&ip)).copied();
        let denied = holding(&self.deny).map(|net| format!("{ip} is in deny {net}"));
        denied.unwrap_or_else(|| match &self.allow {
            None => format!("{ip} is not in deny"),
            Some(nets) => match holding(nets) {
                Some(net) => format!("{ip} is in allow {net}"),
                None => format!("{ip} is not in allow"),
            },
        })
    }
}

/// `[listener.NAME.http]` and `[listener.NAME.timeouts]`: limits in bytes or counts, deadlines by
/// phase. The defaults and their reasons are in `keys`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpSettings {
    /// The size of request line and headers together.
    pub max_head_bytes: u32,
    /// The number of headers.
    pub max_headers: u16,
    /// The length of the request target.
    pub max_target_bytes: u32,
    /// The length of a request body; `None`: unlimited (bodies are streamed).
    pub max_body_bytes: Option<u64>,
    /// From the first byte of a head to its last; also from accept to the first byte.
    pub header_timeout: Duration,
    /// The longest pause within a request body.
    pub body_timeout: Duration,
    /// From the request's last byte to the response head. On timeout, the client gets a `504`.
    pub response_timeout: Duration,
    /// The longest pause within a response; zero: no limit; `None`: the response timeout.
    pub stream_idle_timeout: Option<Duration>,
    /// Until the response head, over all attempts and without the upload; zero: no limit; `None`:
    /// the attempts wait for two response timeouts.
    pub total_timeout: Option<Duration>,
    /// Up to which time the deadline of a gRPC call extends the response timeout.
    pub max_grpc_timeout: Duration,
    /// How long a receiver may accept no bytes.
    pub write_timeout: Duration,
    /// How long a keep-alive connection may be idle between requests.
    pub keep_alive_timeout: Duration,
    /// Allow HTTP/2 without TLS.
    pub h2c: bool,
    /// The number of concurrent requests on an HTTP/2 connection.
    pub max_streams: u16,
    /// In which form the path is forwarded.
    pub path: PathForm,
    /// The peers whose X-Forwarded-* and Forwarded headers are appended to instead of replaced.
    pub trust_forwarded: ForwardedTrust,
    /// Give each request an id, and send it to targets and clients.
    pub request_id: bool,
}

impl HttpSettings {
    /// The default of `trust_forwarded`. If a listener is only an agent, its clients come through a
    /// balancer that the operator has chosen.
    pub(crate) fn trusts_forwarded(is_agent: bool, is_bound: bool) -> bool {
        is_agent && !is_bound
    }
}

/// In which form a path is forwarded. Routes always match the canonical form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathForm {
    /// In canonical form.
    Canonical,
    /// As the client sent it; rejected if it could be read as another path.
    AsReceived,
}
