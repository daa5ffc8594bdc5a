//! Whole clusters, second by second. Views are 1 to 3 seconds old, landings take 1 to 4 seconds, and 2 % of them fail.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_base::{AgentId, SplitMix64};

use crate::{Grants, Headroom, Intake, Load, Planner, Policy, Site, Survey};

const POLICY: Policy = Policy { start: 0.2, stop: 0.05, rate: 0.005, burst: 8, min_tunnels: 50 };

#[derive(Default)]
struct Node {
    tunnels: u32,
    leaving: u32,
    received: u32,
    /// How many it gave away after it had received some: the mark of oscillation.
    passed_on: u32,
    /// Agents cannot reach it, which it does not know.
    is_broken: bool,
    is_new: bool,
    foreign_cpu: f64,
    planner: Planner,
    grants: Grants,
    headroom: Headroom,
}

impl Node {
    fn cpu(&self) -> f64 {
        self.foreign_cpu + f64::from(self.tunnels.min(1000)) * 0.0003
    }

    fn load(&self, now: Duration) -> Load {
        let intake = match () {
            () if self.headroom.is_overloaded() => Intake::Overloaded,
            () if self.is_new || self.grants.is_on_probation(now) => Intake::Probation,
            () => Intake::Open,
        };
        let (headroom, is_underloaded) = (self.headroom.thousandths(), self.planner.is_underloaded());
        Load {
            tunnels: self.tunnels - self.leaving + self.grants.reserved(),
            weight: 1,
            headroom,
            intake,
            is_underloaded,
        }
    }
}

struct World {
    seed: u64,
    nodes: Vec<Node>,
    policy: Policy,
    random: SplitMix64,
    second: u64,
    views: VecDeque<Survey>,
    /// When each ends, its source and its landing node.
    moves: Vec<(u64, AgentId, usize, usize)>,
}

impl World {
    /// `groups`: so many nodes with so many tunnels each.
    fn new(seed: u64, groups: &[(usize, u32)]) -> Self {
        let group =
            |&(count, tunnels): &(usize, u32)| (0..count).map(move |_| Node { tunnels, ..Node::default() });
        let (nodes, random) = (groups.iter().flat_map(group).collect(), SplitMix64::new(seed));
        Self { seed, nodes, policy: POLICY, random, second: 0, views: VecDeque::new(), moves: Vec::new() }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let now = Duration::from_secs(self.second);
            self.views.push_front(Survey::of(self.nodes.iter().map(|node| node.load(now)).collect()));
            self.views.truncate(3);
            self.land();
            (0..self.nodes.len()).for_each(|node| self.decide(node, now));
        }
    }

    fn land(&mut self) {
        for (_, agent, from, to) in self.moves.extract_if(.., |one| one.0 <= self.second) {
            self.nodes[from].leaving -= 1;
            if !self.nodes[to].is_broken && self.random.below(50) > 0 {
                self.nodes[from].tunnels -= 1;
                self.nodes[from].passed_on += u32::from(self.nodes[from].received > 0);
                self.nodes[to].tunnels += 1;
                self.nodes[to].received += 1;
                self.nodes[to].grants.handle_arrival(agent);
            } else {
                self.nodes[to].grants.handle_failure(agent, Duration::from_secs(self.second));
            }
        }
    }

    fn decide(&mut self, from: usize, now: Duration) {
        let view = &self.views[self.random.below(self.views.len() as u64) as usize];
        let node = &mut self.nodes[from];
        node.grants.poll(now);
        node.headroom.handle_sample(node.cpu(), 0.8);
        for _ in 0..node.planner.plan(view, &node.load(now), &self.policy) {
            let Some(to) = self.nodes[from].planner.landing(
                view,
                |to| to != from,
                |_| Site::default(),
                &mut self.random,
            ) else {
                continue;
            };
            let (agent, load) = (AgentId(self.random.next_u64()), self.nodes[to].load(now));
            if self.nodes[to].grants.grant(agent, false, view, &load, now) {
                self.nodes[from].leaving += 1;
                self.moves.push((self.second + 1 + self.random.below(4), agent, from, to));
            }
        }
    }

    fn moved(&self) -> u32 {
        self.nodes.iter().map(|node| node.received).sum()
    }

    /// All nodes that work are within 20 % of their mean.
    #[track_caller]
    fn assert_even(&self) {
        let counts: Vec<_> =
            self.nodes.iter().filter(|node| !node.is_broken).map(|node| f64::from(node.tunnels)).collect();
        let mean = counts.iter().sum::<f64>() / counts.len() as f64;
        let odd = counts.iter().find(|count| (*count - mean).abs() > mean * 0.2);
        assert_eq!(odd, None, "seed {}: the mean is {mean}", self.seed);
    }

    /// Moves come to an end, after hardly more than were `needed`.
    #[track_caller]
    fn assert_settles(&mut self, needed: u32) {
        self.run(400);
        let moved = self.moved();
        self.run(60);
        assert_eq!(self.moved(), moved, "seed {}", self.seed);
        assert!(moved <= needed + needed / 10, "seed {}: {moved} moves", self.seed);
        let passed_on: u32 = self.nodes.iter().map(|node| node.passed_on).sum();
        assert!(passed_on <= needed / 100, "seed {}: {passed_on} were passed on", self.seed);
    }
}

#[test]
fn three_nodes_are_added_to_three() {
    for seed in 0..128 {
        for (burst, seconds) in [(8, 80), (1, 170)] {
            let mut world = World::new(seed, &[(3, 1000), (3, 0)]);
            world.policy.burst = burst;
            world.run(seconds);
            world.assert_even();
            world.assert_settles(1500);
        }
    }
}

#[test]
fn a_node_that_agents_cannot_reach_does_not_hold_up_the_others() {
    for seed in 0..64 {
        let mut world = World::new(seed, &[(3, 1000), (3, 0)]);
        world.nodes[5].is_broken = true;
        world.run(150);
        world.assert_even();
    }
}

#[test]
fn a_node_that_is_short_of_cpu_is_relieved() {
    for seed in 0..32 {
        let mut world = World::new(seed, &[(3, 1000), (3, 0)]);
        world.nodes[0].foreign_cpu = 0.75;
        world.run(600);
        assert!(world.nodes[0].cpu() < 0.8, "seed {seed}: {} tunnels", world.nodes[0].tunnels);
        assert_eq!(world.nodes[0].received, 0, "seed {seed}");
    }
}

#[test]
fn new_nodes_among_a_thousand_are_filled_but_not_flooded() {
    for seed in 0..2 {
        for (groups, needed) in [([(900, 111), (100, 0)], 10_000), ([(999, 100), (1, 0)], 100)] {
            let mut world = World::new(seed, &groups);
            world.run(70);
            world.assert_even();
            world.assert_settles(needed);
        }
    }
}

#[test]
fn the_agents_of_a_hundred_dead_nodes_are_spread_from_where_they_arrived() {
    for seed in 0..2 {
        let mut world = World::new(seed, &[(880, 100), (20, 600)]);
        world.run(160);
        world.assert_even();
        world.assert_settles(9_800);
    }
}

#[test]
fn a_node_that_comes_and_goes_moves_nothing() {
    let mut world = World::new(1, &[(6, 500)]);
    for _ in 0..60 {
        world.nodes[0].is_new ^= true;
        world.run(60);
    }
    assert_eq!(world.moved(), 0);
}
