//! Slow start for the algorithms that a reduced weight alone does not ramp up.
//!
//! Take a starting target with the weight 1 beside another with the weight 10. Under light load,
//! least connections would never choose it, so it gets a minimum share: one draw in 11. With `first`, it
//! would get everything at once, so it gets a maximum share: one choice in 10.

use crate::algorithm::Algorithm;
use crate::candidate::{Candidate, TargetIndex};
use crate::hash::mix;
use crate::pick_context::Loads;

/// The targets that get only part of their share, in the order of their slots.
pub(crate) enum SlowStart {
    /// A comparison by load never chooses the lighter of two idle targets. So while one is idle, it
    /// gets the draws below its bound, out of `total`.
    MinimumShares { bounds: Vec<(TargetIndex, u64)>, total: u64 },
    /// `first` ignores weights. So each target takes part in this many tenths of the choices.
    MaximumShares(Vec<(TargetIndex, u8)>),
}

impl SlowStart {
    /// The weights of `candidates` are already reduced to `tenths`.
    pub(crate) fn new(
        algorithm: Algorithm,
        candidates: &[Candidate],
        tenths: &[u8],
    ) -> Option<Self> {
        let mut starting = Vec::new();
        for (index, (candidate, &tenths)) in candidates.iter().zip(tenths).enumerate() {
            if candidate.is_eligible() && tenths < 10 {
                starting.push((TargetIndex(index as u32), tenths));
            }
        }

        match algorithm {
            _ if starting.is_empty() => None,
            Algorithm::First => Some(Self::MaximumShares(starting)),
            Algorithm::LeastConnections | Algorithm::P2c | Algorithm::PeakEwma => {
                Self::minimum_shares(candidates, &starting)
            }
            _ => None,
        }
    }

    /// Gives each starting target a range of draws as wide as its weight. Backups get none.
    fn minimum_shares(candidates: &[Candidate], starting: &[(TargetIndex, u8)]) -> Option<Self> {
        let eligible = candidates.iter().filter(|candidate| candidate.is_eligible());
        let best_priority = eligible.clone().map(|candidate| candidate.priority).min()?;
        let weight = |one: &Candidate| {
            if one.priority == best_priority { u64::from(one.bounded_weight()) } else { 0 }
        };

        let mut bounds = Vec::new();
        let mut bound = 0;
        for &(slot, _) in starting {
            bound += weight(candidates.get(slot.0 as usize)?);
            bounds.push((slot, bound));
        }
        Some(Self::MinimumShares { bounds, total: eligible.map(weight).sum() })
    }

    /// The target whose turn it is, if any.
    pub(crate) fn due<L: Loads>(&self, loads: &L, random: u64) -> Option<TargetIndex> {
        let Self::MinimumShares { bounds, total } = self else { return None };
        let draw = mix(random).checked_rem(*total)?;
        let (slot, _) = *bounds.get(bounds.partition_point(|(_, bound)| *bound <= draw))?;
        (loads.in_flight(slot) == 0 && loads.admits(slot)).then_some(slot)
    }

    /// Whether the target takes part in this choice.
    pub(crate) fn includes(&self, slot: TargetIndex, random: u64) -> bool {
        let Self::MaximumShares(starting) = self else { return true };
        let found = starting
            .binary_search_by_key(&slot, |(slot, _)| *slot)
            .ok()
            .and_then(|at| starting.get(at));
        found.is_none_or(|(_, tenths)| mix(random) % 10 < u64::from(*tenths))
    }
}
