//! The balancer's address and the agent's credentials.

use std::fmt;

use evenkeel_tls::TlsConnector;
use evenkeel_types::{AgentKind, CongestionControl, PoolName, TargetAddr, TargetName};

use crate::token::AgentToken;

/// An endpoint at a balancer.
pub struct RemoteEndpoint {
    /// The balancer's listener for tunnels.
    pub address: TargetAddr,
    /// The path under which a proxy in front publishes it, without a trailing slash; usually empty.
    pub path_prefix: String,
    /// `None`: without TLS.
    pub tls: Option<TlsConnector>,
    /// `None`: directly.
    pub proxy: Option<HttpProxy>,
    /// The endpoint to serve or connect to.
    pub endpoint: PoolName,
    /// Sent as `Authorization: Bearer …`.
    pub token: AgentToken,
    /// The tenant whose key signed the token; only visible ASCII.
    pub tenant: Option<String>,
    /// An agent's name as a target; `None`: the host name.
    pub name: Option<TargetName>,
    /// An agent's weight as a target, from 1 to 1000.
    pub weight: u16,
    /// `None`: BBR if the kernel has it.
    pub congestion_control: Option<CongestionControl>,
    /// The agent serves a range of ports, so each stream must name one.
    pub has_ports: bool,
    /// The traffic that the agent serves, or that the client has.
    pub kind: AgentKind,
}

/// An HTTP proxy that allows CONNECT.
pub struct HttpProxy {
    /// Where it listens.
    pub address: TargetAddr,
    /// `USER:PASSWORD`.
    pub credentials: Option<String>,
}

/// Without the token.
impl fmt::Debug for RemoteEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.endpoint, self.address)
    }
}

/// Without the credentials.
impl fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proxy at {}", self.address)
    }
}
