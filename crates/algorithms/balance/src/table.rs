//! The table of a pool, and choosing from it.

use std::collections::BTreeMap;
use std::fmt;

use crate::algorithm::Algorithm;
use crate::candidate::{Candidate, TargetIndex};
use crate::member::{Member, Selector};
use crate::pick_context::{Loads, PickContext};
use crate::ring::RingScale;
use crate::slow_start::SlowStart;
use crate::strategies::auto::Auto;
use crate::strategies::consistent_hash::ConsistentHash;
use crate::strategies::custom::{CustomStrategy, PickerFactory};
use crate::strategies::first::FirstAvailable;
use crate::strategies::ip_hash::IpHash;
use crate::strategies::least_connections::LeastConnections;
use crate::strategies::maglev::Maglev;
use crate::strategies::p2c::P2c;
use crate::strategies::peak_ewma::PeakEwma;
use crate::strategies::random::WeightedRandom;
use crate::strategies::rendezvous::Rendezvous;
use crate::strategies::round_robin::RoundRobin;
use crate::subset::Subset;

/// Precomputed from the candidates. Immutable: a change of weight or health needs a new one.
pub struct Table {
    algorithm: Algorithm,
    /// By ascending priority; none of them is empty.
    groups: Box<[GroupSelector]>,
    len: usize,
    slow_start: Option<Box<SlowStart>>,
}

impl Table {
    /// Ramps up the `candidates` of this table that get fewer than ten `tenths` of their share.
    /// Their weights must be reduced accordingly.
    #[must_use]
    pub fn with_slow_start(self, candidates: &[Candidate], tenths: &[u8]) -> Self {
        Self {
            slow_start: SlowStart::new(self.algorithm, candidates, tenths).map(Box::new),
            ..self
        }
    }

    #[cold]
    fn pick_starting<L: Loads>(
        &self,
        slow_start: &SlowStart,
        loads: &L,
        ticket: PickContext,
    ) -> Option<TargetIndex> {
        let subset = Subset { loads, includes: |slot| slow_start.includes(slot, ticket.random) };
        slow_start.due(loads, ticket.random).or_else(|| match self.groups.first()? {
            GroupSelector::First(first) => first.choose(&subset, ticket),
            _ => None,
        })
    }

    /// Whether no candidate can get work, so that [`pick`] always returns `None`.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// How many candidates can get work: those available with a weight above 0.
    pub fn len(&self) -> usize {
        self.len
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The tables themselves may have a million entries.
        f.debug_struct("Table")
            .field("algorithm", &self.algorithm)
            .field("groups", &self.groups.len())
            .field("len", &self.len)
            .finish()
    }
}

/// Builds the table of `algorithm` for `candidates`. With ten thousand candidates this can take
/// several hundred milliseconds (Maglev), so call it from the control plane. Candidates beyond
/// `u32::MAX` are ignored.
pub fn build(algorithm: Algorithm, candidates: &[Candidate]) -> Table {
    let scale = RingScale::of(candidates);
    build_with(algorithm, candidates, |group| GroupSelector::new(algorithm, group, &scale))
}

/// Like [`build`], for a custom algorithm. `prepare` receives the slots and weights of each
/// priority that has more than one member.
pub fn build_custom(candidates: &[Candidate], prepare: PickerFactory<'_>) -> Table {
    build_with(Algorithm::RoundRobin, candidates, |PriorityGroup { members, .. }| {
        match members.len() {
            ..2 => GroupSelector::First(FirstAvailable::new(members)),
            _ => GroupSelector::Custom(Box::new(CustomStrategy::new(members, prepare))),
        }
    })
}

fn build_with(
    algorithm: Algorithm,
    candidates: &[Candidate],
    order: impl Fn(PriorityGroup) -> GroupSelector,
) -> Table {
    let mut groups = BTreeMap::<u16, PriorityGroup>::new();
    for (index, candidate) in (0..=u32::MAX).zip(candidates) {
        let group = groups.entry(candidate.priority).or_default();
        group.candidates += 1;
        if candidate.is_eligible() {
            let weight = candidate.bounded_weight();
            group.members.push(Member { slot: TargetIndex(index), key: candidate.key, weight });
        }
    }
    let len = groups.values().map(|group| group.members.len()).sum();
    let groups = groups.into_values().filter(|group| !group.members.is_empty());
    Table { algorithm, groups: groups.map(order).collect(), len, slow_start: None }
}

/// Chooses a target for the request of `ticket`: from the lowest priority with a target that
/// `loads` admits, by the table's algorithm. `None` only if none is admitted. Does not allocate.
pub fn pick<L: Loads>(table: &Table, loads: &L, ticket: PickContext) -> Option<TargetIndex> {
    if let Some(slow_start) = &table.slow_start
        && let Some(slot) = table.pick_starting(slow_start, loads, ticket)
    {
        return Some(slot);
    }
    table.groups.iter().find_map(|order| order.choose(loads, ticket))
}

/// The candidates of one priority.
#[derive(Default)]
struct PriorityGroup {
    members: Vec<Member>,
    /// Includes those that get no work, so that sizes derived from this do not change with health.
    candidates: usize,
}

enum GroupSelector {
    RoundRobin(RoundRobin),
    LeastConnections(LeastConnections),
    Random(WeightedRandom),
    P2c(P2c),
    PeakEwma(PeakEwma),
    Auto(Auto),
    IpHash(IpHash),
    ConsistentHash(ConsistentHash),
    Maglev(Maglev),
    Rendezvous(Rendezvous),
    First(FirstAvailable),
    Custom(Box<CustomStrategy>),
}

impl GroupSelector {
    fn new(algorithm: Algorithm, group: PriorityGroup, scale: &RingScale) -> Self {
        let PriorityGroup { members, candidates } = group;
        if members.len() < 2 {
            // No choice to make. Besides, ten thousand priorities must not need ten thousand hash
            // tables.
            return Self::First(FirstAvailable::new(members));
        }
        match algorithm {
            Algorithm::RoundRobin => Self::RoundRobin(RoundRobin::new(members)),
            Algorithm::LeastConnections => Self::LeastConnections(LeastConnections::new(members)),
            Algorithm::Random => Self::Random(WeightedRandom::new(members)),
            Algorithm::P2c => Self::P2c(P2c::new(members)),
            Algorithm::PeakEwma => Self::PeakEwma(PeakEwma::new(members)),
            Algorithm::Auto => Self::Auto(Auto::new(members)),
            Algorithm::IpHash | Algorithm::IpPortHash => Self::IpHash(IpHash::new(members, scale)),
            Algorithm::ConsistentHash => Self::ConsistentHash(ConsistentHash::new(members, scale)),
            Algorithm::Maglev => Self::Maglev(Maglev::new(members, candidates)),
            Algorithm::Rendezvous => Self::Rendezvous(Rendezvous::new(members)),
            Algorithm::First => Self::First(FirstAvailable::new(members)),
        }
    }
}

impl Selector for GroupSelector {
    // If this is inlined, the compiler moves the set-up of every algorithm ahead of the loop in `pick`.
    #[inline(never)]
    fn choose<L: Loads>(&self, loads: &L, ticket: PickContext) -> Option<TargetIndex> {
        match self {
            Self::RoundRobin(order) => order.choose(loads, ticket),
            Self::LeastConnections(order) => order.choose(loads, ticket),
            Self::Random(order) => order.choose(loads, ticket),
            Self::P2c(order) => order.choose(loads, ticket),
            Self::PeakEwma(order) => order.choose(loads, ticket),
            Self::Auto(order) => order.choose(loads, ticket),
            Self::IpHash(order) => order.choose(loads, ticket),
            Self::ConsistentHash(order) => order.choose(loads, ticket),
            Self::Maglev(order) => order.choose(loads, ticket),
            Self::Rendezvous(order) => order.choose(loads, ticket),
            Self::First(order) => order.choose(loads, ticket),
            Self::Custom(order) => order.choose(loads, ticket),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeLoads, pool, ticket};

    const fn shared_between_threads<T: Send + Sync>() {}
    const _: () = shared_between_threads::<Table>();

    #[test]
    fn only_available_weight_counts() {
        let mut candidates = pool(&[1, 0, 3]);
        candidates[2].available = false;
        for &algorithm in Algorithm::ALL {
            let table = build(algorithm, &candidates);
            assert_eq!((table.len(), table.is_empty()), (1, false), "{algorithm}");
            assert!(build(algorithm, &[]).is_empty());
            assert!(build(algorithm, &candidates[1..]).is_empty(), "{algorithm}");
            let fake_loads = FakeLoads::idle(3);
            assert_eq!(
                pick(&build(algorithm, &candidates[1..]), &fake_loads, ticket(0)),
                None,
                "{algorithm}"
            );
        }
    }

    #[test]
    fn a_saturated_priority_spills_to_the_next_and_only_then() {
        let mut candidates = pool(&[1; 6]);
        for (candidate, priority) in candidates.iter_mut().zip([9, 2, 5, 2, 5, 9]) {
            candidate.priority = priority;
        }
        for &algorithm in Algorithm::ALL {
            let table = build(algorithm, &candidates);
            let mut fake_loads = FakeLoads::idle(6);
            for group in [[1, 3], [2, 4], [0, 5]] {
                for n in 0..50 {
                    let slot = pick(&table, &fake_loads, ticket(n)).unwrap();
                    assert!(group.contains(&slot.0), "{algorithm} took {slot:?}, not of {group:?}");
                }
                group.iter().for_each(|&slot| fake_loads.close(slot));
            }
            assert_eq!(pick(&table, &fake_loads, ticket(0)), None, "{algorithm}");
        }
    }

    #[test]
    fn an_excessive_weight_counts_as_the_heaviest() {
        let table = build(Algorithm::RoundRobin, &pool(&[u16::MAX, 1000]));
        let fake_loads = FakeLoads::idle(2);
        let picked: Vec<_> =
            (0..4).map(|n| pick(&table, &fake_loads, ticket(n)).unwrap().0).collect();
        assert_eq!(picked, [0, 1, 0, 1]);
        assert_eq!(format!("{table:?}"), "Table { algorithm: RoundRobin, groups: 1, len: 2 }");
    }
}
