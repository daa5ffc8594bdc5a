//! The loads of all nodes, and what follows from them for each one.

use evenkeel_types::SplitMix64;

/// How many random nodes are compared as destinations. With more, all donors would choose the same
/// one.
const CANDIDATE_COUNT: usize = 4;
/// The candidates are the best-placed among this many random nodes. That finds a single good one in
/// a small cluster, and is cheap in a large one.
const SAMPLE_SIZE: usize = 16;

/// Which tunnels a node takes, from the most willing to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum AcceptMode {
    /// Its share.
    Open,
    /// Only those that must move: it is new, or moves to it have failed. It has no share, and keeps
    /// what it has.
    Probation,
    /// Only those that must move: it is short of resources. It gives what exceeds its share.
    Overloaded,
    /// None. It has no share, and keeps what it has.
    #[default]
    Closed,
    /// None, and it gives all away.
    Draining,
}

impl AcceptMode {
    /// Whether it takes tunnels that must move.
    pub fn takes_any(self) -> bool {
        self < Self::Closed
    }
}

/// The load that a node reports to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeLoad {
    /// Its tunnels once the moves in progress are over.
    pub tunnels: u32,
    /// Its size relative to the others.
    pub weight: u16,
    /// How much of its weight counts, in thousandths.
    pub headroom: u16,
    /// Which tunnels it takes.
    pub intake: AcceptMode,
    /// It is far below its share, so every node with an excess may send it tunnels.
    pub is_underloaded: bool,
    /// How much more of its scarcest resource it can use without coming near overload, in
    /// thousandths; `None`: it has no limit.
    pub spare: Option<u16>,
}

impl NodeLoad {
    /// What one of this node's agents costs: the usage that it causes, from 0 to 1, at a node of
    /// weight 1. `pressure` is the node's usage, and the agent has so many `streams`, of
    /// `all_streams` in all its tunnels. Even an idle tunnel costs something.
    pub fn cost(&self, pressure: f64, streams: u32, all_streams: u64) -> f64 {
        let part =
            (f64::from(streams) + 1.0) / (all_streams as f64 + f64::from(self.tunnels)).max(1.0);
        pressure * part.min(1.0) * f64::from(self.weight)
    }

    /// Whether the node stays clear of overload with agents of this [`cost`](Self::cost).
    pub(crate) fn can_bear(&self, cost: f64) -> bool {
        self.spare.is_none_or(|spare| cost * 1000.0 < f64::from(spare) * f64::from(self.weight))
    }

    fn capacity(&self) -> f64 {
        f64::from(self.weight) * f64::from(self.headroom) / 1000.0
    }

    /// Whether the node is below this share, by more than a rounding error. Donors use the same
    /// test, or their requests would be rejected.
    pub(crate) fn has_room(&self, share: f64) -> bool {
        f64::from(self.tunnels) + 0.001 < share
    }

    fn has_share(&self) -> bool {
        matches!(self.intake, AcceptMode::Open | AcceptMode::Overloaded)
    }
}

/// How well a node suits an agent that has to move.
#[derive(Debug, Clone, Copy, Default)]
pub struct Placement {
    /// Its endpoint has an agent there. Other nodes come first, so that a busy endpoint is served
    /// at many.
    pub has_endpoint: bool,
    /// It is in another zone than the agent. That decides next.
    pub is_far: bool,
}

/// The loads of all nodes at one moment. Nodes are identified by their index.
#[derive(Debug)]
pub struct ClusterLoad {
    loads: Vec<NodeLoad>,
    /// Tunnels per unit of capacity.
    level: f64,
    /// Up to this level, a node is preferred for its zone. Beyond it, the tunnel would only have to
    /// move again.
    near_level: f64,
    /// Tunnels per node that has a share.
    pub(crate) mean: f64,
    pub(crate) underloaded: Vec<usize>,
    pub(crate) below_share: Vec<usize>,
}

impl ClusterLoad {
    /// Takes time in proportion to the number of nodes.
    pub fn of(loads: Vec<NodeLoad>) -> Self {
        let shared =
            loads.iter().filter(|load| load.has_share() || load.intake == AcceptMode::Draining);
        let tunnels: f64 = shared.map(|load| f64::from(load.tunnels)).sum();
        let sharing = || loads.iter().filter(|load| load.has_share());
        let capacity: f64 = sharing().map(NodeLoad::capacity).sum();
        let level = if capacity > 0.0 { tunnels / capacity } else { 0.0 };
        let has_room = |load: &NodeLoad| {
            load.intake == AcceptMode::Open
                && load.can_bear(0.0)
                && load.has_room(level * load.capacity())
        };
        let below_share: Vec<usize> =
            (0..loads.len()).filter(|node| has_room(&loads[*node])).collect();
        let underloaded =
            below_share.iter().copied().filter(|node| loads[*node].is_underloaded).collect();
        // Required moves happen even if no node has a share.
        let near_level = if capacity > 0.0 {
            level
        } else {
            let takers = loads.iter().filter(|load| load.intake.takes_any());
            loads.iter().map(|load| f64::from(load.tunnels)).sum::<f64>()
                / takers.map(NodeLoad::capacity).sum::<f64>()
        };
        let mean = tunnels / sharing().count().max(1) as f64;
        Self { level, near_level, mean, underloaded, below_share, loads }
    }

    /// The same nodes, of which only those of one zone share their tunnels, and take any.
    #[must_use]
    pub fn within(&self, is_member: impl Fn(usize) -> bool) -> Self {
        let loads = self.loads.iter().enumerate();
        Self::of(
            loads
                .map(|(node, load)| if is_member(node) { *load } else { NodeLoad::default() })
                .collect(),
        )
    }

    /// Whether a node is overloaded, and no other has spare capacity.
    pub fn is_overloaded(&self) -> bool {
        self.loads.iter().any(|load| load.intake == AcceptMode::Overloaded)
            && !self.loads.iter().any(|load| load.intake == AcceptMode::Open && load.can_bear(0.0))
    }

    /// How many tunnels a node should have; `None` if it takes no part in rebalancing.
    pub fn share(&self, load: &NodeLoad) -> Option<f64> {
        load.has_share().then(|| self.level * load.capacity())
    }

    /// See [`NodeLoad::can_bear`].
    pub(crate) fn can_bear(&self, node: usize, cost: f64) -> bool {
        self.loads[node].can_bear(cost)
    }

    /// Whether no node can bear an agent of this [`cost`](NodeLoad::cost), although some could take
    /// lighter ones.
    pub fn is_too_heavy(&self, cost: f64) -> bool {
        let is_borne = |cost| {
            self.loads.iter().any(|load| load.intake == AcceptMode::Open && load.can_bear(cost))
        };
        is_borne(0.0) && !is_borne(cost)
    }

    /// Chooses the destination of a required move, among the nodes that `fit`.
    pub fn any_destination(
        &self,
        fits: impl Fn(usize) -> bool,
        site: impl Fn(usize) -> Placement,
        random: &mut SplitMix64,
    ) -> Option<usize> {
        let intake = |node: usize| self.loads[node].intake;
        let mut nodes: Vec<_> =
            (0..self.loads.len()).filter(|node| intake(*node).takes_any() && fits(*node)).collect();
        if nodes.iter().any(|node| intake(*node) != AcceptMode::Overloaded) {
            nodes.retain(|node| intake(*node) != AcceptMode::Overloaded);
        }
        self.best(&nodes, |_| true, site, random)
    }

    /// The emptiest of a few random, best-placed `nodes`.
    pub(crate) fn best(
        &self,
        nodes: &[usize],
        fits: impl Fn(usize) -> bool,
        site: impl Fn(usize) -> Placement,
        random: &mut SplitMix64,
    ) -> Option<usize> {
        let fullness =
            |node: &usize| f64::from(self.loads[*node].tunnels) / self.loads[*node].capacity();
        let rank = |node: usize| {
            let Placement { has_endpoint, is_far } = site(node);
            (has_endpoint, is_far || fullness(&node) >= self.near_level)
        };
        let drawn = (0..SAMPLE_SIZE)
            .map_while(|_| nodes.get(random.below(nodes.len() as u64) as usize).copied());
        let ranked: Vec<_> =
            drawn.filter(|node| fits(*node)).map(|node| (rank(node), node)).collect();
        let best = ranked.iter().min()?.0;
        let candidates = ranked.into_iter().filter(|(rank, _)| *rank == best).map(|(_, node)| node);
        candidates.take(CANDIDATE_COUNT).min_by(|a, b| fullness(a).total_cmp(&fullness(b)))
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

    fn load(tunnels: u32, weight: u16, intake: AcceptMode) -> NodeLoad {
        NodeLoad { tunnels, weight, headroom: 1000, intake, ..NodeLoad::default() }
    }

    #[test]
    fn shares_follow_weights_and_include_what_draining_nodes_have() {
        let loads = [
            load(10, 1, AcceptMode::Open),
            load(0, 3, AcceptMode::Overloaded),
            load(30, 1, AcceptMode::Draining),
            load(99, 1, AcceptMode::Closed),
        ];
        let survey = ClusterLoad::of(loads.to_vec());
        assert_eq!(loads.map(|load| survey.share(&load)), [Some(10.0), Some(30.0), None, None]);
    }

    #[test]
    fn an_agent_costs_its_part_of_the_streams_and_a_larger_node_bears_more() {
        let giver = load(10, 1, AcceptMode::Overloaded);
        let [idle, busy] = [0, 90].map(|streams| giver.cost(0.9, streams, 90));
        let taker = |weight, spare| NodeLoad { spare, ..load(0, weight, AcceptMode::Open) };
        let takers = [taker(1, Some(0)), taker(1, Some(500)), taker(2, Some(500)), taker(1, None)];
        assert_eq!(takers.map(|load| load.can_bear(idle)), [false, true, true, true]);
        assert_eq!(takers.map(|load| load.can_bear(busy)), [false, false, true, true]);
    }

    #[test]
    fn an_agent_is_too_heavy_if_others_have_room_but_not_for_it() {
        let is_too_heavy = |spare, intake| {
            let other = NodeLoad { spare, ..load(0, 1, intake) };
            ClusterLoad::of(vec![other, load(10, 1, AcceptMode::Overloaded)]).is_too_heavy(0.8)
        };
        assert!(is_too_heavy(Some(500), AcceptMode::Open));
        assert!(
            !is_too_heavy(Some(900), AcceptMode::Open) && !is_too_heavy(None, AcceptMode::Open)
        );
        assert!(!is_too_heavy(Some(0), AcceptMode::Open), "all are busy");
        assert!(!is_too_heavy(Some(500), AcceptMode::Closed), "nobody takes any");
    }

    #[test]
    fn an_overloaded_node_is_the_last_resort() {
        let survey = ClusterLoad::of(vec![
            load(9, 1, AcceptMode::Probation),
            load(0, 1, AcceptMode::Overloaded),
            load(0, 1, AcceptMode::Closed),
        ]);
        let landings = [0, 1, 2].map(|from| {
            survey.any_destination(
                |node| node >= from,
                |_| Placement::default(),
                &mut SplitMix64::new(1),
            )
        });
        assert_eq!(landings, [Some(0), Some(1), None]);
    }

    #[test]
    fn destination_prefers_no_endpoint_then_same_zone_then_most_room() {
        let survey = ClusterLoad::of(
            [30, 20, 10, 0, 900].map(|tunnels| load(tunnels, 1, AcceptMode::Open)).to_vec(),
        );
        let site = |node: usize| Placement { has_endpoint: node >= 2, is_far: node % 2 == 1 };
        for (nodes, expected) in [([0, 1], 0), ([1, 2], 1), ([2, 3], 2), ([3, 4], 3)] {
            let landing =
                survey.any_destination(|node| nodes.contains(&node), site, &mut SplitMix64::new(1));
            assert_eq!(landing, Some(expected), "{nodes:?}");
        }
    }

    #[test]
    fn a_drain_fills_the_only_other_node_of_its_zone_first_but_does_not_flood_it() {
        for intake in [AcceptMode::Open, AcceptMode::Probation] {
            let mut loads = vec![load(100, 1, intake); 3];
            loads.push(load(300, 1, AcceptMode::Draining));
            let mut survey = ClusterLoad::of(loads);
            let mut random = SplitMix64::new(1);
            let site = |node: usize| Placement { has_endpoint: true, is_far: node > 0 };
            let mut near_after = |moves: u32| {
                for _ in 0..moves {
                    survey.assign(survey.any_destination(|_| true, site, &mut random).unwrap());
                }
                survey.loads[0].tunnels
            };
            assert!(near_after(100) >= 195, "{intake:?}");
            assert!(near_after(200) <= 210, "{intake:?}");
        }
    }
}
