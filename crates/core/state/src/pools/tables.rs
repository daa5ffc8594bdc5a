//! Builds the tables from which a pool's algorithm picks.

use std::sync::Arc;

use evenkeel_balance::{
    Algorithm, Candidate, Table, TargetIndex, build, build_custom, hash_target,
};
use evenkeel_config::EligibleTarget;

use crate::pools::pool::{FailOpen, TIERS};
use crate::pools::target::{Target, TargetStatus};

/// The targets of a pool or of a subset, with a weight for each.
#[derive(Clone, Copy)]
pub(crate) struct Members<'m> {
    pub(crate) targets: &'m [Arc<Target>],
    pub(crate) weights: &'m [u16],
}

impl Members<'_> {
    /// One table for each [tier](Target::tier). A custom algorithm in `config` replaces `algorithm`.
    pub(crate) fn tiers(
        self,
        config: &evenkeel_config::Pool,
        algorithm: Algorithm,
        fail_open: FailOpen,
        slow_start_tenths: &[u8],
    ) -> [Table; TIERS] {
        let mut candidates = self.candidates(|_| false);
        std::array::from_fn(|tier| {
            for (candidate, target) in candidates.iter_mut().zip(self.targets) {
                candidate.available = target.tier(fail_open) == Some(tier);
            }
            let Some(custom) = &config.custom_algorithm else {
                return build(algorithm, &candidates)
                    .with_slow_start(&candidates, slow_start_tenths);
            };
            let eligible = |&(slot, weight): &(TargetIndex, u16)| {
                let Target { address, labels, .. } = &*self.targets[slot.0 as usize];
                EligibleTarget { slot, address: address.clone(), weight, labels: labels.clone() }
            };
            build_custom(&candidates, &|members| {
                custom.build(&members.iter().map(eligible).collect::<Vec<_>>())
            })
        })
    }

    /// The table for clients that are known by a header.
    pub(crate) fn header_hash_table(self, fail_open: FailOpen) -> Table {
        build(Algorithm::Rendezvous, &self.candidates(|target| target.tier(fail_open) == Some(0)))
    }

    /// The table of the staged targets.
    pub(crate) fn canary_table(self, algorithm: Algorithm) -> Table {
        let serves = |target: &Target| {
            target.is_staged()
                && target.serves_remembered()
                && target.status() != TargetStatus::Draining
        };
        build(algorithm, &self.candidates(serves))
    }

    fn candidates(self, is_available: impl Fn(&Target) -> bool) -> Vec<Candidate> {
        let candidate = |(target, weight): (&Arc<Target>, &u16)| Candidate {
            key: hash_target(&target.address.to_string()),
            weight: *weight,
            priority: target.priority,
            available: is_available(target),
        };
        self.targets.iter().zip(self.weights).map(candidate).collect()
    }
}
