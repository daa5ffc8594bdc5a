//! The two ends of a tunnel.

use std::sync::Arc;

use evenkeel_base::PoolName;

use super::{CertificateFiles, Endpoint, Jwt, Secret, SecretFrom};

/// `[listener.NAME.agent]`: where this process connects to in order to serve as an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// The other balancer.
    pub to: Endpoint,
    /// The name of the service there.
    pub endpoint: PoolName,
    /// How many connections to keep open, over all workers.
    pub connections: u16,
    /// Its weight as a target.
    pub weight: u16,
    /// Whose keys have signed the token.
    pub tenant: Option<String>,
    /// Where the client certificate in `to` came from.
    pub certificate: Option<CertificateFiles>,
    /// An HTTP proxy on the way; its token is `USER:PASSWORD`.
    pub proxy: Option<Endpoint>,
}

/// Agents connect, and serve the requests of others through that connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelService {
    /// If set, agents must send such a token.
    pub jwt: Option<Arc<Jwt>>,
    /// If set, agents must send it.
    pub token: Option<Secret>,
    /// Where the token came from. `Some` whenever a token is set.
    pub token_from: Option<SecretFrom>,
    /// Agents may connect.
    pub takes_agents: bool,
    /// Clients may ask for a connection to an endpoint.
    pub forwards: bool,
    /// Signed tokens must list their endpoints.
    pub requires_endpoints: bool,
    /// The most tunnels from one IP address.
    pub max_per_address: Option<u32>,
    /// Each has another `id`.
    pub tenants: Vec<Tenant>,
}

/// Somebody who signs tokens for their own agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// What its agents call it.
    pub id: String,
    /// Names, or their beginnings followed by `*`.
    pub endpoints: Vec<String>,
    /// Its tokens.
    pub jwt: Arc<Jwt>,
}

impl Tenant {
    /// Whether this endpoint belongs to it.
    pub fn owns(&self, endpoint: &str) -> bool {
        self.endpoints
            .iter()
            .any(|own| own.strip_suffix('*').map_or(own == endpoint, |begin| endpoint.starts_with(begin)))
    }
}
