//! The claim protocol on five nodes, with seeded delays, crashes and partitions. As in the exchange,
//! a grant carries the certificate if its sender has one.

use std::collections::{BTreeMap, VecDeque};

use evenkeel_types::SplitMix64;

use super::claims::{Claims, Output, Signal};

const NODES: usize = 5;
const KEY: &str = "a.test";

#[derive(Default)]
struct World {
    nodes: Vec<Claims>,
    is_owner: [bool; NODES],
    has_certificate: [bool; NODES],
    /// By sender and receiver. A link's number is the index of its other end.
    links: BTreeMap<(usize, usize), VecDeque<(Signal, bool)>>,
    issued: u32,
}

impl World {
    fn new(
        random: &mut SplitMix64,
        is_linked: impl Fn(usize, usize) -> bool,
    ) -> (Self, [u64; NODES]) {
        let ids = [(); NODES].map(|()| random.next_u64());
        let mut world = Self { nodes: ids.map(Claims::new).into(), ..Self::default() };
        world.rewire(&ids, is_linked);
        (world, ids)
    }

    fn rewire(&mut self, ids: &[u64; NODES], is_linked: impl Fn(usize, usize) -> bool) {
        for (from, to) in (0..NODES)
            .flat_map(|from| (0..NODES).map(move |to| (from, to)))
            .filter(|(from, to)| from != to)
        {
            match (is_linked(from, to), self.links.contains_key(&(from, to))) {
                (true, false) => {
                    self.links.insert((from, to), VecDeque::new());
                    self.nodes[from].handle_connected(to as u64, ids[to]);
                }
                (false, true) => {
                    self.links.remove(&(from, to));
                    self.nodes[from].handle_disconnected(to as u64);
                }
                _ => {}
            }
        }
        (0..NODES).for_each(|node| self.flush(node));
    }

    fn flush(&mut self, node: usize) {
        for output in std::mem::take(&mut self.nodes[node].outputs) {
            match output {
                Output::Send(to, _, signal) => {
                    self.links.get_mut(&(node, to as usize)).into_iter().for_each(|queue| {
                        queue.push_back((signal.clone(), self.has_certificate[node]));
                    });
                }
                Output::Decided(_, is_won) => self.is_owner[node] = is_won,
            }
        }
    }

    /// One node claims or finishes, or one message arrives.
    fn step(&mut self, random: &mut SplitMix64, is_alive: impl Fn(usize) -> bool) {
        let [node, from, choice] =
            [NODES, NODES, 40].map(|limit| random.next_u64() as usize % limit);
        match choice {
            _ if !is_alive(node) => {}
            0 if self.is_owner[node] => {
                self.issued += u32::from(!self.has_certificate[node]);
                // The owner replicates before it releases.
                self.has_certificate[node] = true;
                self.links
                    .keys()
                    .filter(|link| link.0 == node)
                    .for_each(|link| self.has_certificate[link.1] |= link.1 % 2 == 0);
                self.is_owner[node] = false;
                self.nodes[node].release(KEY);
            }
            1 if !self.has_certificate[node] => drop(self.nodes[node].claim(KEY)),
            _ => {
                if let Some((signal, has_certificate)) =
                    self.links.get_mut(&(from, node)).and_then(VecDeque::pop_front)
                {
                    self.has_certificate[node] |=
                        has_certificate && matches!(signal, Signal::Grant { .. });
                    self.nodes[node].handle(from as u64, KEY, &signal);
                }
            }
        }
        self.flush(node);
    }

    fn owners(&self, among: impl Fn(usize) -> bool) -> usize {
        (0..NODES).filter(|node| among(*node) && self.is_owner[*node]).count()
    }
}

#[test]
fn connected_nodes_and_those_with_a_common_peer_issue_one_certificate() {
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let (mut world, _) = World::new(&mut random, |from, to| seed % 2 == 0 || from * to == 0);
        for _ in 0..30_000 {
            world.step(&mut random, |_| true);
            assert!(world.owners(|_| true) <= 1, "seed {seed}");
            if world.has_certificate == [true; NODES] {
                break;
            }
        }
        assert_eq!((world.issued, world.has_certificate), (1, [true; NODES]), "seed {seed}");
    }
}

#[test]
fn each_side_of_a_partition_issues_at_most_one_and_a_dead_owner_is_replaced() {
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let (mut world, ids) = World::new(&mut random, |_, _| true);
        (0..random.next_u64() % 600).for_each(|_| world.step(&mut random, |_| true));
        let sides = random.next_u64();
        let side = |node: usize| sides >> node & 1;
        // In every third run, one side is dead.
        let is_alive = |node: usize| seed % 3 != 0 || side(node) == side(0);
        world.rewire(&ids, |from, to| side(from) == side(to));
        for _ in 0..30_000 {
            world.step(&mut random, is_alive);
            assert!(
                [0, 1].iter().all(|one| world.owners(|node| side(node) == *one) <= 1),
                "seed {seed}"
            );
            if (0..NODES).all(|node| world.has_certificate[node] || !is_alive(node)) {
                break;
            }
        }
        assert!(
            world.issued <= 2
                && (0..NODES).all(|node| world.has_certificate[node] || !is_alive(node)),
            "seed {seed}"
        );
    }
}
