//! The algorithms of the builder.

use std::fmt;
use std::str::FromStr;

use evenkeel_balance::{Algorithm, HashKey, UnknownAlgorithm};

macro_rules! algorithms {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// How a pool chooses a target.
        ///
        /// Programs may match it exhaustively, so it gets no further variants. For `auto`, write
        /// [`.pool("algorithm = 'auto'")`](crate::ConfigBuilder::pool).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum LoadBalancingAlgorithm {
            $($(#[$doc])* $name,)+
        }

        impl LoadBalancingAlgorithm {
            /// Every variant, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            const fn inner(self) -> Algorithm {
                match self {
                    $(Self::$name => Algorithm::$name,)+
                }
            }
        }
    };
}

algorithms! {
    /// Targets take turns, by weight.
    RoundRobin,
    /// The fewest requests or connections for its weight.
    LeastConnections,
    /// Weighted random choice.
    Random,
    /// The less loaded of two random choices.
    P2c,
    /// The better of two random choices, by load and recent latency.
    PeakEwma,
    /// By the client's address, on a hash ring.
    IpHash,
    /// By the client's address and port.
    IpPortHash,
    /// A hash ring with bounded load.
    ConsistentHash,
    /// By the client's address, in Maglev's lookup table.
    Maglev,
    /// By the client's address, with rendezvous hashing.
    Rendezvous,
    /// The first target with free capacity.
    First,
}

impl LoadBalancingAlgorithm {
    /// The name used in configurations.
    pub const fn as_str(self) -> &'static str {
        self.inner().as_str()
    }

    /// What it hashes.
    pub const fn key(self) -> HashKey {
        self.inner().key()
    }
}

impl fmt::Display for LoadBalancingAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner().fmt(f)
    }
}

impl FromStr for LoadBalancingAlgorithm {
    type Err = UnknownAlgorithm;

    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        let found = Self::ALL.iter().copied().find(|one| one.as_str() == text);
        found.ok_or_else(|| UnknownAlgorithm::new(text, Self::ALL.iter().map(|one| one.inner())))
    }
}
