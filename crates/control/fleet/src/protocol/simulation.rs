//! A fleet in virtual time, with good and bad changes, kills, partitions and restores of etcd.
//!
//! The nodes take their decisions with the product's state machines. Their I/O, etcd and the clients
//! are models. `EVENKEEL_FLEET_SEEDS=0..5000` chooses other seeds.

mod clients;
mod etcd;
mod node;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use evenkeel_admin_api::FleetChangeState;
use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;

use self::clients::{Clients, FAULTS, fault_of};
use self::etcd::Etcd;
use self::node::Node;
use super::proposal::{check_no_trial, first_node};
use super::trial::Decision;
use crate::records::Proposal;

const TICK: Duration = Duration::from_millis(250);
const CHAOS_TIME: Duration = Duration::from_secs(400);
/// Enough for a lease to expire, and for two trials.
const SETTLE_TIME: Duration = Duration::from_secs(160);

struct World {
    seed: u64,
    random: SplitMix64,
    now: Duration,
    clients: Clients,
    etcd: Etcd,
    backup: Etcd,
    nodes: Vec<Node>,
    /// A withdrawn change that the operator applies again at once.
    repeated: Option<String>,
}

/// How often each kind of event has happened.
type Counts = BTreeMap<String, u64>;

impl World {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let etcd = Etcd::new("0 none");
        let nodes =
            (0..2 + random.below(4)).map(|index| Node::new(index, &etcd, &mut random)).collect();
        let clients = Clients::new(&mut random);
        Self {
            seed,
            random,
            now: Duration::ZERO,
            clients,
            backup: etcd.clone(),
            etcd,
            nodes,
            repeated: None,
        }
    }

    fn run(mut self, counts: &mut Counts) {
        while self.now < CHAOS_TIME {
            self.disturb(counts);
            if self.repeated.is_some() || self.random.below(60) == 0 {
                self.propose();
            }
            self.tick(counts);
        }

        let documents = self.nodes.iter().map(|node| node.document.written_ms);
        let latest_ms = documents.max().unwrap();
        while self.now < CHAOS_TIME + SETTLE_TIME {
            self.tick(counts);
        }

        let stored = self.etcd.document.clone().unwrap();
        assert!(stored.written_ms >= latest_ms, "seed {}: a change was lost", self.seed);
        assert!(check_no_trial(&self.etcd.read()).is_ok(), "seed {}: a trial is stuck", self.seed);
        for node in &self.nodes {
            assert_eq!(node.served(), stored.config, "seed {}: {} differs", self.seed, node.name);
        }
    }

    fn disturb(&mut self, counts: &mut Counts) {
        let index = self.random.below(self.nodes.len() as u64) as usize;
        let until = self.now + Duration::from_secs(self.random.below(20));

        let event = match self.random.below(1_200) {
            0..3 => {
                self.nodes[index].kill(until);
                "kills"
            }
            3..6 => {
                self.nodes[index].cut_off_until = until;
                "partitions"
            }
            6..8 => {
                self.backup = self.etcd.clone();
                "backups"
            }
            8 => {
                self.etcd = self.backup.restored(self.now);
                "restores"
            }
            9 => {
                self.etcd = Etcd::default();
                "losses of all keys"
            }
            _ => return,
        };
        *counts.entry(event.to_owned()).or_default() += 1;
    }

    fn propose(&mut self) {
        let index = self.random.below(self.nodes.len() as u64) as usize;
        let asked = &mut self.nodes[index];
        if !asked.is_connected(self.now) {
            return;
        }

        asked.sync(&mut self.etcd);
        let Ok(()) = check_no_trial(&self.etcd.read()) else { return };
        let Ok((node, lease)) = first_node(&self.etcd.members, &asked.name, None) else { return };

        let id = self.random.next_u64().to_string();
        let fault =
            FAULTS.get(self.random.below(3 * FAULTS.len() as u64) as usize).unwrap_or(&"none");
        self.etcd.proposal = Some(Proposal {
            config: self.repeated.take().unwrap_or_else(|| format!("{id} {fault}")),
            id,
            node,
            lease,
            base_id: asked.document.config_id.clone(),
            changes: Vec::new(),
            trial_ms: 10_000,
            state: FleetChangeState::Trial,
            revision: asked.document.revision,
            message: String::new(),
        });
    }

    fn tick(&mut self, counts: &mut Counts) {
        self.now += TICK;
        self.etcd.expire_leases(self.now);
        self.clients.tick(&mut self.random);

        for node in &mut self.nodes {
            let ended = node.tick(&mut self.etcd, &self.clients, &mut self.random, self.now);
            let Some((config, decision)) = ended else { continue };

            let event = match (fault_of(&config), decision) {
                ("none", Decision::Pass(_)) => "good, passed",
                ("none", Decision::Withdraw(why)) => {
                    println!("seed {}: a good change was withdrawn: {why}", self.seed);
                    "good, withdrawn"
                }
                (fault, Decision::Pass(figures)) => {
                    panic!(
                        "seed {}: {fault} has passed with {:?}: {figures}",
                        self.seed, self.clients
                    )
                }
                (fault, Decision::Withdraw(_)) => {
                    self.repeated = (self.random.below(2) == 0).then(|| config.clone());
                    fault
                }
            };
            *counts.entry(event.to_owned()).or_default() += 1;
        }
    }
}

fn simulate(seeds: Range<u64>) {
    let mut counts = Counts::new();
    for seed in seeds {
        World::new(seed).run(&mut counts);
    }
    println!("{counts:#?}");

    for event in FAULTS.iter().chain(&["kills", "partitions", "restores"]) {
        assert!(counts.contains_key(*event), "no seed has {event}");
    }
    let withdrawn = counts.get("good, withdrawn").unwrap_or(&0);
    assert!(100 * withdrawn <= counts["good, passed"] + withdrawn);
}

#[test]
fn bad_changes_are_withdrawn_good_ones_pass_and_all_nodes_converge() {
    simulate(0..20);
}

#[test]
#[ignore = "takes long"]
fn the_same_holds_for_many_seeds() {
    let seeds = std::env::var("EVENKEEL_FLEET_SEEDS")
        .unwrap_or_else(|_| test_size("20..40", "20..100").to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    simulate(first.parse().unwrap()..end.parse().unwrap());
}
