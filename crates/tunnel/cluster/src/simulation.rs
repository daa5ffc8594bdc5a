//! The real gossip engine and failure detector in virtual time, over a network that loses 5 % of
//! all messages. `EVENKEEL_CLUSTER_NODES` sets the number of nodes. `EVENKEEL_SIM_SEED` sets our
//! seed, which decides the node ids and the sequence of losses. The engine picks its gossip
//! partners with its own random numbers, which cannot be seeded, so the same seed does not replay a
//! run.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_state::{NodeState, Registration};
use evenkeel_types::{AgentId, NodeId, SplitMix64, Weight};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::gossip::engine::{Gossip, GossipIncident, Packet};
use crate::liveness::FailureDetector;
use crate::membership::{Membership, NodeIdentity, NodePhase, NodeReport};
use crate::node::POLL_INTERVAL;
use crate::pace::GossipPace;

mod quiet;

/// What a message costs besides its content: its prefix, TLS, its packet and an acknowledgement.
const OVERHEAD_BYTES: usize = 5 + 22 + 2 * 52;

/// Nodes are known by their ports.
struct Network {
    inboxes: BTreeMap<u16, mpsc::Sender<Packet>>,
    random: SplitMix64,
    /// One side of a partition.
    partitioned: HashSet<u16>,
    /// A suspended node, and the packets queued in its sockets.
    stopped: Option<(u16, Vec<Packet>)>,
    sent_bytes: usize,
    is_lossy: bool,
}

impl Network {
    fn pass(&mut self, from: u16, to: u16, message: Vec<u8>) {
        self.sent_bytes += message.len() + OVERHEAD_BYTES;
        let is_lost = (self.is_lossy && self.random.below(20) == 0)
            || self.partitioned.contains(&from) != self.partitioned.contains(&to);
        match (&mut self.stopped, self.inboxes.get(&to)) {
            (Some((stopped, _)), _) if *stopped == from => {}
            (Some((stopped, waiting)), _) if *stopped == to => {
                waiting.push((address(from), message));
            }
            (_, Some(inbox)) if !is_lost => drop(inbox.try_send((address(from), message))),
            _ => {}
        }
    }
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn active() -> NodeReport {
    NodeReport { phase: NodePhase::Active, ..NodeReport::default() }
}

struct SimulatedCluster {
    network: Arc<Mutex<Network>>,
    nodes: BTreeMap<u16, (Gossip, FailureDetector)>,
    /// A node without an entry never reports that it is idle, like one of version 0.6.
    paces: BTreeMap<u16, GossipPace>,
    begun: Instant,
}

impl SimulatedCluster {
    async fn new() -> Self {
        Self::of_size(
            std::env::var("EVENKEEL_CLUSTER_NODES").map_or(6, |count| count.parse().unwrap()),
        )
        .await
    }

    async fn of_size(size: u16) -> Self {
        let seed: u64 = std::env::var("EVENKEEL_SIM_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("seed {seed}");
        let network = Network {
            inboxes: BTreeMap::new(),
            random: SplitMix64::new(seed),
            partitioned: HashSet::new(),
            stopped: None,
            sent_bytes: 0,
            is_lossy: true,
        };
        let mut world = Self {
            network: Arc::new(Mutex::new(network)),
            nodes: BTreeMap::new(),
            paces: BTreeMap::new(),
            begun: Instant::now(),
        };
        for port in 1..=size {
            world.start(port).await;
        }
        world.run(10.0).await;
        world.assert_converged();
        world
    }

    async fn start(&mut self, port: u16) {
        let network = Arc::clone(&self.network);
        let (inbox, received) = mpsc::channel(4096);
        network.lock().unwrap().inboxes.insert(port, inbox);
        let id = NodeId(network.lock().unwrap().random.next_u64());
        let identity =
            NodeIdentity { id, name: format!("n{port}").parse().unwrap(), address: address(port) };
        let send =
            move |(to, message): Packet| network.lock().unwrap().pass(port, to.port(), message);
        let on_incident = |incident: GossipIncident| panic!("all are honest, but: {incident:?}");
        let mut gossip = Gossip::start(&identity, send, received, on_incident).await.unwrap();
        gossip.publish(&active(), &Arc::default()).await;
        self.nodes.insert(port, (gossip, FailureDetector::default()));
    }

    /// Node 1 is the seed of all.
    async fn run(&mut self, seconds: f64) {
        for _ in 0..Duration::from_secs_f64(seconds).div_duration_f64(POLL_INTERVAL).round() as u32
        {
            sleep(POLL_INTERVAL).await;
            let stopped = self.network.lock().unwrap().stopped.as_ref().map(|(port, _)| *port);
            for (port, (gossip, failure_detector)) in
                self.nodes.iter_mut().filter(|(port, _)| Some(**port) != stopped)
            {
                failure_detector.update(gossip.members().await, |_| false, self.begun.elapsed());
                if let Some(pace) = self.paces.get_mut(port) {
                    let now = self.begun.elapsed();
                    let report = NodeReport { is_idle: pace.is_idle(now), ..active() };
                    gossip.publish(&report, &Arc::default()).await;
                    pace.poll(address(*port), gossip, failure_detector, now);
                }
                if *port != 1 && states(failure_detector, 1) != [NodeState::Active] {
                    gossip.gossip_with(address(1));
                }
            }
        }
    }

    #[track_caller]
    fn assert_observed_state(&self, port: u16, expected: &[NodeState]) {
        for (by, (_, failure_detector)) in self.nodes.iter().filter(|(by, _)| **by != port) {
            assert_eq!(
                states(failure_detector, port),
                expected,
                "{port} as {by} sees it after {:?}",
                self.begun.elapsed()
            );
        }
    }

    #[track_caller]
    fn assert_converged(&self) {
        for (by, (_, failure_detector)) in &self.nodes {
            // One pass over the nodes for all ports; `assert_observed_state` would make one for
            // each.
            let mut seen = BTreeMap::<u16, Vec<NodeState>>::new();
            for (entry, state) in failure_detector.nodes() {
                seen.entry(entry.member.identity.address.port()).or_default().push(state);
            }
            for port in self.nodes.keys().filter(|port| *port != by) {
                let states = seen.remove(port).unwrap_or_default();
                assert_eq!(
                    states,
                    [NodeState::Active],
                    "{port} as {by} sees it after {:?}",
                    self.begun.elapsed()
                );
            }
        }
    }
}

fn states(failure_detector: &FailureDetector, port: u16) -> Vec<NodeState> {
    failure_detector
        .nodes()
        .filter(|(entry, _)| entry.member.identity.address.port() == port)
        .map(|(_, state)| state)
        .collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_change_reaches_all_within_a_second() {
    let mut world = SimulatedCluster::new().await;
    for count in [2_000, 1] {
        let of = |id| Registration {
            has_ports: false,
            kind: evenkeel_types::AgentKind::Unknown,
            endpoint: format!("e{id}").parse().unwrap(),
            name: None,
            weight: Weight::ONE,
            tunnels: 1,
        };
        let agents = Arc::new((0..count).map(|id| (AgentId(id), of(id))).collect());
        world.nodes.get_mut(&1).unwrap().0.publish(&active(), &agents).await;
        world.run(1.0).await;
        assert!(world.nodes.values().skip(1).all(|(_, failure_detector)| {
            failure_detector.nodes().any(|(entry, _)| entry.member.agents == agents)
        }));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_dead_node_is_unreachable_and_then_forgotten() {
    let mut world = SimulatedCluster::new().await;
    world.nodes.remove(&2);
    let died = Instant::now();
    while world
        .nodes
        .values()
        .any(|(_, failure_detector)| states(failure_detector, 2) != [NodeState::Unreachable])
    {
        world.run(0.1).await;
        assert!(died.elapsed() < Duration::from_secs(3));
    }
    println!("all have noticed after {:?}", died.elapsed());
    for (second, seen) in
        [(3.0, &[NodeState::Unreachable][..]), (57.6, &[NodeState::Unreachable]), (61.6, &[])]
    {
        world.run(second - died.elapsed().as_secs_f64()).await;
        world.assert_observed_state(2, seen);
        world.assert_converged();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn process_suspended_for_70_seconds_does_not_revive_a_dead_node() {
    let mut world = SimulatedCluster::new().await;
    world.network.lock().unwrap().stopped = Some((3, Vec::new()));
    world.run(2.0).await;
    world.nodes.remove(&2);
    world.run(68.0).await;
    // A new node has no history that could protect it.
    world.start(1000).await;
    let (port, waiting) = world.network.lock().unwrap().stopped.take().unwrap();
    waiting
        .into_iter()
        .for_each(|(from, message)| world.network.lock().unwrap().pass(from.port(), port, message));
    for _ in 0..100 {
        world.run(0.1).await;
        world.assert_observed_state(2, &[]);
    }
    world.assert_converged();
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_partition_of_90_seconds_heals() {
    let mut world = SimulatedCluster::new().await;
    world.network.lock().unwrap().partitioned = [2, 3].into();
    world.run(90.0).await;
    assert_eq!(world.nodes[&2].1.nodes().count(), 1);
    world.network.lock().unwrap().partitioned.clear();
    world.run(5.0).await;
    world.assert_converged();
}

#[tokio::test(start_paused = true)]
async fn restarted_node_replaces_its_old_entry() {
    let mut world = SimulatedCluster::new().await;
    world.start(2).await;
    world.run(5.0).await;
    world.assert_converged();
    assert_eq!(states(&world.nodes[&2].1, 2), []);
}
