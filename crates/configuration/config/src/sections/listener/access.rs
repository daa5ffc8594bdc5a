//! The proxies that may name their clients to a listener.

use std::net::IpAddr;

use evenkeel_policy::AddressGroup;

/// `proxy_protocol` and `trusted`: the proxies whose PROXY headers are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedProxies {
    /// Connections without a header are rejected.
    pub is_required: bool,
    /// Where the proxies are.
    pub trusted: Vec<AddressGroup>,
}

impl TrustedProxies {
    /// Whether a header from this address is trusted. `None` is a client on a unix socket.
    pub fn trusts(&self, ip: Option<IpAddr>) -> bool {
        ip.is_none_or(|ip| AddressGroup::any_has(&self.trusted, ip))
    }
}
