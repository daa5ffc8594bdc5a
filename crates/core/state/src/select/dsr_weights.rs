//! Target weights for direct server return, which cannot take a lease for each flow and needs the
//! selection in advance.
//!
//! The best targets get their weights. A backup or a draining target gets the weight 0, so it keeps its
//! flows but gets no new ones. A target that is down or disabled is left out, so its flows move.

use evenkeel_balance::Algorithm;
use evenkeel_health::HealthState;

use crate::pools::pool::Pool;
use crate::pools::target::{Target, TargetStatus};

/// The targets that may keep their flows, each with its weight for new ones, which may be 0.
pub type DsrWeights<'p> = Vec<(&'p Target, u16)>;

/// The targets with the lowest rank get new flows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    tier: usize,
    priority: u16,
    /// The target's index with the algorithm `first`, and otherwise 0.
    order: usize,
}

impl Pool {
    /// Among the reachable targets, new flows go to the best priority of the best tier, as leases
    /// do.
    pub fn dsr_weights(&self, can_reach: impl Fn(&Target) -> bool) -> DsrWeights<'_> {
        let mut reachable: Vec<_> = (0..self.targets.len()).collect();
        reachable.retain(|index| can_reach(&self.targets[*index]));
        let best = reachable.iter().filter_map(|index| self.dsr_rank(*index)).min();

        let mut weights = Vec::new();
        for index in reachable {
            let target = &*self.targets[index];
            if best.is_some() && self.dsr_rank(index) == best {
                weights.push((target, self.weights[index]));
            } else if keeps_flows(target) {
                weights.push((target, 0));
            }
        }
        weights
    }

    /// `None` for a target that may get no new flows.
    fn dsr_rank(&self, index: usize) -> Option<Rank> {
        if self.weights[index] == 0 {
            return None;
        }

        let target = &self.targets[index];
        let order = if self.config.algorithm == Algorithm::First { index } else { 0 };
        Some(Rank { tier: target.tier(self.fail_open)?, priority: target.priority, order })
    }
}

fn keeps_flows(target: &Target) -> bool {
    // The status of a draining target hides its health.
    let is_down = matches!(target.health, HealthState::Down { .. });
    // Maintenance rejects only new clients.
    let is_disabled = target.status() == TargetStatus::Disabled && !target.is_in_maintenance();
    !is_down && !is_disabled
}
