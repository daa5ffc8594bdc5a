//! Ordinary situations of a pair. Most guard against a rule that damps moves, and so delays or
//! prevents a failover.

use evenkeel_test_size::test_size;

use self::Event::*;
use super::network::{Link, Network, PAIR, Server, Setup};

/// From a fault of the active machine to the end of the drain, with default probes.
const FAILOVER_SECONDS: u32 = 15;

/// The machine that is active at first.
const A: usize = 0;
const B: usize = 1;

const ONE_POOL: Setup = Setup { pools: 1, ..PAIR };
const CHECKED: Setup = Setup { has_check: true, ..PAIR };

#[derive(Debug, Clone, Copy)]
enum Event {
    Wait(u32),
    /// Whether the machine has no route to this pool.
    CutOff(usize, usize, bool),
    /// So many pools, counted from the last, behave like this for all machines.
    Servers(usize, Server),
    Remove(usize, usize),
    CheckFails(usize, bool),
    SetLink(usize, Link),
    GiveUp(usize),
    Start(usize),
}

fn play(network: &mut Network, events: &[Event]) {
    for event in events {
        match *event {
            Wait(seconds) => network.run(seconds),
            CutOff(index, pool, is_cut_off) => network.cut_off(index, pool, is_cut_off),
            Servers(count, server) => {
                let pools = network.setup.pools;
                network.servers[pools - count..pools].fill(server);
            }
            Remove(index, pool) => drop(network.machines[index].pools.remove(&pool)),
            CheckFails(index, fails) => network.machines[index].check_fails = fails,
            SetLink(index, link) => network.machines[index].link = link,
            GiveUp(index) => network.give_up(index),
            Start(index) => network.start(index),
        }
    }
}

fn after(setup: Setup, events: &[Event]) -> Network {
    let mut network = Network::new(setup);
    play(&mut network, events);
    network
}

/// Asserts that only `holder` is active after `seconds`, and that it stays so.
#[track_caller]
fn assert_settles(network: &mut Network, holder: usize, seconds: u32, name: &str) {
    network.run(seconds);
    assert_eq!(network.holders(), [holder], "{name}");

    let takeovers = network.takeovers;
    network.run(40);
    assert_eq!((network.holders(), network.takeovers), (vec![holder], takeovers), "{name}");
}

#[test]
fn a_fault_of_the_active_machine_moves_the_address_with_any_priorities_and_dead_sites() {
    for priorities in [&[150, 100], &[100, 10], &[20, 10]] {
        for (pools, dead) in [(1, 0), (2, 0), (3, 1), (10, 3), (60, 50)] {
            for fault in [CutOff(A, 0, true), CheckFails(A, true)] {
                let setup = Setup { priorities, pools, ..CHECKED };
                let mut network = after(setup, &[Servers(dead, Server::Dead), Wait(10), fault]);
                let name = format!("{fault:?}, {dead} dead, {setup:?}");
                assert_settles(&mut network, B, FAILOVER_SECONDS, &name);
            }
        }
    }
}

#[test]
fn earlier_events_do_not_delay_a_failover() {
    let lose = CutOff(A, 0, true);
    let crash = [Servers(1, Server::Dead), Wait(9), Servers(1, Server::Works), Wait(9)];
    let flap = [CutOff(B, 1, true), Wait(9), CutOff(B, 1, false), Wait(9)];
    let failed_check = [CheckFails(B, true), Wait(2), CheckFails(B, false), Wait(12)];
    let removal = [Remove(B, 2), Remove(A, 2), Wait(3)];
    let outage = [lose, CutOff(B, 0, true), Wait(15)];
    let lone_outage = [SetLink(B, Link::Dead), lose, Wait(45)];

    for (name, setup, history, last) in [
        ("the only application has crashed five times", ONE_POOL, crash.repeat(5), lose),
        ("another application has crashed five times", PAIR, crash.repeat(5), lose),
        ("a site has flapped on the backup", PAIR, flap.repeat(5), lose),
        ("the backup's check has flapped", CHECKED, failed_check.repeat(3), lose),
        ("a working site was removed", PAIR, removal.to_vec(), lose),
        ("the backup gets the new server first", ONE_POOL, outage.to_vec(), CutOff(B, 0, false)),
        ("the backup has just started", PAIR, lone_outage.to_vec(), Start(B)),
    ] {
        let mut network = after(setup, &history);
        assert_eq!(network.takeovers, 0, "{name}");

        play(&mut network, &[last]);
        assert_settles(&mut network, B, FAILOVER_SECONDS, name);
    }
}

#[test]
fn the_loss_of_a_pool_that_has_just_failed_for_both_moves_the_address_within_a_minute() {
    let crash = [Servers(1, Server::Dead), Wait(20), Servers(1, Server::Works), Wait(10)];
    let mut network = after(PAIR, &crash);
    play(&mut network, &[CutOff(A, 2, true)]);
    assert_settles(&mut network, B, 45, "it is no flap");
}

#[test]
fn twenty_flapping_sites_move_nothing_and_hide_no_loss() {
    let servers = [Server::Flaps(7), Server::Erratic(25), Server::Erratic(50), Server::Erratic(75)];
    for seed in 0..test_size(1, 20) {
        for server in servers {
            let setup = Setup { pools: 22, seed, ..PAIR };
            let crash = [Servers(20, Server::Dead), Wait(10)];
            let mut network = after(setup, &crash);
            play(
                &mut network,
                &[Servers(20, server), Wait(test_size(300, 1800)), Start(B), Wait(60)],
            );
            let name = format!("seed {seed}, {server:?}");
            assert_eq!(network.takeovers, 0, "{name}");

            play(&mut network, &[CutOff(A, 0, true)]);
            assert_settles(&mut network, B, FAILOVER_SECONDS, &name);
        }
    }
}

#[test]
fn a_move_must_regain_more_pools_than_it_loses() {
    let setup = Setup { pools: 4, ..PAIR };
    let mut network = after(setup, &[CutOff(B, 0, true), CutOff(A, 1, true)]);
    assert_settles(&mut network, A, FAILOVER_SECONDS, "one for one");

    play(&mut network, &[CutOff(A, 2, true)]);
    assert_settles(&mut network, B, FAILOVER_SECONDS, "two for one");
}

#[test]
fn a_pool_that_only_one_machine_knows_decides_nothing() {
    let mut network = after(PAIR, &[Remove(B, 2), CutOff(A, 2, true)]);
    assert_settles(&mut network, A, FAILOVER_SECONDS, "only the active one knows it");
    assert_eq!(network.takeovers, 0);
}

#[test]
fn the_best_of_two_backups_succeeds_at_once() {
    let setup = Setup { priorities: &[200, 150, 100], ..PAIR };
    let mut network = after(setup, &[CutOff(A, 0, true), CutOff(B, 0, true)]);
    assert_settles(&mut network, 2, FAILOVER_SECONDS + 2, "it has the lowest priority");
    assert_eq!(network.takeovers, 1);

    let mut network = after(Setup { has_check: true, ..setup }, &[CutOff(B, 0, true), Wait(10)]);
    play(&mut network, &[CheckFails(A, true)]);
    assert_settles(&mut network, 2, FAILOVER_SECONDS, "the check fails");
    assert_eq!(network.takeovers, 1);
}

#[test]
fn beside_a_peer_without_reports_named_pools_count_singly_and_the_others_as_a_whole() {
    let all = [CutOff(A, 0, true), CutOff(A, 1, true), CutOff(A, 2, true)];
    for without_reports in [Some(A), Some(B)] {
        for (are_named, lost, holder) in [(true, 1, B), (false, 2, A), (false, 3, B)] {
            let setup = Setup { are_named, without_reports, ..PAIR };
            let mut network = after(setup, &all[..lost]);
            assert_settles(&mut network, holder, FAILOVER_SECONDS, &format!("{lost} of {setup:?}"));
        }
    }
}

#[test]
fn a_machine_that_returns_or_is_in_maintenance_leaves_the_address_to_its_successor() {
    let modest = Setup { preempt: false, ..CHECKED };
    let partition = [SetLink(A, Link::Cut), Wait(30), SetLink(A, Link::Works)];
    let unfit_return = [&[CheckFails(A, true)], &partition[..]].concat();
    let upgrade = [CutOff(B, 0, true), Wait(12), GiveUp(A), Wait(12), Start(A)];
    let brief_loss = [GiveUp(A), Wait(5), CutOff(B, 0, true), Wait(11), CutOff(B, 0, false)];
    let dead_site = [GiveUp(A), Wait(5), Servers(1, Server::Dead)];

    for (name, setup, events) in [
        ("its port was blocked", modest, &partition[..]),
        ("its port was blocked, and its check still fails", modest, &unfit_return),
        ("it is upgraded while its successor lacks a site", PAIR, &upgrade),
        ("its successor loses a site briefly", PAIR, &brief_loss),
        ("a site dies for both", PAIR, &dead_site),
    ] {
        let mut network = after(setup, events);
        assert_settles(&mut network, B, 0, name);
        assert_eq!(network.takeovers, 1, "{name}");
    }
}

#[test]
fn a_machine_in_maintenance_takes_over_for_a_lasting_loss_beside_a_dead_site() {
    let events = [GiveUp(A), Wait(5), Servers(1, Server::Dead), Wait(20), CutOff(B, 0, true)];
    assert_settles(&mut after(PAIR, &events), A, 22, "the shop");
}

#[test]
fn a_deaf_machine_releases_the_address_and_closes_its_connections_once_it_hears_a_successor() {
    let mut network = after(Setup { preempt: false, ..PAIR }, &[SetLink(A, Link::Deaf)]);
    assert_settles(&mut network, B, 9, "it receives nothing");
    assert_eq!(network.machines[A].closes, 0);

    play(&mut network, &[SetLink(A, Link::Works), Wait(2)]);
    assert_eq!((network.holders(), network.machines[A].closes), (vec![B], 1));
}

#[test]
fn after_a_pause_of_the_network_the_same_machine_serves_within_two_seconds() {
    let link = |link| [SetLink(A, link), SetLink(B, link)];
    for seconds in [2, 4, 7, 12, 60] {
        let setup = Setup { priorities: &[100, 150], preempt: false, ..PAIR };
        let pause = [&link(Link::Cut)[..], &[Wait(seconds)], &link(Link::Works)].concat();
        let mut network = after(setup, &pause);
        assert_settles(&mut network, A, 2, &format!("{seconds} s"));
        assert_eq!(network.machines[A].closes, 0, "{seconds} s");
    }
}

/// keepalived takes over at once after priority 0, and may notice a shared fault seconds later.
#[test]
fn a_failed_check_is_not_offered_before_a_peer_can_tell_that_it_is_brief_or_shared() {
    let mut network =
        after(CHECKED, &[CheckFails(A, true), Wait(2), CheckFails(A, false), Wait(15)]);
    assert_eq!((network.takeovers, network.resignations), (0, 0));

    play(&mut network, &[CheckFails(A, true), Wait(2), CheckFails(B, true), Wait(6)]);
    assert_eq!((network.takeovers, network.resignations), (0, 0));
}
