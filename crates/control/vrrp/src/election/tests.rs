//! Each transition of one node, and simulated networks of several.

use super::*;
use evenkeel_types::SplitMix64;

const SECOND: Duration = Duration::from_secs(1);
const CONFIG: ElectionConfig =
    ElectionConfig { version: Version::V3, priority: 100, preempt: true, interval: SECOND };
const FULL: Score = Score { value: 1, full: 1 };
const NONE: Score = Score { value: 0, full: 1 };

fn advertisement(priority: u8) -> PeerAdvertisement {
    PeerAdvertisement { priority, interval: SECOND, is_higher: false }
}

fn active() -> (Election, Duration) {
    let mut node = Election::new(CONFIG, FULL, Duration::ZERO);
    let now = node.due();
    assert_eq!(node.poll(now).change, Some((ElectionRole::Active, Reason::PeerSilent)));
    (node, now)
}

#[test]
fn a_backup_waits_for_three_intervals_and_longer_the_lower_its_priority() {
    for (priority, due) in [(254, 3_007), (100, 3_609), (1, 3_996)] {
        let node = Election::new(ElectionConfig { priority, ..CONFIG }, FULL, Duration::ZERO);
        assert_eq!(node.due().as_millis(), due, "{priority}");
    }
    let mut owner =
        Election::new(ElectionConfig { priority: PRIORITY_OWNER, ..CONFIG }, FULL, Duration::ZERO);
    assert_eq!(owner.poll(Duration::ZERO).advertise, Some(PRIORITY_OWNER), "it does not wait");
}

#[test]
fn backup_defers_to_a_higher_priority_and_preempts_a_lower_one() {
    let later = Duration::from_millis(3000);
    for (preempt, theirs, waits) in [
        (true, 101, true),
        (true, 100, true),
        (true, 99, false),
        (false, 99, true),
        (false, PRIORITY_UNFIT, false),
    ] {
        let mut node = Election::new(ElectionConfig { preempt, ..CONFIG }, FULL, Duration::ZERO);
        let before = node.due();
        assert_eq!(
            node.handle_advertisement(advertisement(theirs), later),
            ElectionAction::default()
        );
        assert_eq!(node.due() > before, waits, "preempt {preempt}, {theirs}");
    }
    let mut node = Election::new(CONFIG, FULL, Duration::ZERO);
    node.handle_advertisement(advertisement(PRIORITY_RESIGN), SECOND);
    assert_eq!(node.due().as_millis(), 1609, "after a goodbye it only waits for better ones");
}

#[test]
fn active_node_yields_to_a_higher_priority_and_responds_to_a_lower_one() {
    for (priority, is_higher, stays) in [
        (101, false, false),
        (100, true, false),
        (100, false, true),
        (99, true, true),
        (PRIORITY_RESIGN, true, true),
    ] {
        let (mut node, now) = active();
        let step = node
            .handle_advertisement(PeerAdvertisement { is_higher, ..advertisement(priority) }, now);
        let expected = match stays {
            true => ElectionAction { advertise: Some(100), change: None },
            false => ElectionAction {
                advertise: None,
                change: Some((ElectionRole::Backup, Reason::PeerPreferred)),
            },
        };
        assert_eq!(step, expected, "{priority}, higher: {is_higher}");
    }
}

#[test]
fn a_link_flap_delays_a_take_over_but_no_advertisement() {
    let mut backup = Election::new(CONFIG, FULL, Duration::ZERO);
    backup.handle_link_flap(3 * SECOND);
    assert_eq!(backup.due().as_millis(), 6_609);
    let (mut node, now) = active();
    node.handle_link_flap(now);
    assert_eq!(node.due(), now + SECOND);
}

#[test]
fn an_active_node_with_a_fault_only_lowers_its_priority() {
    let (mut node, now) = active();
    node.set_score(NONE, Preemption::default(), now);
    assert_eq!(node.poll(now), ElectionAction { advertise: Some(PRIORITY_UNFIT), change: None });

    node.set_score(FULL, Preemption::default(), now);
    assert_eq!(node.poll(now), ElectionAction { advertise: Some(100), change: None });
}

#[test]
fn a_backup_without_preemption_replaces_only_a_node_that_serves_less() {
    for (priority, value, theirs, preempts) in [
        (100, 3, 3, true),
        (100, 3, 50, false),
        (100, 2, 3, false),
        (100, 2, 2, true),
        (20, 3, 3, false),
    ] {
        let config = ElectionConfig { priority, preempt: false, ..CONFIG };
        let mut node = Election::new(config, Score { value, full: 3 }, Duration::ZERO);
        node.handle_advertisement(advertisement(theirs), SECOND);
        assert_eq!(node.due() <= SECOND * 2, preempts, "{priority}, {value}, {theirs}");
    }
}

#[test]
fn shared_faults_that_follow_each_other_move_nothing() {
    let score = |value| Score { value, full: 3 };
    let mut backup = Election::new(CONFIG, score(3), Duration::ZERO);

    // The backup notices each loss four seconds after the active node.
    for second in 0..30 {
        let now = SECOND * second;
        let value_at = |second: u32| 3 - (second / 3).min(3) as u8;
        backup.set_score(score(value_at(second.saturating_sub(4))), CAREFUL, now);
        assert_eq!(backup.poll(now), ElectionAction::default(), "{second}");
        backup.handle_advertisement(advertisement(score(value_at(second)).priority(100)), now);
    }
}

#[test]
fn giving_up_after_a_reload_to_a_longer_interval_lets_the_backup_win() {
    let slow = ElectionConfig { interval: 10 * SECOND, ..CONFIG };
    let (mut node, now) = active();
    let mut backup = Election::new(slow, FULL, Duration::ZERO);
    node.apply(slow);
    node.give_up(now);
    backup.handle_advertisement(advertisement(PRIORITY_RESIGN), now);
    assert!(backup.due() < node.due(), "it would take the addresses back");
}

#[test]
fn node_that_gave_up_does_not_preempt_a_working_one() {
    let (mut node, now) = active();
    assert_eq!(node.give_up(now).change, Some((ElectionRole::Backup, Reason::GivenUp)));
    for tick in 1..20 {
        let now = now + SECOND * tick;
        node.handle_advertisement(advertisement(50), now);
        assert_eq!(node.poll(now), ElectionAction::default());
    }
    let due = node.due();
    assert_eq!(node.poll(due).change, Some((ElectionRole::Active, Reason::PeerSilent)));
}

#[test]
fn a_give_up_needs_a_successor_but_a_stop_does_not() {
    let left = Some((ElectionRole::Backup, Reason::GivenUp));

    let (mut node, now) = active();
    node.hand_over(Reason::GivenUp, false, now);
    assert_eq!(node.poll(node.due()), ElectionAction { advertise: Some(100), change: None });
    assert!(!node.has_given_up());

    node.hand_over(Reason::GivenUp, false, node.due());
    assert_eq!(node.handle_advertisement(advertisement(50), node.due()).change, left);

    let (mut node, now) = active();
    node.hand_over(Reason::GivenUp, true, now);
    assert_eq!(node.poll(node.due()).change, left);
}

#[test]
fn a_node_that_is_out_of_service_never_holds_the_addresses() {
    let (mut node, now) = active();
    let step = node.set_availability(Availability::OutOfService, now);
    assert_eq!(step.change, Some((ElectionRole::Backup, Reason::Unfit)));
    for _ in 0..10 {
        assert_eq!(node.poll(node.due()), ElectionAction::default());
    }

    node.set_availability(Availability::Available, node.due());
    assert_eq!(node.poll(node.due()).change, Some((ElectionRole::Active, Reason::PeerSilent)));
}

#[test]
fn a_deaf_node_resigns_at_once_but_keeps_the_addresses_through_a_short_pause() {
    let (mut node, since) = active();
    let now = since + SECOND * 10;
    assert_eq!(node.set_availability(Availability::Deaf, now).advertise, Some(PRIORITY_RESIGN));
    assert_eq!(node.poll(now + SECOND * 4), ElectionAction::default());
    node.set_availability(Availability::Available, now + SECOND * 4);
    assert_eq!(node.poll(node.due()), ElectionAction { advertise: Some(100), change: None });

    node.set_availability(Availability::Deaf, node.due());
    assert_eq!(node.poll(node.due()).change, Some((ElectionRole::Backup, Reason::Unfit)));
}

/// Nodes on one network, which loses and delays messages, and may be partitioned.
struct Network {
    nodes: Vec<Election>,
    /// Delivery time, receiver, sender and priority.
    in_flight: Vec<(Duration, usize, usize, u8)>,
    random: SplitMix64,
    is_split: bool,
    is_lossy: bool,
    now: Duration,
}

impl Network {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let count = 2 + random.next_u64() as usize % 3;
        let election_config = |random: &mut SplitMix64| ElectionConfig {
            priority: 2 + (random.next_u64() % 250) as u8,
            ..CONFIG
        };
        let nodes = (0..count)
            .map(|_| Election::new(election_config(&mut random), FULL, Duration::ZERO))
            .collect();
        Self {
            nodes,
            in_flight: Vec::new(),
            random,
            is_split: false,
            is_lossy: false,
            now: Duration::ZERO,
        }
    }

    fn send(&mut self, from: usize, step: &ElectionAction) {
        let Some(priority) = step.advertise else { return };
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            let is_cut = self.is_split && (to == 0) != (from == 0);
            let is_lost = self.is_lossy && self.random.below(4) == 0;
            if !is_cut && !is_lost {
                let delay = Duration::from_micros(self.random.next_u64() % 20_000);
                self.in_flight.push((self.now + delay, to, from, priority));
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let arrival = self.in_flight.iter().enumerate().min_by_key(|(_, message)| message.0);
            let due = self.nodes.iter().enumerate().min_by_key(|(_, node)| node.due());
            let (Some((who, node)), arrival) = (due, arrival.map(|(at, message)| (at, message.0)))
            else {
                return;
            };
            match arrival {
                Some((at, when)) if when <= node.due() && when <= end => {
                    let (when, to, from, priority) = self.in_flight.swap_remove(at);
                    self.now = self.now.max(when);
                    let message =
                        PeerAdvertisement { is_higher: from > to, ..advertisement(priority) };
                    let step = self.nodes[to].handle_advertisement(message, self.now);
                    self.send(to, &step);
                }
                _ if node.due() <= end => {
                    self.now = self.now.max(node.due());
                    let step = self.nodes[who].poll(self.now);
                    self.send(who, &step);
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn active(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|node| self.nodes[*node].role() == ElectionRole::Active)
            .collect()
    }

    /// There is one active node, and none has a higher priority.
    #[track_caller]
    fn assert_settled(&self, when: &str) {
        let active = self.active();
        let best = self.nodes.iter().map(Election::priority).max();
        assert_eq!(active.len(), 1, "{when}: {:?}", self.nodes);
        assert_eq!(Some(self.nodes[active[0]].priority()), best, "{when}: {:?}", self.nodes);
    }
}

#[test]
fn whatever_happens_the_best_node_is_soon_the_only_active_one() {
    for seed in 0..256 {
        let mut network = Network::new(seed);
        network.run(SECOND * 5);
        network.assert_settled(&format!("seed {seed}, at the start"));
        for _ in 0..10 {
            let node = network.random.next_u64() as usize % network.nodes.len();
            let what = network.random.next_u64() % 4;
            let now = network.now;
            match what {
                0 => network.is_split = true,
                1 => network.is_lossy = true,
                2 => network.nodes[node].set_score(NONE, Preemption::default(), now),
                _ => network.nodes[node].set_score(FULL, Preemption::default(), now),
            }
            let time = Duration::from_millis(network.random.next_u64() % 8000);
            network.run(time);
            assert!(
                network.is_split || network.is_lossy || network.active().len() <= 2,
                "seed {seed}"
            );
        }
        (network.is_split, network.is_lossy) = (false, false);
        network.run(SECOND * 10);
        network.assert_settled(&format!("seed {seed}, at the end"));
    }
}

const CAREFUL: Preemption = Preemption {
    is_blocked: false,
    may_serve_less: false,
    has_better_backup: false,
    delay: Duration::from_secs(5),
};

#[test]
fn the_addresses_stay_if_all_nodes_lose_and_regain_their_targets_within_the_delay() {
    for seed in 0..64 {
        let mut network = Network::new(seed);
        network.nodes.iter_mut().for_each(|node| node.set_score(FULL, CAREFUL, Duration::ZERO));
        network.run(SECOND * 10);
        let active = network.active();
        let assert_stays = |network: &mut Network, tenths| {
            for _ in 0..tenths {
                network.run(SECOND / 10);
                assert_eq!(network.active(), active, "seed {seed}");
            }
        };

        for score in [NONE, FULL] {
            for node in 0..network.nodes.len() {
                network.nodes[node].set_score(score, CAREFUL, network.now);
                assert_stays(&mut network, 15);
            }
            assert_stays(&mut network, 300);
        }

        network.nodes[active[0]].set_score(NONE, CAREFUL, network.now);
        network.run(SECOND * 8);
        network.assert_settled(&format!("seed {seed}"));
    }
}

#[test]
fn a_backup_that_knows_nothing_of_its_targets_replaces_only_a_silent_node() {
    let mut node = Election::new(CONFIG, FULL, Duration::ZERO);
    node.set_score(FULL, Preemption { is_blocked: true, ..CAREFUL }, Duration::ZERO);
    for tick in 0..20 {
        assert_eq!(node.poll(SECOND * tick), ElectionAction::default());
        node.handle_advertisement(advertisement(PRIORITY_UNFIT), SECOND * tick);
    }

    assert!(node.is_challenging());
    assert_eq!(node.due().as_millis(), 22_609);
}

#[test]
fn a_node_without_targets_offers_the_addresses_once() {
    let (mut node, now) = active();
    node.set_score(NONE, CAREFUL, now);

    let sent: Vec<_> = (0..60).filter_map(|_| node.poll(node.due()).advertise).collect();
    assert_eq!(sent.iter().filter(|priority| **priority == PRIORITY_RESIGN).count(), 1);
    assert_eq!(node.role(), ElectionRole::Active);
}
