//! The algorithms, by name.

use std::fmt;
use std::str::FromStr;

/// How a pool chooses a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// Smooth weighted round robin, in the same order as nginx; targets with equal weights
    /// alternate exactly.
    RoundRobin,
    /// The smallest `(in_flight + 1) / weight`; tied targets take turns.
    LeastConnections,
    /// Weighted random choice.
    Random,
    /// The less loaded of two weighted random choices (Mitzenmacher 2001, "The Power of Two
    /// Choices").
    P2c,
    /// Two choices as in [`Algorithm::P2c`], compared by load times smoothed response time (after
    /// Finagle's Peak EWMA).
    PeakEwma,
    /// A client's address always maps to the same target; few clients move when targets are added
    /// or removed.
    IpHash,
    /// Like [`Algorithm::IpHash`], but by address and port, so that one client's connections are
    /// distributed.
    IpPortHash,
    /// A hash ring with bounded load (Mirrokni, Thorup, Zadimoghaddam 2016): an overloaded target
    /// passes work on.
    ConsistentHash,
    /// Maglev's lookup table (Eisenbud et al., NSDI 2016): the most even distribution and the
    /// cheapest choice.
    Maglev,
    /// Weighted rendezvous hashing, "highest random weight" (Thaler, Ravishankar 1998): exact
    /// weights, and no client moves unnecessarily, but each choice examines every target.
    Rendezvous,
    /// The first target with free capacity, by priority, then by order.
    First,
    /// Least connections, corrected by latency, silence and failures.
    Auto,
}

/// What [`PickContext::hash`](crate::PickContext::hash) is computed from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HashKey {
    /// The algorithm does not use the hash.
    None,
    /// The client's address: [`hash_ip`](crate::hash_ip).
    ClientIp,
    /// The client's address and port: [`hash_ip_port`](crate::hash_ip_port).
    ClientIpPort,
}

impl Algorithm {
    /// Every algorithm, in declaration order.
    pub const ALL: &'static [Self] = &[
        Self::RoundRobin,
        Self::LeastConnections,
        Self::Random,
        Self::P2c,
        Self::PeakEwma,
        Self::IpHash,
        Self::IpPortHash,
        Self::ConsistentHash,
        Self::Maglev,
        Self::Rendezvous,
        Self::First,
        Self::Auto,
    ];

    /// The name used in configurations.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RoundRobin => "round-robin",
            Self::LeastConnections => "least-connections",
            Self::Random => "random",
            Self::P2c => "p2c",
            Self::PeakEwma => "peak-ewma",
            Self::IpHash => "ip-hash",
            Self::IpPortHash => "ip-port-hash",
            Self::ConsistentHash => "consistent-hash",
            Self::Maglev => "maglev",
            Self::Rendezvous => "rendezvous",
            Self::First => "first",
            Self::Auto => "auto",
        }
    }

    /// What the caller must compute [`PickContext::hash`](crate::PickContext::hash) from.
    #[inline]
    pub const fn key(self) -> HashKey {
        match self {
            Self::IpHash | Self::ConsistentHash | Self::Maglev | Self::Rendezvous => {
                HashKey::ClientIp
            }
            Self::IpPortHash => HashKey::ClientIpPort,
            Self::RoundRobin
            | Self::LeastConnections
            | Self::Random
            | Self::P2c
            | Self::PeakEwma
            | Self::First
            | Self::Auto => HashKey::None,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Algorithm {
    type Err = UnknownAlgorithm;

    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        Self::ALL
            .iter()
            .copied()
            .find(|algorithm| algorithm.as_str() == text)
            .ok_or_else(|| UnknownAlgorithm::new(text, Self::ALL.iter().copied()))
    }
}

/// An unknown name. The message lists the valid ones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an algorithm; write one of {valid}")]
pub struct UnknownAlgorithm {
    text: String,
    valid: String,
}

impl UnknownAlgorithm {
    /// For a text that names none of `valid`.
    pub fn new(text: &str, valid: impl Iterator<Item = Algorithm>) -> Self {
        Self {
            text: text.to_owned(),
            valid: valid.map(Algorithm::as_str).collect::<Vec<_>>().join(", "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for &algorithm in Algorithm::ALL {
            assert_eq!(algorithm.to_string().parse(), Ok(algorithm));
        }
        assert_eq!(Algorithm::ALL.len(), Algorithm::Auto as usize + 1);
    }

    #[test]
    fn unknown_name_error_lists_valid_names() {
        let text = "roundrobin".parse::<Algorithm>().unwrap_err().to_string();
        assert!(
            text.starts_with("\"roundrobin\" is not an algorithm; write one of round-robin, "),
            "{text}"
        );
        for algorithm in Algorithm::ALL {
            assert!(text.contains(algorithm.as_str()), "{algorithm} is missing in {text}");
        }
        assert!("".parse::<Algorithm>().is_err());
        assert!("Round-Robin".parse::<Algorithm>().is_err());
    }

    #[test]
    fn only_hashing_algorithms_need_a_hash() {
        let hashing = Algorithm::ALL.iter().filter(|a| a.key() != HashKey::None);
        let names: Vec<_> = hashing.map(|a| a.as_str()).collect();
        assert_eq!(names, ["ip-hash", "ip-port-hash", "consistent-hash", "maglev", "rendezvous"]);
    }
}
