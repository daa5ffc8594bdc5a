//! Address types for listeners, targets and clients.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use crate::AgentId;

/// Why an address is invalid. The message explains how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddrError {
    /// The address is empty.
    #[error("the address is empty; write HOST:PORT or unix:/path")]
    Empty,
    /// There is no `:port` at the end.
    #[error("the port is missing; write HOST:PORT, or [IPV6]:PORT")]
    PortMissing,
    /// The port is not a number from 1 to 65535. (To listen, 0 is also allowed: the kernel chooses
    /// a port.)
    #[error("{0:?} is not a port; ports are 1 to 65535")]
    Port(String),
    /// The host is neither an address nor a valid DNS name.
    #[error("{0:?} is neither an IP address nor a host name")]
    Host(String),
    /// After `unix:`, the path is missing, relative, or longer than the kernel accepts (107 bytes).
    #[error("{0:?} is not a socket path; write unix:/absolute/path of at most 107 bytes")]
    UnixPath(String),
    /// An IPv6 address that is only valid on one interface, such as `fe80::1%eth0`, which is not
    /// supported.
    #[error("link-local IPv6 addresses (fe80::1%eth0) are not supported; use a routable address")]
    Scope,
}

/// The kernel's `sun_path` has 108 bytes, including the final NUL.
const MAX_UNIX_PATH_BYTES: usize = 107;
const MAX_HOST_BYTES: usize = 253;
/// The length of an agent ID in hexadecimal.
const AGENT_ID_DIGITS: usize = 16;

/// Accepts both `unix:/run/a.sock` and the URL form `unix:///run/a.sock`, which other programs use.
fn parse_unix_path(text: &str) -> Result<PathBuf, AddrError> {
    let doubled = text.bytes().take_while(|b| *b == b'/').count().saturating_sub(1);
    let path = text.get(doubled..).unwrap_or_default();
    if !path.starts_with('/') || path.len() > MAX_UNIX_PATH_BYTES || path.contains('\0') {
        return Err(AddrError::UnixPath(text.to_owned()));
    }
    Ok(PathBuf::from(path))
}

fn split_port(text: &str) -> Result<(&str, u16), AddrError> {
    let (host, port) = text.rsplit_once(':').ok_or(AddrError::PortMissing)?;
    if port.is_empty() {
        return Err(AddrError::PortMissing);
    }
    if !port.bytes().all(|b| b.is_ascii_digit()) {
        // Probably an IPv6 address without brackets: `::1` only seems to end with a port.
        return Err(AddrError::Port(port.to_owned()));
    }
    let number = port.parse().map_err(|_| AddrError::Port(port.to_owned()))?;
    Ok((host, number))
}

fn parse_ip_literal(host: &str) -> Result<Option<IpAddr>, AddrError> {
    if let Some(inner) = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')) {
        if inner.contains('%') {
            return Err(AddrError::Scope);
        }
        let address = inner.parse::<Ipv6Addr>().map_err(|_| AddrError::Host(host.to_owned()))?;
        // The kernel cannot use a link-local address without an interface name.
        return if address.is_unicast_link_local() {
            Err(AddrError::Scope)
        } else {
            Ok(Some(address.into()))
        };
    }
    if host.contains('%') {
        return Err(AddrError::Scope);
    }
    if host.contains(':') {
        return Err(AddrError::Host(format!(
            "{host} (write IPv6 addresses in brackets: [{host}]:PORT)"
        )));
    }
    Ok(host.parse::<IpAddr>().ok())
}

/// Checks a DNS name, and returns it in lower case. A final dot is kept.
///
/// # Errors
/// [`AddrError::Host`], also for an IP address.
pub fn parse_host_name(host: &str) -> Result<Arc<str>, AddrError> {
    let is_valid_label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    let all_digits = name.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    if name.len() > MAX_HOST_BYTES || all_digits || !name.split('.').all(is_valid_label) {
        return Err(AddrError::Host(host.to_owned()));
    }
    Ok(Arc::from(host.to_ascii_lowercase()))
}

/// Whether an address belongs to this machine, a private network or a link, and so is not routed on
/// the internet.
pub fn is_private_ip(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            // VPNs and clouds use the shared address space of RFC 6598.
            let is_shared = matches!(v4.octets(), [100, 64..128, ..]);
            v4.is_private() || v4.is_loopback() || v4.is_link_local() || is_shared
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

/// The address of a target.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TargetAddr {
    /// An IPv4 or IPv6 address with a port.
    Ip(SocketAddr),
    /// A DNS name with a port.
    Name {
        /// In lower case. A name with a final dot is absolute: it is looked up without search
        /// domains.
        host: Arc<str>,
        /// From 1 to 65535.
        port: u16,
    },
    /// A unix stream socket.
    Unix(PathBuf),
    /// An agent, reached through its tunnel. Written as `agent:` followed by the agent ID.
    Agent(AgentId),
}

impl FromStr for TargetAddr {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        if text.is_empty() {
            return Err(AddrError::Empty);
        }
        if let Some(path) = text.strip_prefix("unix:") {
            return parse_unix_path(path).map(Self::Unix);
        }
        // `agent:8080` is a host with a port.
        if let Some(id) = text.strip_prefix("agent:").filter(|id| id.len() == AGENT_ID_DIGITS)
            && let Ok(id) = id.parse()
        {
            return Ok(Self::Agent(id));
        }
        let (host, port) = split_port(text)?;
        if port == 0 {
            return Err(AddrError::Port("0".to_owned()));
        }
        match parse_ip_literal(host)? {
            Some(ip) => Ok(Self::Ip(SocketAddr::new(ip, port))),
            None => Ok(Self::Name { host: parse_host_name(host)?, port }),
        }
    }
}

impl TargetAddr {
    /// Host and port for a `Host` header; `None` for a unix socket or an agent. A trailing dot is
    /// removed, because it is meant for resolvers and servers do not expect it.
    pub fn authority(&self) -> Option<String> {
        match self {
            Self::Name { host, port } => {
                Some(format!("{}:{port}", host.strip_suffix('.').unwrap_or(host)))
            }
            Self::Ip(addr) => Some(addr.to_string()),
            Self::Unix(_) | Self::Agent(_) => None,
        }
    }

    /// The `Host` of a request to this address. The scheme's default port is left out, as browsers do,
    /// because servers build their own URLs from the header.
    pub fn host_header(&self, is_secure: bool) -> String {
        let Some(authority) = self.authority() else { return "localhost".to_owned() };
        let default_port = if is_secure { ":443" } else { ":80" };
        authority.strip_suffix(default_port).unwrap_or(&authority).to_owned()
    }
}

impl fmt::Display for TargetAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(a) => a.fmt(f),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
            Self::Unix(p) => write!(f, "unix:{}", p.display()),
            Self::Agent(id) => write!(f, "agent:{id}"),
        }
    }
}

/// An address that a listener or the admin API accepts on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BindAddr {
    /// An address of this machine. Port 0 lets the kernel choose.
    Ip(SocketAddr),
    /// Every address of both families, written as `:PORT`.
    Any(u16),
    /// A unix stream socket.
    Unix(PathBuf),
}

impl FromStr for BindAddr {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        if text.is_empty() {
            return Err(AddrError::Empty);
        }
        if let Some(path) = text.strip_prefix("unix:") {
            return parse_unix_path(path).map(Self::Unix);
        }
        let (host, port) = split_port(text)?;
        if host.is_empty() || host == "*" {
            return Ok(Self::Any(port));
        }
        let host = if matches!(host, "localhost" | "localhost.") { "127.0.0.1" } else { host };
        match parse_ip_literal(host)? {
            Some(ip) => Ok(Self::Ip(SocketAddr::new(ip, port))),
            None => Err(AddrError::Host(host.to_owned())),
        }
    }
}

impl BindAddr {
    /// Its port, unless it is a unix socket.
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Ip(address) => Some(address.port()),
            Self::Any(port) => Some(*port),
            Self::Unix(_) => None,
        }
    }
}

impl fmt::Display for BindAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(a) => a.fmt(f),
            Self::Any(port) => write!(f, ":{port}"),
            Self::Unix(p) => write!(f, "unix:{}", p.display()),
        }
    }
}

/// The address that a connection to `at` actually reaches: the unspecified address becomes
/// loopback, and an IPv4-mapped IPv6 address becomes IPv4.
pub fn effective_addr(at: SocketAddr) -> SocketAddr {
    let ip = match at.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, at.port())
}

/// The peer address of an accepted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientAddr {
    /// The peer's address; an IPv4 client on a dual-stack socket has an IPv4 address here.
    Ip(SocketAddr),
    /// A process on this machine, over a unix socket.
    Unix,
}

impl ClientAddr {
    /// From the kernel's peer address. `::ffff:a.b.c.d` becomes IPv4, so that a client always has
    /// the same address.
    pub fn from_socket(addr: SocketAddr) -> Self {
        Self::Ip(SocketAddr::new(addr.ip().to_canonical(), addr.port()))
    }

    /// The address without its port; `None` for a unix socket.
    pub fn ip(self) -> Option<IpAddr> {
        match self {
            Self::Ip(a) => Some(a.ip()),
            Self::Unix => None,
        }
    }
}

impl FromStr for ClientAddr {
    type Err = std::net::AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "unix" { Ok(Self::Unix) } else { text.parse().map(Self::Ip) }
    }
}

impl fmt::Display for ClientAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(a) => a.fmt(f),
            Self::Unix => f.write_str("unix"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn target_addrs_round_trip() {
        for text in [
            "10.0.0.1:80",
            "[2001:db8::1]:8080",
            "db-1.internal:5432",
            "unix:/run/app.sock",
            "agent:8080",
            "agent:00000000c0ffee00",
        ] {
            assert_eq!(text.parse::<TargetAddr>().unwrap().to_string(), text);
        }
        assert_eq!("DB.Local:1".parse::<TargetAddr>().unwrap().to_string(), "db.local:1");
    }

    #[test]
    fn unix_socket_url_parses_as_path() {
        assert_eq!(
            "unix:///run/a.sock".parse::<TargetAddr>().unwrap().to_string(),
            "unix:/run/a.sock"
        );
        assert_eq!(
            "unix:///run/a.sock".parse::<BindAddr>().unwrap().to_string(),
            "unix:/run/a.sock"
        );
    }

    #[test]
    fn trailing_dot_is_kept_except_in_authority() {
        for (text, authority) in [
            ("api.ns.svc.cluster.local.:80", Some("api.ns.svc.cluster.local:80")),
            ("db:80", Some("db:80")),
            ("[::1]:80", Some("[::1]:80")),
            ("unix:/run/a.sock", None),
        ] {
            let target: TargetAddr = text.parse().unwrap();
            assert_eq!(
                (target.to_string().as_str(), target.authority().as_deref()),
                (text, authority)
            );
        }
        for text in [".:80", "db..:80", "10.0.0.1.:80"] {
            assert!(matches!(text.parse::<TargetAddr>(), Err(AddrError::Host(_))), "{text}");
        }
    }

    #[test]
    fn invalid_target_addrs_report_the_cause() {
        let error = |text: &str| text.parse::<TargetAddr>().unwrap_err();
        assert_eq!(error(""), AddrError::Empty);
        assert_eq!(error("web"), AddrError::PortMissing);
        assert_eq!(error("web:"), AddrError::PortMissing);
        assert_eq!(error("web:0"), AddrError::Port("0".into()));
        assert_eq!(error("web:65536"), AddrError::Port("65536".into()));
        assert_eq!(error("10.0.0.256:1"), AddrError::Host("10.0.0.256".into()));
        for local in ["[fe80::1%eth0]:1", "[fe80::1]:1", "fe80::1%eth0:1"] {
            assert_eq!(error(local), AddrError::Scope);
        }
        assert_eq!(error("unix:run/x"), AddrError::UnixPath("run/x".into()));
        assert!(matches!(error("::1:80"), AddrError::Host(_)));
        assert!(matches!(error("a b:1"), AddrError::Host(_)));
    }

    #[test]
    fn bind_addr_accepts_short_forms() {
        assert_eq!(":80".parse(), Ok(BindAddr::Any(80)));
        assert_eq!("*:80".parse(), Ok(BindAddr::Any(80)));
        for local in ["localhost:0", "localhost.:0"] {
            assert_eq!(local.parse::<BindAddr>().unwrap().to_string(), "127.0.0.1:0");
        }
        assert!(matches!("example.com:80".parse::<BindAddr>(), Err(AddrError::Host(_))));
    }

    #[test]
    fn mapped_clients_are_ipv4() {
        let addr = ClientAddr::from_socket("[::ffff:10.1.2.3]:9".parse().unwrap());
        assert_eq!(addr.to_string(), "10.1.2.3:9");
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in ".{0,60}") {
            if let Ok(addr) = text.parse::<TargetAddr>() {
                prop_assert_eq!(addr.to_string().parse::<TargetAddr>(), Ok(addr));
            }
            let _ = text.parse::<BindAddr>();
        }
    }
}
