//! Random sequences of changes and faults. `EVENKEEL_ACME_SEEDS=0..500` runs more of them.

use std::collections::BTreeMap;

use evenkeel_test_size::test_size;

use super::faults::{Fault, Injection, REJECTIONS, STEPS, TRANSIENT, VALIDATION_ERRORS};
use super::network::Call;
use super::world::{
    DNS, FILE, FILE_HOST, ON_DEMAND, World, issuer, names, pass, simulate, suspend,
};
use crate::clock::{random, unix_time};
use crate::schedule::{DAY, HOUR, MINUTE};

const EVENTS: usize = 60;
const SHOP: &str = "one.shops.example";
/// Every configuration serves these.
const HOSTS: [&str; 4] = ["a.example", "www.a.example", SHOP, FILE_HOST];
const NAME_LISTS: [&[&str]; 3] = [
    &["a.example", "www.a.example", FILE_HOST],
    &["a.example", "www.a.example", "*.a.example", FILE_HOST],
    &["a.example", "*.a.example", FILE_HOST],
];

#[derive(Debug)]
enum Event {
    Configure(&'static [&'static str]),
    Reload,
    Restart,
    Pause,
    Resume,
    Handshake,
    Suspend(i64),
    Skew(i64),
    Inject(Injection),
    FailValidations(&'static str),
    FailDns,
    Firewall,
    LoseAccounts,
    Repair,
}

#[test]
#[ignore = "takes long"]
fn no_host_loses_a_valid_certificate_and_no_limit_is_exceeded() {
    let seeds =
        std::env::var("EVENKEEL_ACME_SEEDS").unwrap_or_else(|_| test_size("0..2", "0..6").into());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        run(seed);
    }
}

#[test]
fn a_seed_repeats_its_run() {
    assert_eq!(run(1), run(1));
}

fn run(seed: u64) -> Vec<Call> {
    simulate(seed, async |world| {
        let nodes = 1 + seed as usize % 3;
        let lifetime = pick(&[160 * HOUR, 45 * DAY, 90 * DAY]);
        let file_expiry = unix_time() + 30 * DAY;
        world.internet().ca.lifetime = lifetime;
        if let Some(path) = pick(&[None, Some(""), Some("/spare")]) {
            world.issuers = issuer("ca", "", "") + &issuer("spare", path, DNS);
        }
        for _ in 0..nodes {
            world.add_node(&keys(pick(&NAME_LISTS))).await;
        }

        let mut expiries = BTreeMap::new();
        for _ in 0..EVENTS {
            let node = random() as usize % nodes;
            let event = Event::draw(lifetime);
            println!("seed {seed}, {}, node {node}: {event:?}", unix_time());
            event.apply(world, node).await;
            check_continuity(world, nodes, &mut expiries);

            pass(pick(&[0, 1, 1, 2, 3, 10, MINUTE, 15 * MINUTE])).await;
            check_continuity(world, nodes, &mut expiries);
        }

        // Once the faults and the longest back-off are over, every node serves every host.
        Event::Repair.apply(world, 0).await;
        (0..nodes).for_each(|node| world.resume(node));
        pass(15 * MINUTE).await;
        suspend(7 * HOUR);
        world.handshake(0, SHOP).await;
        pass(5 * MINUTE).await;
        for node in 0..nodes {
            for host in HOSTS {
                let has_file = host == FILE_HOST && unix_time() + 20 * DAY < file_expiry;
                assert!(
                    has_file || world.served(node, host).is_some(),
                    "seed {seed}: node {node} lacks {host}"
                );
            }
        }
        world.internet().calls.clone()
    })
}

/// A node may be without a certificate for a host only once the last that it served has expired.
fn check_continuity(world: &World, nodes: usize, expiries: &mut BTreeMap<(usize, &str), i64>) {
    for node in 0..nodes {
        for host in HOSTS {
            if let Some(certificate) = world.served(node, host) {
                expiries.insert((node, host), certificate.not_after());
            } else if let Some(expiry) = expiries.remove(&(node, host)) {
                assert!(expiry <= unix_time(), "node {node} has lost {host}");
            }
        }
    }
}

impl Event {
    fn draw(lifetime: i64) -> Self {
        let inject =
            |fault| Self::Inject(Injection { step: pick(&STEPS), fault, count: pick(&[1, 2, 6]) });
        match random() % 27 {
            0..3 => Self::Configure(pick(&NAME_LISTS)),
            3 => Self::Reload,
            4..6 => Self::Restart,
            6 => Self::Pause,
            7..9 => Self::Resume,
            9..11 => Self::Handshake,
            11..14 => Self::Suspend(lifetime * pick(&[10, 35, 70, 120]) / 100),
            14 => Self::Skew(pick(&[-5 * MINUTE, 0, 5 * MINUTE])),
            15..19 => inject(pick(&TRANSIENT)),
            19..21 => inject(Fault::Problem(400, pick(&REJECTIONS))),
            21 => Self::FailValidations(pick(&VALIDATION_ERRORS)),
            22 => Self::FailDns,
            23 => Self::LoseAccounts,
            24 => Self::Firewall,
            _ => Self::Repair,
        }
    }

    async fn apply(self, world: &mut World, node: usize) {
        match self {
            Self::Configure(list) => world.configure(node, &keys(list)).await,
            Self::Reload => world.reload(node),
            Self::Restart => world.restart(node).await,
            // Nodes that only ever run apart cannot know of each other's failed validations.
            Self::Pause if world.internet().reachable.len() == 1 => {}
            Self::Pause => world.pause(node),
            Self::Resume => world.resume(node),
            Self::Handshake => drop(world.handshake(node, SHOP).await),
            Self::Suspend(seconds) => suspend(seconds),
            Self::Skew(seconds) => world.set_skew(seconds),
            Self::Inject(injection) => world.internet().faults.push(injection),
            Self::FailValidations(error) => world.internet().validation_error = Some(error),
            Self::FailDns => world.internet().dns_failures = u64::MAX,
            Self::Firewall => world.internet().has_firewall = true,
            Self::LoseAccounts => world.internet().ca.accounts.fill(None),
            Self::Repair => {
                let mut internet = world.internet();
                internet.faults.clear();
                internet.validation_error = None;
                internet.dns_failures = 0;
                internet.has_firewall = false;
            }
        }
    }
}

fn keys(list: &[&str]) -> String {
    format!("{}{ON_DEMAND}\n{FILE}", names(list))
}

fn pick<T: Copy>(all: &[T]) -> T {
    all[random() as usize % all.len()]
}
