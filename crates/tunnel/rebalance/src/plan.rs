//! Whether a node gives tunnels away, how many, and to whom.

use std::time::Duration;

use evenkeel_types::SplitMix64;

use crate::cluster_load::{AcceptMode, ClusterLoad, NodeLoad, Placement};

/// An agent that was moved to even out loads is not moved for that reason again within this time.
pub const MOVE_COOLDOWN: Duration = Duration::from_secs(30 * 60);
/// Tunnels move from above a share to below one, and only if one of the two nodes is off by a whole
/// tunnel (less a rounding error). So however small the shares are, every move evens out the two
/// nodes, and there is no reason to move back.
const MIN_DEVIATION: f64 = 0.999;

/// When and how fast tunnels move. Deviations are fractions of a node's share.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RebalancePolicy {
    /// Moves begin beyond this deviation.
    pub start: f64,
    /// They end within this one, which is smaller.
    pub stop: f64,
    /// The fraction of an average node's tunnels that a node gives per second.
    pub rate: f64,
    /// How many times faster it may give if it is far above its share; at least 1.
    pub burst: u8,
    /// A node keeps at least so many.
    pub min_tunnels: u32,
}

/// What one node remembers between its decisions.
#[derive(Debug, Default)]
pub struct RebalancePlanner {
    is_donor: bool,
    is_underloaded: bool,
}

impl RebalancePlanner {
    /// How many tunnels the node with the load `own` should give away in this second.
    pub fn plan(&mut self, survey: &ClusterLoad, own: &NodeLoad, policy: &RebalancePolicy) -> u32 {
        let Some(share) = survey.share(own).filter(|share| *share > 0.0) else {
            *self = Self::default();
            return 0;
        };
        let excess = f64::from(own.tunnels) - share;
        let limit = |is_on| share * if is_on { policy.stop } else { policy.start };
        self.is_donor = excess > limit(self.is_donor).max(MIN_DEVIATION);
        self.is_underloaded = own.intake == AcceptMode::Open
            && -excess > limit(self.is_underloaded).max(MIN_DEVIATION);
        // In a large cluster, a few new nodes put no other node far enough above its share, so they
        // would stay empty.
        if !self.is_donor && survey.underloaded.is_empty() {
            return 0;
        }
        let burst = (excess / share / policy.start).min(f64::from(policy.burst)).max(1.0);
        let count = (survey.mean * policy.rate * burst).min(excess).ceil();
        (count as u32).min(own.tunnels.saturating_sub(policy.min_tunnels))
    }

    /// Chooses a destination among the nodes that `fit` and can bear the tunnel's
    /// [`cost`](NodeLoad::cost). A node that is overloaded by one heavy agent therefore finds no
    /// destination for that one, and sheds the light ones.
    pub fn choose_destination(
        &self,
        survey: &ClusterLoad,
        cost: f64,
        fits: impl Fn(usize) -> bool,
        site: impl Fn(usize) -> Placement,
        random: &mut SplitMix64,
    ) -> Option<usize> {
        let fits = |node: usize| survey.can_bear(node, cost) && fits(node);
        survey.best(
            if self.is_donor { &survey.below_share } else { &survey.underloaded },
            fits,
            site,
            random,
        )
    }

    /// See [`NodeLoad::is_underloaded`].
    pub fn is_underloaded(&self) -> bool {
        self.is_underloaded
    }
}
