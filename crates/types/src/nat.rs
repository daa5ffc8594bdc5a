//! IPv6 addresses that stand for IPv4 clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The IPv4 address for which an IPv6 address stands, or else the address itself. All clients of a
/// translator are in one /64.
#[inline]
pub fn untranslated(ip: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = ip else { return ip };
    let last_bits = v6.to_bits() as u32;
    match v6.segments() {
        // NAT64 (RFC 6052 §2.1).
        [0x64, 0xff9b, 0, 0, 0, 0, ..] => Ipv4Addr::from_bits(last_bits).into(),
        // Teredo (RFC 4380 §4).
        [0x2001, 0, ..] => Ipv4Addr::from_bits(!last_bits).into(),
        _ => v6.to_canonical(),
    }
}

/// Whether it is in `64:ff9b:1::/48`, where the place of the IPv4 address varies (RFC 8215).
#[inline]
pub fn is_locally_translated(ip: Ipv6Addr) -> bool {
    matches!(ip.segments(), [0x64, 0xff9b, 1, ..])
}
