//! How a client becomes a key of the table.

use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A client, as a number that only this process can compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetKey(pub(crate) u64);

/// Makes keys. Without its seed, nobody can find two clients that share a key, or a budget.
#[derive(Clone, Copy)]
pub struct Keys {
    seed: u64,
}

impl Keys {
    /// Keys that depend on a secret seed.
    pub const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// The client at this address. A customer of IPv6 has a whole /64 (RFC 6177), and could take a new address
    /// for each request, so all of them are one client.
    #[inline]
    pub fn of_address(&self, ip: IpAddr) -> BudgetKey {
        match ip.to_canonical() {
            IpAddr::V4(v4) => self.of(ADDRESS, &v4.octets()),
            IpAddr::V6(v6) => self.of(ADDRESS, &v6.octets()[..8]),
        }
    }

    /// The client that says this of itself, such as the value of a header.
    #[inline]
    pub fn of_text(&self, text: &[u8]) -> BudgetKey {
        self.of(TEXT, text)
    }

    fn of(&self, kind: u64, bytes: &[u8]) -> BudgetKey {
        BudgetKey(xxh3_64_with_seed(bytes, self.seed ^ kind))
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(secret)")
    }
}

/// Nobody gets the budget of an address by sending its bytes in a header.
const ADDRESS: u64 = 0;
const TEXT: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> BudgetKey {
        Keys::new(7).of_address(text.parse().unwrap())
    }

    #[test]
    fn a_client_is_an_ipv4_address_or_a_network_of_64_bits() {
        assert_eq!(key("192.0.2.1"), key("::ffff:192.0.2.1"));
        assert_ne!(key("192.0.2.1"), key("192.0.2.2"));
        assert_eq!(key("2001:db8:1:2::1"), key("2001:db8:1:2:ffff:ffff:ffff:ffff"));
        assert_ne!(key("2001:db8:1:2::1"), key("2001:db8:1:3::1"));
    }

    #[test]
    fn keys_depend_on_the_seed_and_on_what_they_are_made_of() {
        let keys = Keys::new(7);
        assert_eq!(keys.of_text(b"anna"), keys.of_text(b"anna"));
        assert_ne!(keys.of_text(b"anna"), Keys::new(8).of_text(b"anna"));
        assert_ne!(keys.of_text(&[192, 0, 2, 1]), key("192.0.2.1"));
        assert_eq!(format!("{keys:?}"), "Keys(secret)");
    }
}
