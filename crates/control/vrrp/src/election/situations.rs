//! Ordinary situations of a pair, in virtual time. Each guards against a rule that damps moves, and
//! so delays or prevents a failover. Times count from when a node notices an event.

use std::time::Duration;

use self::Event::*;
use super::*;
use crate::score::Tally;

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);
/// The delay with the default interval of probes.
const DELAY: Duration = Duration::from_millis(2800);
/// A better backup has taken over within this many seconds.
const FAILOVER_SECONDS: u32 = 6;

/// The node that is active at first.
const A: usize = 0;
const B: usize = 1;

#[derive(Debug, Clone, Copy)]
struct Setup {
    priorities: [u8; 2],
    preempt: bool,
    pools: u32,
    /// How many of the pools are lost on both nodes from the start.
    dead: u32,
    has_check: bool,
    /// The size of the group. All members track the same things.
    routers: u32,
}

const PLAIN: Setup = Setup {
    priorities: [150, 100],
    preempt: true,
    pools: 1,
    dead: 0,
    has_check: false,
    routers: 1,
};

#[derive(Debug, Clone, Copy)]
enum Event {
    Wait(u32),
    /// The node has lost this many pools besides the dead ones.
    Lost(usize, u32),
    /// The node has forgotten the loss of a pool that it cannot test.
    Unproven(usize),
    /// An edit leaves the node with this many pools.
    Pools(usize, u32),
    CheckFails(usize, bool),
    /// The node's port on the switch is blocked.
    Blocked(usize, bool),
    GiveUp(usize),
    Kill(usize),
    /// A new process starts as a backup, and inherits a give-up.
    Start(usize),
}

struct Node {
    election: Election,
    pools: u32,
    lost: u32,
    is_unproven: bool,
    check_fails: bool,
    is_blocked: bool,
    is_running: bool,
}

struct Pair {
    setup: Setup,
    nodes: [Node; 2],
    now: Duration,
    takeovers: u32,
    /// How often a node has sent priority 0.
    resignations: u32,
}

impl Setup {
    fn election(self, node: usize, now: Duration) -> Election {
        let config = ElectionConfig {
            version: Version::V3,
            priority: self.priorities[node],
            preempt: self.preempt,
            interval: SECOND,
        };
        Election::new(config, Tally::default().score(), now)
    }

    fn score(self, pools: u32, lost: u32, check_fails: bool) -> Score {
        let mut tally = Tally::default();
        for _ in 0..self.routers {
            (0..pools).for_each(|pool| tally.pools.count(pool >= self.dead + lost));
            if self.has_check {
                tally.checks.count(!check_fails);
            }
            tally.routers.count(true);
        }
        tally.score()
    }
}

impl Pair {
    /// A pair in which `A` has been active for a while.
    fn new(setup: Setup) -> Self {
        let nodes = [A, B].map(|node| Node {
            election: setup.election(node, Duration::ZERO),
            pools: setup.pools,
            lost: 0,
            is_unproven: false,
            check_fails: false,
            is_blocked: false,
            is_running: node == A,
        });

        let now = Duration::ZERO;
        let mut pair = Self { setup, nodes, now, takeovers: 0, resignations: 0 };
        pair.play(&[Wait(5), Start(B), Wait(20)]);
        assert_eq!(pair.holders(), [A], "{setup:?}");
        pair.takeovers = 0;
        pair
    }

    fn play(&mut self, events: &[Event]) {
        for event in events {
            match *event {
                Wait(seconds) => {
                    let end = self.now + SECOND * seconds;
                    while self.now < end {
                        self.now += STEP;
                        self.step(A);
                        self.step(B);
                    }
                }
                Lost(node, lost) => self.nodes[node].lost = lost,
                Unproven(node) => (self.nodes[node].lost, self.nodes[node].is_unproven) = (0, true),
                Pools(node, pools) => self.nodes[node].pools = pools,
                CheckFails(node, fails) => self.nodes[node].check_fails = fails,
                Blocked(node, is_blocked) => self.nodes[node].is_blocked = is_blocked,
                GiveUp(node) => {
                    let action = self.nodes[node].election.hand_over(false, self.now);
                    self.carry_out(node, action);
                }
                Kill(node) => self.nodes[node].is_running = false,
                Start(node) => {
                    let mut election = self.setup.election(node, self.now);
                    if self.nodes[node].election.has_given_up() {
                        election.give_up(self.now);
                    }
                    self.nodes[node].election = election;
                    self.nodes[node].is_running = true;
                }
            }
        }
    }

    fn step(&mut self, own: usize) {
        let node = &mut self.nodes[own];
        if !node.is_running {
            return;
        }

        let score = self.setup.score(node.pools, node.lost, node.check_fails);
        let preemption =
            Preemption { is_blocked: false, is_unproven: node.is_unproven, delay: DELAY };
        node.election.set_score(score, preemption, self.now);

        let availability =
            if node.is_blocked { Availability::Deaf } else { Availability::Available };
        let actions =
            [node.election.set_availability(availability, self.now), node.election.poll(self.now)];
        for action in actions {
            self.carry_out(own, action);
        }
    }

    fn carry_out(&mut self, own: usize, action: ElectionAction) {
        self.takeovers += u32::from(matches!(action.change, Some((ElectionRole::Active, _))));
        let Some(priority) = action.advertise else { return };
        if priority == PRIORITY_RESIGN {
            self.resignations += 1;
        }

        if self.nodes.iter().all(|node| node.is_running && !node.is_blocked) {
            let advertisement =
                PeerAdvertisement { priority, interval: SECOND, is_higher: own == B };
            let response =
                self.nodes[1 - own].election.handle_advertisement(advertisement, self.now);
            self.carry_out(1 - own, response);
        }
    }

    fn holders(&self) -> Vec<usize> {
        let holds = |node: &Node| node.is_running && node.election.role() == ElectionRole::Active;
        [A, B].into_iter().filter(|node| holds(&self.nodes[*node])).collect()
    }

    /// Asserts that only `holder` is active after `seconds`, and that it stays so.
    #[track_caller]
    fn assert_settles(&mut self, holder: usize, seconds: u32, name: &str) {
        self.play(&[Wait(seconds)]);
        assert_eq!(self.holders(), [holder], "{name}");

        let takeovers = self.takeovers;
        self.play(&[Wait(30)]);
        assert_eq!((self.holders(), self.takeovers), (vec![holder], takeovers), "{name}");
    }
}

#[test]
fn a_fault_of_the_active_node_moves_the_address_with_any_priorities_and_dead_sites() {
    let low = Setup { priorities: [100, 10], ..PLAIN };
    let both_low = Setup { priorities: [20, 10], ..PLAIN };
    let ten = Setup { pools: 10, has_check: true, ..PLAIN };

    for (setup, fault) in [
        (Setup { pools: 2, ..low }, Lost(A, 1)),
        (Setup { has_check: true, ..low }, CheckFails(A, true)),
        (Setup { pools: 3, dead: 1, ..both_low }, Lost(A, 1)),
        (Setup { dead: 1, routers: 2, ..ten }, Lost(A, 7)),
        (Setup { dead: 2, routers: 2, ..ten }, Lost(A, 6)),
        (Setup { dead: 3, ..ten }, Lost(A, 5)),
        (Setup { dead: 3, ..ten }, Lost(A, 1)),
        (Setup { dead: 1, ..ten }, CheckFails(A, true)),
    ] {
        let mut pair = Pair::new(setup);
        pair.play(&[fault]);
        pair.assert_settles(B, FAILOVER_SECONDS, &format!("{fault:?} with {setup:?}"));
    }
}

#[test]
fn earlier_events_do_not_delay_a_failover() {
    let four = Setup { pools: 4, has_check: true, ..PLAIN };
    let crash = [Lost(A, 1), Lost(B, 1), Wait(9), Lost(A, 0), Lost(B, 0), Wait(9)];
    let flap = [Lost(B, 1), Wait(9), Lost(B, 0), Wait(9)];
    let failed_check = [CheckFails(B, true), Wait(2), CheckFails(B, false), Wait(12)];
    let removal = [Pools(B, 3), Pools(A, 3), Wait(3)];
    let outage = [Lost(A, 1), Lost(B, 1), Wait(15)];
    let lone_outage = [Kill(B), Lost(A, 1), Wait(45)];

    for (name, setup, history, last) in [
        ("the application has crashed five times", PLAIN, crash.repeat(5), Lost(A, 1)),
        ("a site has flapped on the backup", four, flap.repeat(5), Lost(A, 1)),
        ("the backup's check has flapped", four, failed_check.repeat(3), Lost(A, 1)),
        ("a working site was removed", four, removal.to_vec(), Lost(A, 1)),
        ("the backup gets the new server first", PLAIN, outage.to_vec(), Lost(B, 0)),
        ("the backup has just started", PLAIN, lone_outage.to_vec(), Start(B)),
    ] {
        let mut pair = Pair::new(setup);
        pair.play(&history);
        assert_eq!(pair.takeovers, 0, "{name}");

        pair.play(&[last]);
        pair.assert_settles(B, FAILOVER_SECONDS, name);
    }
}

#[test]
fn a_node_that_cannot_test_a_pool_takes_it_back_from_a_node_that_has_lost_it() {
    let mut pair = Pair::new(PLAIN);
    pair.play(&[Lost(A, 1), Wait(35), Unproven(A)]);
    pair.assert_settles(B, 0, "its higher priority is no reason");

    pair.play(&[Lost(B, 1)]);
    pair.assert_settles(A, FAILOVER_SECONDS, "the other node's loss is");
}

#[test]
fn a_node_that_returns_or_is_in_maintenance_leaves_the_address_to_its_successor() {
    let modest = Setup { preempt: false, has_check: true, ..PLAIN };
    let three = Setup { pools: 3, ..PLAIN };
    let partition = [Blocked(A, true), Wait(30), Blocked(A, false)];
    let unfit_return = [Blocked(A, true), CheckFails(A, true), Wait(30), Blocked(A, false)];
    let upgrade = [Lost(B, 1), Wait(12), GiveUp(A), Wait(12), Start(A)];
    let brief_loss = [GiveUp(A), Wait(5), Lost(B, 1), Wait(8), Lost(B, 0)];

    for (name, setup, events) in [
        ("its port was blocked", modest, &partition[..]),
        ("its port was blocked, and its check still fails", modest, &unfit_return),
        ("it is upgraded while its successor lacks a site", three, &upgrade),
        ("its successor loses a site briefly", three, &brief_loss),
    ] {
        let mut pair = Pair::new(setup);
        pair.play(events);
        pair.assert_settles(B, 0, name);
        assert_eq!(pair.takeovers, 1, "{name}");
    }
}

/// Its sessions hold locks at the servers until it closes them.
#[test]
fn a_deaf_node_becomes_a_backup_within_seconds() {
    let mut pair = Pair::new(PLAIN);
    pair.play(&[Blocked(A, true)]);
    pair.assert_settles(B, FAILOVER_SECONDS, "its port is blocked");
}

/// keepalived takes over at once after priority 0, and may notice a shared fault seconds later.
#[test]
fn a_failed_check_is_not_offered_before_a_peer_can_tell_that_it_is_brief_or_shared() {
    let mut pair = Pair::new(Setup { has_check: true, ..PLAIN });
    pair.play(&[CheckFails(A, true), Wait(2), CheckFails(A, false), Wait(15)]);
    assert_eq!((pair.takeovers, pair.resignations), (0, 0));

    pair.play(&[CheckFails(A, true), Wait(2), CheckFails(B, true), Wait(6)]);
    assert_eq!((pair.takeovers, pair.resignations), (0, 0));
}

/// Nodes compare these numbers, so a pair of two releases fails over only if both use the same.
#[test]
fn the_priorities_of_faults_are_those_of_release_0_8() {
    let checked = Setup { has_check: true, ..PLAIN };
    for (setup, pools, lost, check_fails, priority) in [
        (PLAIN, 2, 1, false, 2),
        (PLAIN, 4, 1, false, 4),
        (PLAIN, 4, 3, false, 2),
        (PLAIN, 4, 4, false, 1),
        (checked, 3, 1, false, 6),
        (checked, 3, 1, true, 3),
    ] {
        let score = setup.score(pools, lost, check_fails);
        assert_eq!(score.priority(100), priority, "{lost} of {pools} lost, with {setup:?}");
    }
}
