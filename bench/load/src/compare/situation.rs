//! Situations, and the generator that covers all pairs of their features.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::{Error, Result, ensure};
use evenkeel_testkit::SplitMix64;
use serde::{Deserialize, Serialize};

use Feature::*;

/// How many pools share the first target with [`ManyPools`].
pub(super) const MANY_POOLS: usize = 40;
/// The same with TLS, whose handshakes would otherwise saturate a core in debug builds.
const MANY_TLS_POOLS: usize = 8;

/// One value of a factor. Its name in kebab case appears in the output and in the templates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Feature {
    Http1,
    Tcp,
    /// Clients speak HTTP/2, and targets HTTP/1.1.
    Http2,
    /// Clients and targets speak HTTP/2.
    Http2Targets,
    Udp,
    ClientTls,
    TargetTls,
    ClientProxyHeader,
    TargetProxyHeader,
    /// Clients wait for the target's greeting.
    TargetFirst,
    /// Clients send each message in two writes, without `TCP_NODELAY`.
    ClientSplit,
    /// Targets send each message in two writes, without `TCP_NODELAY`.
    TargetSplit,
    /// Clients half-close after their last request.
    ClientHalfClose,
    /// Targets end their last response by a half-close. TCP clients then send a last message.
    TargetHalfClose,
    /// Each target has a connection limit, so that clients must queue.
    Limit,
    TcpProbe,
    TlsProbe,
    HttpProbe,
    /// The health page takes more than half of the probe's timeout.
    SlowProbe,
    AddressAffinity,
    CookieAffinity,
    /// A third target responds slowly.
    SlowTarget,
    /// A third target refuses connections.
    RefusingTarget,
    /// A third target passes its probes, but drops requests without a response.
    FailingTarget,
    /// Such a target is the only primary, and the other two are idle backups.
    FailingPrimary,
    /// Further pools use the first target, each under its own host name.
    ManyPools,
    /// 16 workers instead of one.
    ManyWorkers,
    /// The fault of the network lies between the clients and the proxy.
    ClientLine,
    /// The fault of the network lies between the proxy and the targets.
    TargetLine,
    PowerLoss,
    ForgetfulNat,
    #[serde(rename = "blackout-5s")]
    Blackout5s,
    #[serde(rename = "blackout-20s")]
    Blackout20s,
    #[serde(rename = "blackout-40s")]
    Blackout40s,
}

const PROTOCOLS: &[Feature] = &[Http1, Tcp, Http2, Http2Targets, Udp];
const PROBES: &[Feature] = &[TcpProbe, TlsProbe, HttpProbe, SlowProbe];
const THIRD_TARGETS: &[Feature] = &[SlowTarget, RefusingTarget, FailingTarget, FailingPrimary];
const LINES: &[Feature] = &[ClientLine, TargetLine];
/// These take a minute or two each, so they are no factor: each runs once with each protocol and line.
const NETWORK_FAULTS: &[Feature] = &[PowerLoss, ForgetfulNat, Blackout5s, Blackout20s, Blackout40s];

/// A situation has exactly one feature of the first factor, and at most one of each other factor.
const FACTORS: &[&[Feature]] = &[
    PROTOCOLS,
    &[ClientTls],
    &[TargetTls],
    &[ClientProxyHeader],
    &[TargetProxyHeader],
    &[TargetFirst],
    &[ClientSplit, TargetSplit],
    &[ClientHalfClose, TargetHalfClose],
    &[Limit],
    PROBES,
    &[AddressAffinity, CookieAffinity],
    THIRD_TARGETS,
    &[ManyPools],
    &[ManyWorkers],
];

/// How many random situations compete for each place in the mixed set.
const CANDIDATES: usize = 30;

/// What clients, targets and the configuration do. Written as features joined by `+`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Situation(BTreeSet<Feature>);

/// A factor's index, and its feature or the absence of any.
type Level = (usize, Option<Feature>);

/// Covers every possible pair twice.
///
/// A third feature can hide a fault: TLS to the target, for example, makes the proxy speak first.
/// So each pair runs once in isolation, and once among other features that the seed chooses.
pub(super) fn generate(seed: u64) -> Vec<Situation> {
    let isolated = isolated_pairs();
    let mut random = SplitMix64::new(seed);
    let mut situations = mixed_pairs(&isolated, &mut random);
    situations.retain(|situation| !isolated.contains(situation));
    situations.extend(isolated);

    // In a random order, situations that compute overlap with situations that wait.
    situations.sort_by_cached_key(|_| random.next_u64());
    situations
}

/// Each fault of the network, with each protocol and on each line.
pub(super) fn network_faults() -> Vec<Situation> {
    let mut situations = Vec::new();
    for fault in NETWORK_FAULTS {
        for protocol in PROTOCOLS {
            situations
                .extend(LINES.iter().map(|line| Situation([*protocol, *line, *fault].into())));
        }
    }

    situations.retain(Situation::is_possible);
    situations
}

impl Situation {
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    pub(super) fn has_any(&self, features: &[Feature]) -> bool {
        features.iter().any(|feature| self.has(*feature))
    }

    pub(super) fn has_probes(&self) -> bool {
        self.has_any(PROBES)
    }

    pub(super) fn has_network_fault(&self) -> bool {
        self.has_any(NETWORK_FAULTS)
    }

    pub(super) fn has_failing_target(&self) -> bool {
        self.has_any(&[FailingTarget, FailingPrimary])
    }

    pub(super) fn has_affinity(&self) -> bool {
        self.has_any(&[AddressAffinity, CookieAffinity])
    }

    /// Whether probes need their own port, because the target's port speaks another protocol.
    pub(super) fn has_health_port(&self) -> bool {
        (self.has(Udp) && self.has_probes())
            || (self.has(TlsProbe) && !self.has(TargetTls))
            || (self.has(TargetFirst) && self.has_any(&[HttpProbe, SlowProbe]))
    }

    pub(super) fn pools(&self) -> usize {
        if !self.has(ManyPools) {
            return 1;
        }
        if self.has_any(&[TargetTls, TlsProbe]) { MANY_TLS_POOLS } else { MANY_POOLS }
    }

    /// How many targets the first pool has.
    pub(super) fn targets(&self) -> usize {
        2 + usize::from(self.has_any(THIRD_TARGETS))
    }

    fn is_possible(&self) -> bool {
        let Some(protocol) = self.level(0).1 else { return false };

        // A UDP client holds no connection to a target.
        if protocol == Udp && self.has(ClientLine) && self.has(PowerLoss) {
            return false;
        }

        let mut alternatives = FACTORS.iter().chain([&LINES, &NETWORK_FAULTS]);
        self.0.iter().all(|feature| feature.works_with(protocol))
            && self.has_any(LINES) == self.has_network_fault()
            && alternatives.all(|group| group.iter().filter(|one| self.has(**one)).count() <= 1)
    }

    fn level(&self, factor: usize) -> Level {
        (factor, FACTORS[factor].iter().copied().find(|feature| self.has(*feature)))
    }

    fn pairs(&self) -> Vec<[Level; 2]> {
        let levels: Vec<Level> = (0..FACTORS.len()).map(|factor| self.level(factor)).collect();
        let mut pairs = Vec::new();
        for (index, first) in levels.iter().enumerate() {
            pairs.extend(levels[index + 1..].iter().map(|second| [*first, *second]));
        }
        pairs
    }
}

impl FromStr for Situation {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let situation = Self(serde_json::from_value(text.split('+').collect())?);
        ensure!(
            situation.is_possible(),
            "name one protocol, and only features that work with it and with each other"
        );
        Ok(situation)
    }
}

impl fmt::Display for Situation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(variant_name).collect::<Vec<_>>().join("+"))
    }
}

/// The name under which a variant without fields is serialised.
pub(super) fn variant_name(variant: impl Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().to_owned()
}

impl Feature {
    fn works_with(self, protocol: Self) -> bool {
        match self {
            TargetFirst => protocol == Tcp,
            ClientHalfClose => matches!(protocol, Http1 | Tcp),
            TargetHalfClose => matches!(protocol, Http1 | Tcp | Http2),
            // None of the programs leaves a TCP primary that accepts connections and never replies.
            CookieAffinity | FailingPrimary => !matches!(protocol, Tcp | Udp),
            // Our UDP peers exchange plain datagrams, and do not resend those that are dropped.
            ClientTls | TargetTls | ClientProxyHeader | TargetProxyHeader | ClientSplit
            | TargetSplit | Limit | FailingTarget => protocol != Udp,
            _ => true,
        }
    }
}

/// Each pair of features alone, with the first protocol that allows both.
fn isolated_pairs() -> BTreeSet<Situation> {
    let features = FACTORS.concat();
    let mut situations = BTreeSet::new();
    for first in &features {
        for second in &features {
            let mut candidates =
                PROTOCOLS.iter().map(|protocol| Situation([*protocol, *first, *second].into()));
            situations.extend(candidates.find(Situation::is_possible));
        }
    }
    situations
}

/// A greedy covering array: each step adds the candidate with the most pairs that are still missing.
fn mixed_pairs(isolated: &BTreeSet<Situation>, random: &mut SplitMix64) -> Vec<Situation> {
    let mut missing: BTreeSet<_> = isolated.iter().flat_map(Situation::pairs).collect();
    let mut situations = Vec::new();

    while let Some(pair) = missing.first().copied() {
        let candidates = (0..CANDIDATES).map(|_| random_with(pair, random));
        let best = candidates.max_by_key(|candidate| {
            candidate.pairs().iter().filter(|pair| missing.contains(*pair)).count()
        });

        for covered in best.iter().flat_map(Situation::pairs) {
            missing.remove(&covered);
        }
        situations.extend(best);
    }
    situations
}

/// A random situation that contains `pair`, which must be possible.
fn random_with(pair: [Level; 2], random: &mut SplitMix64) -> Situation {
    loop {
        let protocol = PROTOCOLS[random.below(PROTOCOLS.len() as u64) as usize];
        let mut features = BTreeSet::from([protocol]);
        features.extend(pair.iter().filter_map(|(_, feature)| *feature));

        for (index, factor) in FACTORS.iter().enumerate().skip(1) {
            let is_free = pair.iter().all(|(fixed, _)| *fixed != index);
            // The index beyond the last feature stands for none.
            let choice = factor.get(random.below(factor.len() as u64 + 1) as usize);
            if is_free {
                features.extend(choice.filter(|feature| feature.works_with(protocol)));
            }
        }

        let situation = Situation(features);
        if situation.is_possible() {
            return situation;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Derived from the factors, without the generator.
    fn possible_pairs() -> BTreeSet<[Level; 2]> {
        let mut pairs = BTreeSet::new();
        for protocol in PROTOCOLS {
            let mut levels = vec![(0, Some(*protocol))];
            for (index, factor) in FACTORS.iter().enumerate().skip(1) {
                let usable = factor.iter().filter(|feature| feature.works_with(*protocol));
                levels.extend(usable.map(|feature| (index, Some(*feature))));
                levels.push((index, None));
            }
            for first in &levels {
                let later = levels.iter().filter(|second| first.0 < second.0);
                pairs.extend(later.map(|second| [*first, *second]));
            }
        }
        pairs
    }

    #[test]
    fn few_mixed_situations_cover_exactly_the_possible_pairs() {
        for seed in 0..4 {
            let mixed = mixed_pairs(&isolated_pairs(), &mut SplitMix64::new(seed));
            let covered: BTreeSet<_> = mixed.iter().flat_map(Situation::pairs).collect();
            assert_eq!(covered, possible_pairs(), "seed {seed}");
            assert!(mixed.len() < 50, "seed {seed}: {}", mixed.len());
        }
    }

    #[test]
    fn every_pair_also_runs_with_nothing_but_a_protocol() {
        let situations = generate(1);
        for pair in possible_pairs() {
            let is_isolated = |situation: &Situation| {
                let mut others = (1..FACTORS.len()).map(|factor| situation.level(factor));
                pair.iter().all(|level| situation.level(level.0) == *level)
                    && others.all(|level| level.1.is_none() || pair.contains(&level))
            };
            assert!(situations.iter().any(is_isolated), "{pair:?}");
        }
    }

    #[test]
    fn the_seed_determines_the_situations() {
        assert_eq!(generate(7), generate(7));
        assert_ne!(generate(7), generate(8));
    }

    #[test]
    fn only_names_of_possible_situations_are_parsed() {
        for situation in [generate(1), network_faults()].concat() {
            assert_eq!(situation.to_string().parse::<Situation>().unwrap(), situation);
        }
        for name in ["", "limit", "tcp+udp", "tcp+nothing", "http1+target-first", "tcp+power-loss"]
        {
            assert!(name.parse::<Situation>().is_err(), "{name}");
        }
    }
}
