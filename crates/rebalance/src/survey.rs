//! The loads of all nodes, and what follows from them for each one.

use evenkeel_base::SplitMix64;

/// How many random nodes are compared for a landing. With more, all donors would choose the same one.
const CANDIDATES: usize = 4;

/// Which tunnels a node takes, from the most willing to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Intake {
    /// Its share.
    Open,
    /// Only those that must move: it is new, or landings have failed. It has no share, and keeps what it has.
    Probation,
    /// Only those that must move: it is short of resources. It gives what exceeds its share.
    Overloaded,
    /// None. It has no share, and keeps what it has.
    #[default]
    Closed,
    /// None, and it gives all away.
    Draining,
}

impl Intake {
    /// Whether it takes tunnels that must move.
    pub fn takes_any(self) -> bool {
        self < Self::Closed
    }
}

/// What a node tells the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// Its tunnels once the moves in progress are over.
    pub tunnels: u32,
    /// Its size relative to the others.
    pub weight: u16,
    /// How much of its weight counts, in thousandths.
    pub headroom: u16,
    /// Which tunnels it takes.
    pub intake: Intake,
    /// It is far below its share, and asks everybody for tunnels.
    pub is_underloaded: bool,
}

impl Load {
    fn capacity(&self) -> f64 {
        f64::from(self.weight) * f64::from(self.headroom) / 1000.0
    }

    fn has_share(&self) -> bool {
        matches!(self.intake, Intake::Open | Intake::Overloaded)
    }
}

/// All nodes at one moment. They are known by their index.
#[derive(Debug)]
pub struct Survey {
    loads: Vec<Load>,
    /// Tunnels per unit of capacity.
    level: f64,
    /// Tunnels per node that has a share.
    pub(crate) mean: f64,
    pub(crate) underloaded: Vec<usize>,
    pub(crate) below_share: Vec<usize>,
}

impl Survey {
    /// Takes time in proportion to the number of nodes.
    pub fn of(loads: Vec<Load>) -> Self {
        let shared = loads.iter().filter(|load| load.has_share() || load.intake == Intake::Draining);
        let tunnels: f64 = shared.map(|load| f64::from(load.tunnels)).sum();
        let sharing = || loads.iter().filter(|load| load.has_share());
        let capacity: f64 = sharing().map(Load::capacity).sum();
        let level = if capacity > 0.0 { tunnels / capacity } else { 0.0 };
        let has_room =
            |load: &Load| load.intake == Intake::Open && f64::from(load.tunnels) < level * load.capacity();
        let below_share: Vec<usize> = (0..loads.len()).filter(|node| has_room(&loads[*node])).collect();
        let underloaded = below_share.iter().copied().filter(|node| loads[*node].is_underloaded).collect();
        Self { level, mean: tunnels / sharing().count().max(1) as f64, underloaded, below_share, loads }
    }

    /// How many tunnels a node should have; `None` if it takes no part in rebalancing.
    pub fn share(&self, load: &Load) -> Option<f64> {
        load.has_share().then(|| self.level * load.capacity())
    }

    /// Where a tunnel that must move should land, among the nodes that `fit`.
    pub fn any_landing(&self, fits: impl Fn(usize) -> bool, random: &mut SplitMix64) -> Option<usize> {
        let intake = |node: usize| self.loads[node].intake;
        let mut nodes: Vec<_> =
            (0..self.loads.len()).filter(|node| intake(*node).takes_any() && fits(*node)).collect();
        if nodes.iter().any(|node| intake(*node) != Intake::Overloaded) {
            nodes.retain(|node| intake(*node) != Intake::Overloaded);
        }
        self.emptiest(&nodes, |_| true, random)
    }

    /// The emptiest of a few random ones among `nodes`.
    pub(crate) fn emptiest(
        &self,
        nodes: &[usize],
        fits: impl Fn(usize) -> bool,
        random: &mut SplitMix64,
    ) -> Option<usize> {
        let fullness = |node: &usize| f64::from(self.loads[*node].tunnels) / self.loads[*node].capacity();
        let drawn =
            (0..CANDIDATES).filter_map(|_| nodes.get(random.below(nodes.len() as u64) as usize).copied());
        drawn.filter(|node| fits(*node)).min_by(|a, b| fullness(a).total_cmp(&fullness(b)))
    }

    /// Counts a tunnel that is sent to a node, so that the next one is chosen with that in mind.
    pub fn assign(&mut self, node: usize) {
        if let Some(load) = self.loads.get_mut(node) {
            load.tunnels = load.tunnels.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(tunnels: u32, weight: u16, intake: Intake) -> Load {
        Load { tunnels, weight, headroom: 1000, intake, is_underloaded: false }
    }

    #[test]
    fn shares_follow_weights_and_include_what_draining_nodes_have() {
        let loads = [
            load(10, 1, Intake::Open),
            load(0, 3, Intake::Overloaded),
            load(30, 1, Intake::Draining),
            load(99, 1, Intake::Closed),
        ];
        let survey = Survey::of(loads.to_vec());
        assert_eq!(loads.map(|load| survey.share(&load)), [Some(10.0), Some(30.0), None, None]);
    }

    #[test]
    fn an_overloaded_node_is_the_last_resort() {
        let survey = Survey::of(vec![
            load(9, 1, Intake::Probation),
            load(0, 1, Intake::Overloaded),
            load(0, 1, Intake::Closed),
        ]);
        let landings = [0, 1, 2].map(|from| survey.any_landing(|node| node >= from, &mut SplitMix64::new(1)));
        assert_eq!(landings, [Some(0), Some(1), None]);
    }
}
