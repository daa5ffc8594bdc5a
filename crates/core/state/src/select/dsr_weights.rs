//! Target weights for direct server return, which cannot take a lease for each flow and needs the
//! selection in advance.

use evenkeel_balance::Algorithm;
use evenkeel_health::HealthState;

use crate::pools::pool::Pool;
use crate::pools::target::{Target, TargetStatus};

/// The targets that may keep their flows, each with its weight for new ones, which may be 0.
pub type DsrWeights<'p> = Vec<(&'p Target, u16)>;

impl Pool {
    /// Among the reachable targets, new flows go to the best priority of the best tier, as leases
    /// do.
    pub fn dsr_weights(&self, can_reach: impl Fn(&Target) -> bool) -> DsrWeights<'_> {
        let all = self.targets.iter().map(|target| &**target).zip(self.weights.iter().copied());
        let reached: Vec<_> = all.filter(|(target, _)| can_reach(target)).enumerate().collect();
        let rank = |(index, (target, weight)): &(usize, (&Target, u16))| {
            let tier = target.tier(self.fail_open).filter(|_| *weight > 0)?;
            Some((
                tier,
                target.priority,
                (self.config.algorithm == Algorithm::First).then_some(*index),
            ))
        };
        let best = reached.iter().filter_map(rank).min();
        let weights = reached.iter().filter_map(|entry| {
            let (target, weight) = entry.1;
            if best.is_some() && rank(entry) == best {
                return Some((target, weight));
            }
            // The status of a draining target hides its health.
            let is_down = matches!(target.health, HealthState::Down { .. });
            let is_disabled =
                target.status() == TargetStatus::Disabled && !target.is_in_maintenance();
            (!is_down && !is_disabled).then_some((target, 0))
        });
        weights.collect()
    }
}
