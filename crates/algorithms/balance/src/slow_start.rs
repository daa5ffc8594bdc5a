//! Slow start for the algorithms that a reduced weight alone does not ramp up.

use crate::algorithm::Algorithm;
use crate::candidate::{Candidate, TargetIndex};
use crate::hash::mix;
use crate::pick_context::Loads;

/// The targets that get only part of their share, in the order of their slots.
pub(crate) enum SlowStart {
    /// A comparison by load never chooses the lighter of two idle targets. So while one is idle, it
    /// gets the draws below its bound, out of `total`.
    Minimum { bounds: Vec<(TargetIndex, u64)>, total: u64 },
    /// `first` ignores weights. So each target takes part in this many tenths of the choices.
    Maximum(Vec<(TargetIndex, u8)>),
}

impl SlowStart {
    /// The weights of `candidates` are already reduced to `tenths`.
    pub(crate) fn new(
        algorithm: Algorithm,
        candidates: &[Candidate],
        tenths: &[u8],
    ) -> Option<Self> {
        let all = (0..).map(TargetIndex).zip(candidates.iter().zip(tenths));
        let eligible = all.filter(|(_, (candidate, _))| candidate.is_eligible());
        let starting = eligible.clone().filter(|(_, (_, tenths))| **tenths < 10);
        starting.clone().next()?;
        match algorithm {
            Algorithm::First => {
                Some(Self::Maximum(starting.map(|(slot, (_, tenths))| (slot, *tenths)).collect()))
            }
            Algorithm::LeastConnections | Algorithm::P2c | Algorithm::PeakEwma => {
                let priority =
                    eligible.clone().map(|(_, (candidate, _))| candidate.priority).min()?;
                let weight = |one: &Candidate| {
                    if one.priority == priority { u64::from(one.bounded_weight()) } else { 0 }
                };
                let total = eligible.map(|(_, (candidate, _))| weight(candidate)).sum();
                let bounds = starting.scan(0, |bound, (slot, (candidate, _))| {
                    *bound += weight(candidate);
                    Some((slot, *bound))
                });
                Some(Self::Minimum { bounds: bounds.collect(), total })
            }
            _ => None,
        }
    }

    /// The target whose turn it is, if any.
    pub(crate) fn due<L: Loads>(&self, loads: &L, random: u64) -> Option<TargetIndex> {
        let Self::Minimum { bounds, total } = self else { return None };
        let draw = mix(random).checked_rem(*total)?;
        let (slot, _) = *bounds.get(bounds.partition_point(|(_, bound)| *bound <= draw))?;
        (loads.in_flight(slot) == 0 && loads.admits(slot)).then_some(slot)
    }

    /// Whether the target takes part in this choice.
    pub(crate) fn includes(&self, slot: TargetIndex, random: u64) -> bool {
        let Self::Maximum(starting) = self else { return true };
        let found = starting
            .binary_search_by_key(&slot, |(slot, _)| *slot)
            .ok()
            .and_then(|at| starting.get(at));
        found.is_none_or(|(_, tenths)| mix(random) % 10 < u64::from(*tenths))
    }
}
