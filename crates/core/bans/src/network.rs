//! The networks that are banned. They have no host bits, and IPv4 is never mapped to IPv6, so that
//! the same clients have the same key on every node.

use std::fmt;
use std::net::IpAddr;

use evenkeel_types::{is_locally_translated, untranslated};
use ipnet::IpNet;

/// What an IPv4 prefix is longer by once it is mapped to IPv6.
const MAPPED_PREFIX: u8 = 96;
/// One IPv6 customer has at least this network (RFC 6177).
const CLIENT_PREFIX: u8 = 64;

/// Why a text is not a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// Its address or its prefix length is invalid.
    #[error("{0:?} is neither an address nor a network such as 192.0.2.0/24")]
    Malformed(String),
    /// It may mean the address or the whole network.
    #[error("{text:?} has bits beyond its prefix; write {network}")]
    HostBits {
        /// What was written.
        text: String,
        /// The network without those bits.
        network: IpNet,
    },
}

/// Reads a network or a single address.
///
/// # Errors
/// If it is neither, or has host bits.
pub fn parse_network(text: &str) -> Result<IpNet, NetworkError> {
    let written = read(text).ok_or_else(|| NetworkError::Malformed(text.to_owned()))?;

    let network = unmapped(written.trunc());
    if written != written.trunc() {
        return Err(NetworkError::HostBits { text: text.to_owned(), network });
    }
    Ok(network)
}

/// The form in the API, in logs and in records: a single address has no prefix length.
pub fn display_network(network: IpNet) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        if is_single(network) { write!(f, "{}", network.addr()) } else { write!(f, "{network}") }
    })
}

/// One client: an IPv4 address, also [behind a translator](untranslated), or an IPv6 /64.
pub fn client_network(ip: IpAddr) -> IpNet {
    match untranslated(ip) {
        IpAddr::V6(v6) if !is_locally_translated(v6) => {
            IpNet::new_assert(ip, CLIENT_PREFIX).trunc()
        }
        single => single.into(),
    }
}

pub(crate) fn is_single(network: IpNet) -> bool {
    network.prefix_len() == network.max_prefix_len()
}

/// Its first address, as a number that orders both families.
pub(crate) fn address_bits(network: IpNet) -> u128 {
    match network.addr() {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

/// The parser of `ipnet` would accept octets with leading zeros, which others read as octal.
fn read(text: &str) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, prefix)) => IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

fn unmapped(network: IpNet) -> IpNet {
    match (network.addr().to_canonical(), network.prefix_len().checked_sub(MAPPED_PREFIX)) {
        (v4 @ IpAddr::V4(_), Some(prefix)) => IpNet::new(v4, prefix).unwrap_or(network),
        _ => network,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ban::BanKey;
    use crate::set::BanSet;
    use crate::table::BanTable;

    fn error(text: &str) -> String {
        parse_network(text).unwrap_err().to_string()
    }

    #[test]
    fn a_network_has_one_form() {
        assert_eq!(parse_network("::ffff:192.0.2.0/120"), Ok("192.0.2.0/24".parse().unwrap()));
        assert_eq!(parse_network("::ffff:192.0.2.7"), Ok("192.0.2.7/32".parse().unwrap()));
        assert!(error("::ffff:192.0.2.7/64").ends_with("write ::/64"));
        assert!(error("010.0.0.0/8").contains("neither"));
    }

    #[test]
    fn networks_are_read_printed_and_matched() {
        for (text, inside, outside) in [
            ("192.0.2.7", "::ffff:192.0.2.7", "192.0.2.8"),
            ("192.0.2.0/24", "192.0.2.255", "192.0.3.0"),
            ("0.0.0.0/0", "1.2.3.4", "::1"),
            ("2001:db8::/64", "2001:db8::9", "2001:db8:0:1::"),
            ("::/0", "2001:db8::", "1.2.3.4"),
        ] {
            let network = parse_network(text).unwrap();
            let mut table = BanTable::new(1);
            table.set(BanKey { network, listener: None, is_shared: true }, Duration::MAX, None);
            let set = BanSet::of(&table, Duration::ZERO);
            let contains = |ip| set.contains("web", ip, || Duration::ZERO, || false);

            assert_eq!(display_network(network).to_string(), text);
            assert_eq!(
                [inside, outside].map(|ip| contains(ip.parse().unwrap())),
                [true, false],
                "{text}"
            );
        }
        for text in
            ["", "a.test", "192.0.2.0/33", "192.0.2.0/200", "::/129", "192.0.2.0/", "192.0.2.7:80"]
        {
            assert!(error(text).contains("neither"), "{text}");
        }
        assert!(error("192.0.2.7/24").ends_with("write 192.0.2.0/24"));
    }
}
