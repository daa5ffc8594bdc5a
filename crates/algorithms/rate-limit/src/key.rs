//! Derives the table key of a client.

use std::net::IpAddr;

use evenkeel_types::{is_locally_translated, untranslated};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A keyed hash that identifies a client. Only this process can compute it, and for a shared
/// limit, its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RateLimitKey(pub u64);

/// Hashes clients to keys. Without the seed, an attacker cannot find two clients that share a key,
/// and thus a budget.
#[derive(Clone, Copy)]
pub struct KeyHasher {
    seed: u64,
}

impl KeyHasher {
    /// Creates a hasher with a secret seed.
    pub const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// The key for a client address. An IPv6 customer has a whole /64 (RFC 6177) and could use a
    /// new address for each request, so a /64 counts as one client.
    #[inline]
    pub fn of_address(&self, ip: IpAddr) -> RateLimitKey {
        match untranslated(ip) {
            IpAddr::V4(v4) => self.of(ADDRESS_DOMAIN, &v4.octets()),
            IpAddr::V6(v6) if is_locally_translated(v6) => self.of(ADDRESS_DOMAIN, &v6.octets()),
            IpAddr::V6(v6) => self.of(ADDRESS_DOMAIN, &v6.octets()[..8]),
        }
    }

    /// The key for a client-supplied identifier, such as a header value.
    #[inline]
    pub fn of_text(&self, text: &[u8]) -> RateLimitKey {
        self.of(TEXT_DOMAIN, text)
    }

    fn of(&self, kind: u64, bytes: &[u8]) -> RateLimitKey {
        RateLimitKey(xxh3_64_with_seed(bytes, self.seed ^ kind))
    }
}

impl std::fmt::Debug for KeyHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyHasher(secret)")
    }
}

/// Domain separation: a client cannot use an address's budget by sending its bytes in a header.
const ADDRESS_DOMAIN: u64 = 0;
const TEXT_DOMAIN: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> RateLimitKey {
        KeyHasher::new(7).of_address(text.parse().unwrap())
    }

    #[test]
    fn a_client_is_an_ipv4_address_or_a_network_of_64_bits() {
        assert_eq!(key("192.0.2.1"), key("::ffff:192.0.2.1"));
        assert_ne!(key("192.0.2.1"), key("192.0.2.2"));
        assert_eq!(key("2001:db8:1:2::1"), key("2001:db8:1:2:ffff:ffff:ffff:ffff"));
        assert_ne!(key("2001:db8:1:2::1"), key("2001:db8:1:3::1"));
    }

    #[test]
    fn clients_behind_a_translator_count_one_by_one() {
        assert_eq!(key("64:ff9b::192.0.2.1"), key("192.0.2.1"));
        assert_eq!(key("2001:0:4136:e378:8000:63bf:3fff:fdd2"), key("192.0.2.45"));
        assert_ne!(key("64:ff9b:1::192.0.2.1"), key("64:ff9b:1::192.0.2.2"));
    }

    #[test]
    fn keys_depend_on_seed_and_input_kind() {
        let keys = KeyHasher::new(7);
        assert_eq!(keys.of_text(b"anna"), keys.of_text(b"anna"));
        assert_ne!(keys.of_text(b"anna"), KeyHasher::new(8).of_text(b"anna"));
        assert_ne!(keys.of_text(&[192, 0, 2, 1]), key("192.0.2.1"));
        assert_eq!(format!("{keys:?}"), "KeyHasher(secret)");
    }
}
