//! Three nodes in virtual time, which suffer two random faults at once.

use std::time::Duration;

use evenkeel_types::SplitMix64;

use super::*;
use crate::reception::silence::{Silence, TICK};
use crate::score::Tally;

const NODES: usize = 3;
const POOLS: usize = 3;
const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);
/// A node notices a change of a pool or of its check after this time, plus up to `PROBE_INTERVAL`.
const MIN_DETECTION_TIME: Duration = Duration::from_secs(4);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PREEMPTION: Preemption =
    Preemption { is_blocked: false, is_unproven: false, delay: Duration::from_millis(2800) };
/// Exactly one node holds the address this long after the last change.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// What a fault of a pool or of the check affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Node(usize),
    AllNodes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Dead(usize),
    /// The node sends, but receives nothing.
    Deaf(usize),
    /// The node receives, but nothing that it sends arrives.
    Mute(usize),
    StalledWorker(usize),
    PoolLost(usize, Scope),
    CheckFails(Scope),
}

impl Fault {
    fn draw(random: &mut SplitMix64) -> Self {
        let node = random.below(NODES as u64) as usize;
        let pool = random.below(POOLS as u64) as usize;
        let scope = if random.below(2) == 0 { Scope::AllNodes } else { Scope::Node(node) };
        match random.below(8) {
            0 => Self::Dead(node),
            1 => Self::Deaf(node),
            2 => Self::Mute(node),
            3 => Self::StalledWorker(node),
            4 | 5 => Self::PoolLost(pool, scope),
            _ => Self::CheckFails(scope),
        }
    }

    fn is_shared(self) -> bool {
        matches!(self, Self::PoolLost(_, Scope::AllNodes) | Self::CheckFails(Scope::AllNodes))
    }
}

struct Node {
    config: ElectionConfig,
    /// `None` while the node is dead.
    election: Option<Election>,
    silence: Silence,
    /// How much later than the earliest possible moment its probes and its check notice a change.
    probe_phase: Duration,
}

struct Message {
    from: usize,
    priority: u8,
}

struct Simulation {
    nodes: Vec<Node>,
    /// The faults from each moment on, oldest first.
    history: Vec<(Duration, Vec<Fault>)>,
    /// Delivered in the next step.
    in_flight: Vec<Message>,
    now: Duration,
    role_changes: u32,
}

impl Simulation {
    fn new(random: &mut SplitMix64) -> Self {
        let preempt = random.below(2) == 0;
        let mut nodes = Vec::new();
        for _ in 0..NODES {
            let priority = [100, 100, 150, 200][random.below(4) as usize];
            nodes.push(Node {
                config: ElectionConfig {
                    version: Version::V3,
                    priority,
                    preempt,
                    interval: SECOND,
                },
                election: None,
                silence: Silence::default(),
                probe_phase: PROBE_INTERVAL * random.below(100) as u32 / 100,
            });
        }

        let now = Duration::ZERO;
        Self { nodes, history: Vec::new(), in_flight: Vec::new(), now, role_changes: 0 }
    }

    fn set_faults(&mut self, faults: &[Fault]) {
        self.history.push((self.now, faults.to_vec()));
    }

    fn faults_at(&self, time: Duration) -> &[Fault] {
        let latest = self.history.iter().rfind(|(since, _)| *since <= time);
        latest.map_or(&[], |(_, faults)| faults)
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults_at(self.now).contains(&fault)
    }

    /// The score of a node whose probes and check show the faults of this long ago.
    fn score(&self, node: usize, lag: Duration) -> Score {
        let faults = self.faults_at(self.now.saturating_sub(lag));
        let scopes = [Scope::Node(node), Scope::AllNodes];
        let is_cut_off = faults.contains(&Fault::Deaf(node)) || faults.contains(&Fault::Mute(node));

        let serves_nothing = self.has(Fault::StalledWorker(node));
        let mut tally = Tally { serves_nothing, ..Tally::default() };
        for pool in 0..POOLS {
            let is_lost =
                scopes.iter().any(|scope| faults.contains(&Fault::PoolLost(pool, *scope)));
            tally.pools.count(!is_lost && !is_cut_off);
        }

        // The check pings the gateway.
        let fails = scopes.iter().any(|scope| faults.contains(&Fault::CheckFails(*scope)));
        tally.checks.count(!fails && !is_cut_off);
        tally.score()
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += STEP;
            let messages = std::mem::take(&mut self.in_flight);
            for node in 0..NODES {
                self.step(node, &messages);
            }
        }
    }

    fn step(&mut self, own: usize, messages: &[Message]) {
        if self.has(Fault::Dead(own)) {
            self.nodes[own].election = None;
            return;
        }

        let now = self.now;
        let is_deaf = self.has(Fault::Deaf(own));
        let is_mute = self.has(Fault::Mute(own));
        let score = self.score(own, MIN_DETECTION_TIME + self.nodes[own].probe_phase);
        let Node { config, election, silence, .. } = &mut self.nodes[own];
        let election = election.get_or_insert_with(|| Election::new(*config, score, now));

        if !is_deaf {
            silence.end();
        } else if now.as_millis().is_multiple_of(TICK.as_millis()) {
            silence.tick();
        }

        let availability =
            if silence.is_deafness() { Availability::Deaf } else { Availability::Available };
        let mut actions = vec![election.set_availability(availability, now)];
        election.set_score(score, PREEMPTION, now);
        for message in messages.iter().filter(|message| !is_deaf && message.from != own) {
            let advertisement = PeerAdvertisement {
                priority: message.priority,
                interval: SECOND,
                is_higher: message.from > own,
            };
            actions.push(election.handle_advertisement(advertisement, now));
        }
        actions.push(election.poll(now));

        for action in actions {
            self.role_changes += u32::from(action.change.is_some());
            if let Some(priority) = action.advertise.filter(|_| !is_mute) {
                self.in_flight.push(Message { from: own, priority });
            }
        }
    }

    fn holders(&self) -> Vec<usize> {
        let is_active = |election: &Election| election.role() == ElectionRole::Active;
        (0..NODES)
            .filter(|node| self.nodes[*node].election.as_ref().is_some_and(is_active))
            .collect()
    }

    /// Asserts that the best node holds the address, and that it stays there.
    #[track_caller]
    fn assert_settles(&mut self, context: &str) {
        self.run(SETTLE_TIME);
        let holders = self.holders();
        assert_eq!(holders.len(), 1, "{context}: {holders:?}");

        let holder = holders[0];
        assert!(!self.has(Fault::Deaf(holder)) && !self.has(Fault::Mute(holder)), "{context}");

        let value = |node| self.score(node, Duration::ZERO).value;
        for other in (0..NODES).filter(|node| !self.has(Fault::Dead(*node))) {
            assert!(value(other) <= value(holder), "{context}: {other} is better than {holder}");
        }

        self.role_changes = 0;
        self.run(SECOND * 10);
        assert_eq!(self.role_changes, 0, "{context}: the address has moved again");
    }

    /// Whether some node serves something, and so can be told from one that is cut off.
    fn has_working_node(&self) -> bool {
        let works =
            |node| !self.has(Fault::Dead(node)) && self.score(node, Duration::ZERO).value > 0;
        (0..NODES).any(works)
    }
}

#[test]
fn after_any_two_faults_the_node_that_serves_the_most_holds_the_address() {
    for seed in 0..150 {
        let mut random = SplitMix64::new(seed);
        let mut simulation = Simulation::new(&mut random);
        simulation.assert_settles(&format!("seed {seed}, at the start"));

        let faults = [Fault::draw(&mut random), Fault::draw(&mut random)];
        simulation.set_faults(&faults[..1]);
        simulation.run(STEP * random.below(240) as u32);
        simulation.set_faults(&faults);
        assert!(simulation.has_working_node());
        simulation.assert_settles(&format!("seed {seed}, with {faults:?}"));

        simulation.set_faults(&faults[1..]);
        simulation.assert_settles(&format!("seed {seed}, with the second of {faults:?}"));
        simulation.set_faults(&[]);
        simulation.assert_settles(&format!("seed {seed}, after {faults:?}"));
    }
}

#[test]
fn faults_that_all_nodes_have_move_nothing() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let mut simulation = Simulation::new(&mut random);
        simulation.assert_settles(&format!("seed {seed}"));

        let drawn = std::iter::repeat_with(|| Fault::draw(&mut random));
        let faults: Vec<_> = drawn.filter(|fault| fault.is_shared()).take(2).collect();
        for current in [&faults[..1], &faults[..], &faults[1..], &[]] {
            simulation.set_faults(current);
            simulation.run(SECOND * 3 + STEP * random.below(400) as u32);
        }

        simulation.run(SETTLE_TIME);
        assert_eq!(simulation.role_changes, 0, "seed {seed}, with {faults:?}");
    }
}

#[test]
fn a_lone_node_keeps_the_address_while_it_can_receive() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let mut simulation = Simulation::new(&mut random);
        let mut faults = vec![Fault::Dead(1), Fault::Dead(2)];
        simulation.set_faults(&faults);
        simulation.assert_settles(&format!("seed {seed}"));

        let drawn = std::iter::repeat_with(|| Fault::draw(&mut random));
        let can_receive = |fault: &Fault| ![Fault::Dead(0), Fault::Deaf(0)].contains(fault);
        faults.extend(drawn.filter(can_receive).take(2));
        simulation.set_faults(&faults);
        simulation.run(SETTLE_TIME * 2);
        assert_eq!(simulation.role_changes, 0, "seed {seed}, with {faults:?}");
    }
}
