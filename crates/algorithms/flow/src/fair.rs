//! The order of a fair queue.
//!
//! **The client that has recently used the least of a pool's time goes first**, by network and then by
//! address. All clients that the pool has never served count as one network, so a crawler gains nothing
//! from ever new addresses. Shares below 2 % are equal, and known clients then go before new ones,
//! once those have had a tenth of the time.

mod known;
mod order;
#[cfg(test)]
mod simulation;
mod usage;

use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::order::{FairOrder, Ticket};
pub use self::usage::{ClientClass, ClientUsage};

/// Whose share a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consumer {
    /// The hash of a /24 or a /48.
    network: u64,
    /// The hash of an IPv4 address, a /64 or a pass.
    address: u64,
    /// Whether it is known from its first request on.
    is_verified: bool,
}

impl Consumer {
    /// A client by its address. All clients without one are the same.
    pub fn of_address(address: Option<IpAddr>) -> Self {
        let [network, address] = match address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(v4)) => [3, 4].map(|length| hash(&v4.octets()[..length], 4)),
            Some(IpAddr::V6(v6)) => [6, 8].map(|length| hash(&v6.octets()[..length], 6)),
            None => [hash(&[], 0), hash(&[], 1)],
        };
        Self { network, address, is_verified: false }
    }

    /// A client whose name a guard has verified. It has one share, wherever it comes from.
    pub fn of_identity(name: &str) -> Self {
        let [network, address] = [2, 3].map(|kind| hash(name.as_bytes(), kind));
        Self { network, address, is_verified: true }
    }

    /// The same client, known from its first request on.
    #[must_use]
    pub fn known(self) -> Self {
        Self { is_verified: true, ..self }
    }

    /// The same client with a pass. The pass has one share, from however many networks it is used,
    /// and its time also counts for the network, so further passes gain a crawler nothing there.
    #[must_use]
    pub fn with_pass(self, pass: &[u8]) -> Self {
        Self { address: hash(pass, 5), is_verified: true, ..self }
    }
}

fn hash(bytes: &[u8], seed: u64) -> u64 {
    xxh3_64_with_seed(bytes, seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_grouped_by_their_prefixes() {
        let of = |text: &str| Consumer::of_address(text.parse().ok());

        for (first, second, same_network, same_address) in [
            ("192.0.2.1", "::ffff:192.0.2.1", true, true),
            ("192.0.2.1", "192.0.2.2", true, false),
            ("192.0.2.1", "192.0.3.1", false, false),
            ("2001:db8:1:1::1", "2001:db8:1:1::2", true, true),
            ("2001:db8:1:1::1", "2001:db8:1:2::1", true, false),
            ("2001:db8:1::1", "2001:db8:2::1", false, false),
        ] {
            let found =
                (of(first).network == of(second).network, of(first).address == of(second).address);
            assert_eq!(found, (same_network, same_address), "{first} and {second}");
        }
    }
}
