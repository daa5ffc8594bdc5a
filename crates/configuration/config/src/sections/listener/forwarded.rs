//! Which peers' forwarding headers are trusted.

use std::net::IpAddr;

use evenkeel_policy::AddressGroup;

/// `http.trust_forwarded`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardedTrust {
    /// The headers are replaced.
    Off,
    /// Every peer is a proxy, and there is no other in front of it.
    AnyPeer,
    /// The proxies are in these networks; never empty.
    Networks(Vec<AddressGroup>),
}

impl ForwardedTrust {
    /// Whether the headers of this peer are trusted. `None` is a peer on a unix socket, where file
    /// permissions decide.
    #[inline]
    pub fn trusts_peer(&self, ip: Option<IpAddr>) -> bool {
        match self {
            Self::Off => false,
            Self::AnyPeer => true,
            Self::Networks(_) => ip.is_none_or(|ip| self.is_proxy(ip)),
        }
    }

    /// Whether a list of proxies has no content yet.
    pub fn lacks_content(&self) -> bool {
        let Self::Networks(networks) = self else { return false };
        let mut groups = networks.iter();
        groups.any(|group| matches!(group, AddressGroup::List(list) if !list.content.is_known()))
    }

    /// Whether this address in `X-Forwarded-For` is that of another trusted proxy.
    pub fn is_proxy(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        matches!(self, Self::Networks(networks) if AddressGroup::any_has(networks, ip))
    }
}

impl From<bool> for ForwardedTrust {
    fn from(is_on: bool) -> Self {
        if is_on { Self::AnyPeer } else { Self::Off }
    }
}

impl From<Vec<AddressGroup>> for ForwardedTrust {
    fn from(networks: Vec<AddressGroup>) -> Self {
        if networks.is_empty() { Self::Off } else { Self::Networks(networks) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EmptySource, load, to_toml};

    #[test]
    fn trust_is_a_flag_or_networks_and_survives_printing() {
        let ten =
            || ForwardedTrust::from(vec![AddressGroup::Network("10.0.0.0/8".parse().unwrap())]);
        for (keys, expected) in [
            ("", Ok(ForwardedTrust::Off)),
            ("@ = true", Ok(ForwardedTrust::AnyPeer)),
            ("@ = []", Ok(ForwardedTrust::Off)),
            ("@ = '10.0.0.0/8'", Ok(ten())),
            ("@ = ['10.0.0.0/8']", Ok(ten())),
            ("@ = true\ntrusted = '10.0.0.0/8'", Ok(ten())),
            // These are the senders of PROXY headers, not the clients that they announce.
            ("@ = true\ntrusted = '::1'\nproxy_protocol = 'accept'", Ok(ForwardedTrust::AnyPeer)),
            ("@ = '10.0.0.0/8'\ntrusted = '::1'", Err("`trusted` has no effect")),
            ("@ = false\ntrusted = '::1'", Err("`trusted` has no effect")),
            ("@ = 'true'", Err("write true without quotes")),
            ("@ = 1", Err("write true")),
            ("@ = ['10.0.0.1/8']", Err("has host bits set")),
        ] {
            let keys = keys.replace('@', "http.trust_forwarded");
            let text = format!(
                "[listener.x]\nbind = ':1'\nprotocol = 'http'\npool = 'a'\n{keys}\n[pool.a]\ntargets = []"
            );
            match (load(&text, "x", &EmptySource), expected) {
                (Ok(config), Ok(expected)) => {
                    let again = load(&to_toml(&config), "x", &EmptySource).unwrap();
                    for listener in [&config.listeners[0], &again.listeners[0]] {
                        let trust = &listener.http().unwrap().settings.trust_forwarded;
                        assert_eq!(*trust, expected, "{keys}");
                    }
                }
                (Err(problems), Err(message)) => {
                    assert!(problems.to_string().contains(message), "{problems}");
                }
                (found, _) => panic!("{keys}: {found:?}"),
            }
        }
    }
}
