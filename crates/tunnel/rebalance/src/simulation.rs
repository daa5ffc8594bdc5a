//! Whole clusters, second by second. Views are 1 to 3 seconds old, moves take 1 to 4 seconds, and 2
//! % of them fail. The hour with heavy agents has 50 nodes, or `EVENKEEL_CLUSTER_NODES` if that is
//! set at compile time.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_types::{AgentId, SplitMix64};

use crate::{
    AcceptMode, ClusterLoad, Headroom, MOVE_COOLDOWN, NodeLoad, Placement, RebalancePlanner,
    RebalancePolicy, Reservations,
};

const POLICY: RebalancePolicy =
    RebalancePolicy { start: 0.2, stop: 0.05, rate: 0.005, burst: 8, min_tunnels: 0 };
const USAGE_LIMIT: f64 = 0.8;

#[derive(Clone, Copy, Default)]
struct Agent {
    /// How much of a node it uses.
    usage: f64,
    moves: u32,
    cooldown_until: Duration,
}

#[derive(Default)]
struct Node {
    /// Without those that are leaving.
    agents: Vec<Agent>,
    /// With them, and what they all use.
    tunnels: u32,
    usage: f64,
    /// Whether that is CPU, memory or network.
    resource: usize,
    /// What other processes use of the same.
    foreign_usage: f64,
    received: u32,
    /// How many it gave away after it had received some: the mark of oscillation.
    passed_on: u32,
    /// Agents cannot reach it, which it does not know.
    is_broken: bool,
    /// It knows that it is unhealthy.
    is_closed: bool,
    is_new: bool,
    planner: RebalancePlanner,
    grants: Reservations,
    headroom: Headroom,
}

impl Node {
    fn add(&mut self, agent: Agent) {
        self.agents.push(agent);
        self.tunnels += 1;
        self.usage += agent.usage;
    }

    fn pressure(&self) -> f64 {
        self.foreign_usage + self.usage
    }

    fn load(&self, now: Duration) -> NodeLoad {
        let intake = match () {
            () if self.is_closed => AcceptMode::Closed,
            () if self.headroom.is_overloaded() => AcceptMode::Overloaded,
            () if self.is_new || self.grants.is_on_probation(now) => AcceptMode::Probation,
            () => AcceptMode::Open,
        };
        let headroom = self.headroom.thousandths();
        let is_underloaded = self.planner.is_underloaded();
        NodeLoad {
            tunnels: self.agents.len() as u32 + self.grants.reserved(),
            weight: 1,
            headroom,
            intake,
            is_underloaded,
            spare: self.headroom.spare(USAGE_LIMIT),
        }
    }
}

struct SimulatedCluster {
    seed: u64,
    nodes: Vec<Node>,
    policy: RebalancePolicy,
    random: SplitMix64,
    second: u64,
    views: VecDeque<ClusterLoad>,
    /// The end time, source and destination of each move.
    moves: Vec<(u64, AgentId, Agent, usize, usize)>,
}

impl SimulatedCluster {
    /// `groups`: so many nodes with so many tunnels each.
    fn new(seed: u64, groups: &[(usize, u32)]) -> Self {
        let node = |tunnels: u32| {
            let mut node = Node::default();
            (0..tunnels).for_each(|_| node.add(Agent { usage: 0.0003, ..Agent::default() }));
            node
        };
        let nodes = groups
            .iter()
            .flat_map(|&(count, tunnels)| (0..count).map(move |_| node(tunnels)))
            .collect();
        let random = SplitMix64::new(seed);
        Self {
            seed,
            nodes,
            policy: POLICY,
            random,
            second: 0,
            views: VecDeque::new(),
            moves: Vec::new(),
        }
    }

    /// Nodes with 100 agents each and this `mean` usage. Most agents are light and a few very heavy
    /// (Pareto, with a shape of 1.5).
    fn with_heavy_tail(seed: u64, nodes: usize, mean: f64) -> Self {
        let mut world = Self::new(seed, &[(nodes, 0)]);
        let draw =
            |_| (1e6 / (world.random.below(1_000_000) + 1) as f64).powf(1.0 / 1.5).min(300.0);
        let sizes: Vec<f64> = (0..nodes * 100).map(draw).collect();
        let scale = mean * nodes as f64 / sizes.iter().sum::<f64>();
        for (at, size) in sizes.into_iter().enumerate() {
            world.nodes[at % nodes].add(Agent { usage: size * scale, ..Agent::default() });
        }
        world
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let now = Duration::from_secs(self.second);
            self.views.push_front(ClusterLoad::of(
                self.nodes.iter().map(|node| node.load(now)).collect(),
            ));
            self.views.truncate(3);
            self.finish_moves();
            (0..self.nodes.len()).for_each(|node| self.decide(node, now));
        }
    }

    fn finish_moves(&mut self) {
        let now = Duration::from_secs(self.second);
        for (_, id, agent, from, to) in self.moves.extract_if(.., |one| one.0 <= self.second) {
            if !self.nodes[to].is_broken && self.random.below(50) > 0 {
                self.nodes[from].tunnels -= 1;
                self.nodes[from].usage -= agent.usage;
                self.nodes[from].passed_on += u32::from(self.nodes[from].received > 0);
                self.nodes[to].add(Agent {
                    moves: agent.moves + 1,
                    cooldown_until: now + MOVE_COOLDOWN,
                    ..agent
                });
                self.nodes[to].received += 1;
                self.nodes[to].grants.handle_arrival(id);
            } else {
                self.nodes[from].agents.push(agent);
                self.nodes[to].grants.handle_failure(id, now);
            }
        }
    }

    fn decide(&mut self, from: usize, now: Duration) {
        let view = &self.views[self.random.below(self.views.len() as u64) as usize];
        let node = &mut self.nodes[from];
        node.grants.poll(now);
        let mut usage = [0.0; 3];
        usage[node.resource] = node.pressure();
        node.headroom.handle_sample(usage, USAGE_LIMIT);
        let own = node.load(now);
        let mut budget = node.planner.plan(view, &own, &self.policy);
        let count = node.agents.len();
        let first = self.random.next_u64() as u32 as usize;
        for turn in 0..count {
            if budget == 0 || view.below_share.is_empty() {
                break;
            }
            let node = &self.nodes[from];
            let at = (first + turn) % node.agents.len();
            let agent = node.agents[at];
            if now < agent.cooldown_until {
                continue;
            }
            // Ten thousand streams would take a whole node.
            let cost = own.cost(
                node.headroom.pressure(),
                (agent.usage * 1e4) as u32,
                (node.usage * 1e4) as u64,
            );
            let Some(to) = node.planner.choose_destination(
                view,
                cost,
                |to| to != from,
                |_| Placement::default(),
                &mut self.random,
            ) else {
                continue;
            };
            budget -= 1;
            let id = AgentId(self.random.next_u64());
            let load = self.nodes[to].load(now);
            if self.nodes[to].grants.grant(id, Some(cost), view, &load, now) {
                self.nodes[from].agents.swap_remove(at);
                self.moves.push((self.second + 1 + self.random.below(4), id, agent, from, to));
            }
        }
    }

    fn moved_twice(&self) -> usize {
        self.nodes.iter().flat_map(|node| &node.agents).filter(|agent| agent.moves > 1).count()
    }

    fn hot(&self) -> usize {
        self.nodes.iter().filter(|node| node.pressure() > USAGE_LIMIT).count()
    }

    fn moved(&self) -> u32 {
        self.nodes.iter().map(|node| node.received).sum()
    }

    /// All nodes that work are within 20 % of their mean.
    #[track_caller]
    fn assert_even(&self) {
        let working = self.nodes.iter().filter(|node| !node.is_broken && !node.is_closed);
        let counts: Vec<_> = working.map(|node| f64::from(node.tunnels)).collect();
        let mean = counts.iter().sum::<f64>() / counts.len() as f64;
        let odd = counts.iter().find(|count| (*count - mean).abs() > mean * 0.2);
        assert_eq!(odd, None, "seed {}: the mean is {mean}", self.seed);
    }

    /// Moves have come to an end by this `second`, after hardly more than were `needed`.
    #[track_caller]
    fn assert_settles(&mut self, second: u64, needed: u32) {
        self.run(second - self.second);
        let moved = self.moved();
        self.run(60);
        assert_eq!(self.moved(), moved, "seed {}", self.seed);
        assert!(moved <= needed + needed / 10, "seed {}: {moved} moves", self.seed);
        let passed_on: u32 = self.nodes.iter().map(|node| node.passed_on).sum();
        assert!(passed_on <= needed / 100, "seed {}: {passed_on} were passed on", self.seed);
        self.assert_even();
    }
}

#[test]
#[ignore = "takes long"]
fn three_nodes_are_added_to_three() {
    for seed in 0..128 {
        // The second takes 140 seconds, unless chance puts a sound node on probation.
        for (burst, even, settled) in [(8, 65, 102), (1, 170, 190)] {
            let mut world = SimulatedCluster::new(seed, &[(3, 1000), (3, 0)]);
            world.policy.burst = burst;
            world.run(even);
            world.assert_even();
            world.assert_settles(settled, 1500);
        }
    }
}

/// This is no faster than with three sound nodes. A node gives 2.5 % of its excess per second, and
/// in both cases that must fall to a fifth until the new nodes have 80 % of their share: ln 5 /
/// 0.025 = 64 seconds. The old ones are within 20 % sooner.
#[test]
fn unhealthy_node_gets_nothing() {
    for seed in 0..32 {
        let mut world = SimulatedCluster::new(seed, &[(3, 1000), (3, 0)]);
        world.nodes[5].is_closed = true;
        world.run(54);
        assert!(world.nodes.iter().all(|node| node.tunnels <= 720), "seed {seed}");
        world.run(11);
        world.assert_even();
        world.assert_settles(101, 1200);
        assert_eq!(world.nodes[5].received, 0, "seed {seed}");
    }
}

#[test]
fn a_node_that_agents_cannot_reach_does_not_hold_up_the_others() {
    for seed in 0..64 {
        let mut world = SimulatedCluster::new(seed, &[(3, 1000), (3, 0)]);
        world.nodes[5].is_broken = true;
        // It takes 66 seconds, unless chance puts a sound node on probation, too.
        world.run(85);
        world.assert_even();
    }
}

#[test]
fn a_node_that_is_short_of_cpu_memory_or_network_is_relieved() {
    for (seed, resource) in (0..33).zip((0..3).cycle()) {
        let mut world = SimulatedCluster::new(seed, &[(3, 1000), (3, 0)]);
        (world.nodes[0].resource, world.nodes[0].foreign_usage) = (resource, 0.75);
        world.run(600);
        assert_eq!(world.hot(), 0, "seed {seed}: {} tunnels", world.nodes[0].tunnels);
        assert_eq!((world.nodes[0].received, world.moved_twice()), (0, 0), "seed {seed}");
    }
}

#[test]
fn node_overloaded_by_one_heavy_agent_sheds_the_light_ones() {
    for seed in 0..16 {
        let mut world = SimulatedCluster::new(seed, &[(4, 500)]);
        world.nodes[0].add(Agent { usage: 0.7, ..Agent::default() });
        world.run(600);
        assert!(world.nodes[0].usage > 0.7, "seed {seed}: the heavy one has left");
        assert_eq!(world.hot(), 0, "seed {seed}");
    }
}

#[test]
fn heavy_agents_are_not_passed_from_one_hot_node_to_the_next() {
    let nodes = option_env!("EVENKEEL_CLUSTER_NODES").map_or(50, |count| count.parse().unwrap());
    for (seed, mean) in [(0, 0.55), (1, 0.71), (2, 0.71)] {
        let mut world = SimulatedCluster::with_heavy_tail(seed, nodes, mean);
        let hot = world.hot();
        world.run(1200);
        let moved = world.moved();
        world.run(2400);
        assert!(
            world.moved_twice() <= nodes / 1000,
            "seed {seed}: {} moved twice",
            world.moved_twice()
        );
        assert_eq!(world.moved(), moved, "seed {seed}: moves go on when agents have rested");
        // Some have an agent that no node can bear.
        assert!(world.hot() <= hot / 2, "seed {seed}: {} of {hot} are still hot", world.hot());
    }
}

#[test]
fn new_nodes_among_a_thousand_are_filled_but_not_flooded() {
    for seed in 0..2 {
        for (groups, needed) in [([(900, 111), (100, 0)], 10_000), ([(999, 100), (1, 0)], 100)] {
            let mut world = SimulatedCluster::new(seed, &groups);
            world.run(62);
            world.assert_even();
            world.assert_settles(81, needed);
        }
    }
}

#[test]
fn the_agents_of_a_hundred_dead_nodes_are_spread_from_where_they_arrived() {
    for seed in 0..2 {
        let mut world = SimulatedCluster::new(seed, &[(880, 100), (20, 600)]);
        world.run(139);
        world.assert_even();
        world.assert_settles(307, 9_800);
    }
}

#[test]
fn small_clusters_even_out_and_then_rest() {
    let clusters: [&[(usize, u32)]; 9] = [
        &[(3, 40), (2, 0)],
        &[(3, 4), (2, 0)],
        &[(4, 2), (1, 0)],
        &[(10, 9), (1, 0)],
        &[(1, 7), (1, 0)],
        &[(1, 2), (1, 0)],
        &[(1, 1), (4, 0)],
        &[(3, 2), (2, 1)],
        &[(1, 30), (5, 0)],
    ];
    for (groups, seed) in clusters.iter().flat_map(|groups| (0..16).map(move |at| (groups, at))) {
        let mut world = SimulatedCluster::new(seed, groups);
        let counts = |world: &SimulatedCluster| -> Vec<f64> {
            world.nodes.iter().map(|node| f64::from(node.tunnels)).collect()
        };
        let before = counts(&world);
        let mean = before.iter().sum::<f64>() / before.len() as f64;
        let needed: f64 = before.iter().map(|count| (mean.ceil() - count).max(0.0)).sum();
        world.run(120);
        let after = counts(&world);
        let case = format!("seed {seed}: {before:?} became {after:?} in {} moves", world.moved());
        assert!(after.iter().all(|count| (count - mean).abs() <= (mean * 0.2).max(1.0)), "{case}");
        assert!(f64::from(world.moved()) <= needed + 1.0, "{case}");
        let moved = world.moved();
        world.run(MOVE_COOLDOWN.as_secs() + 120);
        assert_eq!(world.moved(), moved, "{case}");
    }
}

#[test]
fn a_node_that_comes_and_goes_moves_nothing() {
    let mut world = SimulatedCluster::new(1, &[(6, 500)]);
    for _ in 0..60 {
        world.nodes[0].is_new ^= true;
        world.run(60);
    }
    assert_eq!(world.moved(), 0);
}
