//! An IP network that can be banned.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use evenkeel_types::{is_locally_translated, untranslated};

/// What an IPv4 prefix is longer by once it is mapped to IPv6.
const MAPPED_PREFIX: u8 = 96;

/// An address with a prefix length, such as `192.0.2.0/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Network {
    pub(crate) bits: u128,
    pub(crate) prefix: u8,
}

impl Network {
    /// One client: an IPv4 address, also [behind a translator](untranslated), or an IPv6 /64.
    pub fn of_client(ip: IpAddr) -> Self {
        match untranslated(ip) {
            IpAddr::V6(v6) if !is_locally_translated(v6) => Self::containing(ip, 64),
            single => Self::containing(single, 128),
        }
    }

    /// `prefix` counts as for IPv6.
    pub(crate) fn containing(ip: IpAddr, prefix: u8) -> Self {
        let bits = match ip {
            IpAddr::V4(v4) => v4.to_ipv6_mapped(),
            IpAddr::V6(v6) => v6,
        };
        Self { bits: bits.to_bits() & !u128::MAX.unbounded_shr(prefix.into()), prefix }
    }

    /// Its first address.
    pub fn address(&self) -> IpAddr {
        Ipv6Addr::from_bits(self.bits).to_canonical()
    }

    /// An IPv6 network contains no IPv4 address.
    pub fn contains(&self, ip: IpAddr) -> bool {
        Self::containing(ip, self.prefix) == *self
            && ip.to_canonical().is_ipv4() == self.address().is_ipv4()
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || format!("{text:?} is neither an address nor a network such as 192.0.2.0/24");
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let ip: IpAddr = address.parse().map_err(|_| invalid())?;
        let offset = if ip.is_ipv4() { MAPPED_PREFIX } else { 0 };
        let prefix =
            prefix.map_or(Some(128), |prefix| prefix.parse::<u8>().ok()?.checked_add(offset));
        let network =
            Self::containing(ip, prefix.filter(|prefix| *prefix <= 128).ok_or_else(invalid)?);
        if network.address() == ip.to_canonical() {
            Ok(network)
        } else {
            Err(format!("{text:?} has bits beyond its prefix; write {network}"))
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.address(), self.prefix) {
            (address, 128) => address.fmt(f),
            (IpAddr::V4(address), prefix) => {
                write!(f, "{address}/{}", prefix.saturating_sub(MAPPED_PREFIX))
            }
            (address, prefix) => write!(f, "{address}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_read_printed_and_matched() {
        for (text, inside, outside) in [
            ("192.0.2.7", "::ffff:192.0.2.7", "192.0.2.8"),
            ("192.0.2.0/24", "192.0.2.255", "192.0.3.0"),
            ("0.0.0.0/0", "1.2.3.4", "::1"),
            ("2001:db8::/64", "2001:db8::9", "2001:db8:0:1::"),
            ("::/0", "2001:db8::", "1.2.3.4"),
        ] {
            let network: Network = text.parse().unwrap();
            assert_eq!(network.to_string(), text);
            assert_eq!(
                [inside, outside].map(|ip| network.contains(ip.parse().unwrap())),
                [true, false],
                "{text}"
            );
        }
        for text in
            ["", "a.test", "192.0.2.0/33", "192.0.2.0/200", "::/129", "192.0.2.0/", "192.0.2.7:80"]
        {
            assert!(text.parse::<Network>().unwrap_err().contains("neither"), "{text}");
        }
        assert!("192.0.2.7/24".parse::<Network>().unwrap_err().ends_with("write 192.0.2.0/24"));
    }
}
