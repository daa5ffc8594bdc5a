//! Advertisements, the only message of VRRP: bytes from and to the network. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use evenkeel_state::DropCause;

use crate::checksum::{InternetChecksum, pseudo_header};

/// The IP protocol number of VRRP.
pub(crate) const PROTOCOL: u8 = 112;
/// The IP protocol number of the authentication header (RFC 4302), in which version 2 could be
/// wrapped (RFC 2338 §5.3.6.3).
pub(crate) const PROTOCOL_AH: u8 = 51;
/// The priority with which an active router announces that it resigns.
pub(crate) const PRIORITY_RESIGN: u8 = 0;

/// The type of an advertisement.
const ADVERTISEMENT: u8 = 1;
/// Where a message has its checksum.
pub(crate) const CHECKSUM_OFFSET: i32 = 6;
/// Version 2 ends with eight bytes of deprecated authentication data (RFC 3768 §5.3.6).
const AUTHENTICATION_BYTES: usize = 8;

/// The version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// RFC 3768: IPv4 only, whole seconds.
    V2,
    /// RFC 9568.
    V3,
}

impl Version {
    /// The version that a message most likely has.
    pub(crate) fn of(message: &[u8]) -> Self {
        if message.first().is_some_and(|kind| kind >> 4 == 2) { Self::V2 } else { Self::V3 }
    }
}

/// What the checksum of a version 3 message over IPv4 covers. RFC 5798 could be read both ways;
/// keepalived and FRR read it one way, most others and RFC 9568 the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChecksumScope {
    /// The message alone, as RFC 9568 says.
    Message,
    /// Also the addresses of its IP header.
    Addresses,
}

/// An advertisement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Advertisement {
    pub(crate) version: Version,
    /// The virtual router's number.
    pub(crate) router: u8,
    pub(crate) priority: u8,
    pub(crate) interval: Duration,
    pub(crate) addresses: Vec<IpAddr>,
}

impl Advertisement {
    /// The message from one address to another. With IPv6, the kernel adds the checksum.
    pub(crate) fn encode(
        &self,
        from: IpAddr,
        to: IpAddr,
        checksum_scope: ChecksumScope,
    ) -> Vec<u8> {
        let count = u8::try_from(self.addresses.len()).unwrap_or(u8::MAX);
        let version = if self.version == Version::V2 { 2 } else { 3 };
        let mut out = vec![version << 4 | ADVERTISEMENT, self.router, self.priority, count];
        match self.version {
            Version::V2 => {
                let seconds = self.interval.as_secs().clamp(1, 255);
                out.extend([0, u8::try_from(seconds).unwrap_or(u8::MAX)]);
            }
            Version::V3 => {
                let centiseconds = (self.interval.as_millis() / 10).clamp(1, 0xfff);
                out.extend(u16::try_from(centiseconds).unwrap_or(0xfff).to_be_bytes());
            }
        }
        out.extend([0, 0]);
        for address in self.addresses.iter().take(usize::from(count)) {
            push_address(&mut out, *address);
        }
        if self.version == Version::V2 {
            out.extend([0; AUTHENTICATION_BYTES]);
        }
        if from.is_ipv4() {
            let sum = checksum(&out, self.version, from, to, checksum_scope).to_be_bytes();
            out[6..8].copy_from_slice(&sum);
        }
        out
    }

    /// Reads a message of this version. Also returns what its checksum covers. With IPv6, the
    /// kernel has checked that.
    pub(crate) fn decode(
        bytes: &[u8],
        version: Version,
        from: IpAddr,
        to: IpAddr,
    ) -> Result<(Self, ChecksumScope), DropCause> {
        let [kind, router, priority, count, rest @ ..] = bytes else {
            return Err(DropCause::Length);
        };
        let [high, low, _, _, listed @ ..] = rest else { return Err(DropCause::Length) };
        if kind >> 4 != if version == Version::V2 { 2 } else { 3 } {
            return Err(DropCause::Version);
        }
        if kind & 0xf != ADVERTISEMENT {
            return Err(DropCause::Type);
        }
        let width = if from.is_ipv4() { 4 } else { 16 };
        if version == Version::V2
            && listed.len() < usize::from(*count) * width + AUTHENTICATION_BYTES
        {
            return Err(DropCause::Length);
        }
        let listed = listed.get(..usize::from(*count) * width).ok_or(DropCause::Length)?;
        let covered = if from.is_ipv4() {
            checksum_scope(bytes, version, from, to)?
        } else {
            ChecksumScope::Addresses
        };
        let interval = match version {
            Version::V2 => Duration::from_secs(u64::from(*low)),
            Version::V3 => {
                Duration::from_millis(u64::from(u16::from_be_bytes([high & 0xf, *low])) * 10)
            }
        };
        if interval.is_zero() {
            return Err(DropCause::Interval);
        }
        let addresses = listed.chunks_exact(width).filter_map(address).collect();
        Ok((Self { version, router: *router, priority: *priority, interval, addresses }, covered))
    }
}

/// Whether a message of version 2 has an authentication type other than "none".
pub(crate) fn has_password(bytes: &[u8]) -> bool {
    matches!(bytes, [kind, _, _, _, 1..=u8::MAX, ..] if kind >> 4 == 2)
}

/// The message behind an authentication header, if it is one of VRRP.
pub(crate) fn behind_ah(bytes: &[u8]) -> Option<&[u8]> {
    let [PROTOCOL, words, ..] = bytes else { return None };
    bytes.get((usize::from(*words) + 2) * 4..)
}

pub(crate) fn push_address(out: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => out.extend(address.octets()),
        IpAddr::V6(address) => out.extend(address.octets()),
    }
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(octets) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(octets).into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(|octets| Ipv6Addr::from(octets).into())
}

fn checksum_scope(
    bytes: &[u8],
    version: Version,
    from: IpAddr,
    to: IpAddr,
) -> Result<ChecksumScope, DropCause> {
    // Including its own checksum, a correct message has the sum 0.
    let fits = |checksum_scope| checksum(bytes, version, from, to, checksum_scope) == 0;
    match version {
        _ if fits(ChecksumScope::Message) => Ok(ChecksumScope::Message),
        Version::V3 if fits(ChecksumScope::Addresses) => Ok(ChecksumScope::Addresses),
        _ => Err(DropCause::Checksum),
    }
}

fn checksum(
    bytes: &[u8],
    version: Version,
    from: IpAddr,
    to: IpAddr,
    checksum_scope: ChecksumScope,
) -> u16 {
    let mut sum = InternetChecksum::default();
    if version == Version::V3 && checksum_scope == ChecksumScope::Addresses {
        pseudo_header(&mut sum, from, to, bytes.len(), PROTOCOL);
    }
    sum.add(bytes);
    sum.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FROM: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const TO: IpAddr = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 18));

    fn advert(version: Version) -> Advertisement {
        let addresses = vec!["10.0.0.10".parse().unwrap()];
        Advertisement {
            version,
            router: 51,
            priority: 100,
            interval: Duration::from_secs(1),
            addresses,
        }
    }

    #[test]
    fn each_version_has_its_own_form() {
        let v2 = [0x21, 51, 100, 1, 0, 1, 0x70, 0xc0, 10, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(advert(Version::V2).encode(FROM, TO, ChecksumScope::Message), v2);
        let v3 = [0x31, 51, 100, 1, 0, 100, 0x60, 0x5d, 10, 0, 0, 10];
        assert_eq!(advert(Version::V3).encode(FROM, TO, ChecksumScope::Message), v3);
        assert_eq!(
            Advertisement::decode(&v2, Version::V2, FROM, TO),
            Ok((advert(Version::V2), ChecksumScope::Message))
        );
        assert_eq!(Advertisement::decode(&v2, Version::V3, FROM, TO), Err(DropCause::Version));
    }

    #[test]
    fn recognizes_both_kinds_of_authentication() {
        let mut message = advert(Version::V2).encode(FROM, TO, ChecksumScope::Message);
        assert!(!has_password(&message));
        message[4] = 1;
        assert!(has_password(&message));
        let slow = Advertisement { interval: Duration::from_secs(3), ..advert(Version::V3) };
        assert!(!has_password(&slow.encode(FROM, TO, ChecksumScope::Message)));

        let wrapped = |protocol| [&[protocol, 4][..], &[0; 22], &message].concat();
        assert_eq!(behind_ah(&wrapped(PROTOCOL)), Some(&message[..]));
        assert_eq!(behind_ah(&wrapped(PROTOCOL)[..23]), None);
        assert_eq!(behind_ah(&wrapped(6)), None);
    }

    #[test]
    fn rejects_malformed_messages() {
        let good = advert(Version::V3).encode(FROM, TO, ChecksumScope::Message);
        for (at, value, expected) in [
            (0, 0x32, DropCause::Type),
            (2, 101, DropCause::Checksum),
            (3, 2, DropCause::Length),
            (11, 11, DropCause::Checksum),
        ] {
            let mut bad = good.clone();
            bad[at] = value;
            assert_eq!(Advertisement::decode(&bad, Version::V3, FROM, TO), Err(expected), "{at}");
        }
        assert_eq!(
            Advertisement::decode(&good[..7], Version::V3, FROM, TO),
            Err(DropCause::Length)
        );
        let silent = Advertisement { interval: Duration::ZERO, ..advert(Version::V3) };
        let mut bytes = silent.encode(FROM, TO, ChecksumScope::Message);
        bytes[5] = 0;
        bytes[6..8].fill(0);
        let sum = checksum(&bytes, Version::V3, FROM, TO, ChecksumScope::Message).to_be_bytes();
        bytes[6..8].copy_from_slice(&sum);
        assert_eq!(Advertisement::decode(&bytes, Version::V3, FROM, TO), Err(DropCause::Interval));
    }

    proptest! {
        #[test]
        fn encode_and_decode_round_trip(
            router: u8, priority: u8, centiseconds in 1..0xfff_u64, hosts: Vec<[u8; 4]>, both: bool
        ) {
            let addresses = hosts.into_iter().take(20).map(|host| Ipv4Addr::from(host).into()).collect();
            let interval = Duration::from_millis(centiseconds * 10);
            let advert = Advertisement { version: Version::V3, router, priority, interval, addresses };
            let checksum_scope = if both { ChecksumScope::Addresses } else { ChecksumScope::Message };
            let bytes = advert.encode(FROM, TO, checksum_scope);
            prop_assert_eq!(Advertisement::decode(&bytes, Version::V3, FROM, TO), Ok((advert, checksum_scope)));
        }

        #[test]
        fn no_bytes_make_it_panic(bytes: Vec<u8>) {
            let _ = Advertisement::decode(&bytes, Version::V3, FROM, TO);
            let _ = Advertisement::decode(&bytes, Version::V2, FROM, TO);
            let _ = Advertisement::decode(&bytes, Version::V3, Ipv6Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into());
        }
    }
}
