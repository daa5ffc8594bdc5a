//! Checks three promises after every sequence of events:
//!
//! 1. Exactly one machine has the addresses.
//! 2. Connections end only for a gain, a preferred machine or an operator's order.
//! 3. No other machine would serve more.

use evenkeel_test_size::test_size;

use super::network::{Link, Network, PAIR, Server, Setup};

const SHOP: usize = 0;
const WIKI: usize = 1;
const BLOG: usize = 2;
const NEW_SITE: usize = 3;
/// Covers the detection of a loss, ten delays and a drain.
const SETTLE_SECONDS: u32 = 45;
const PAUSE_SECONDS: u32 = 12;
/// How long an edit takes to reach the active machine.
const EDIT_SECONDS: u32 = 10;

/// An event that names no machine affects the active one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    CheckFails,
    Loses(usize),
    Blog(Server),
    Link(Link),
    Pause,
    GiveUp,
    AddSite,
    RemoveBlog,
    UpgradeBackups,
    Upgrade,
    RepairAll,
}

const EVENTS: [Event; 15] = [
    Event::CheckFails,
    Event::Loses(SHOP),
    Event::Loses(WIKI),
    Event::Blog(Server::Dead),
    Event::Blog(Server::Flaps(9)),
    Event::Link(Link::Dead),
    Event::Link(Link::Deaf),
    Event::Link(Link::Mute),
    Event::Pause,
    Event::GiveUp,
    Event::AddSite,
    Event::RemoveBlog,
    Event::UpgradeBackups,
    Event::Upgrade,
    Event::RepairAll,
];

fn apply(network: &mut Network, event: Event, active: usize) {
    let count = network.machines.len();
    let backups = (0..count).filter(|index| *index != active);
    match event {
        Event::CheckFails => network.machines[active].check_fails = true,
        Event::Loses(pool) => network.cut_off(active, pool, true),
        Event::Blog(server) => network.servers[BLOG] = server,
        Event::Link(link) => network.machines[active].link = link,
        Event::Pause => {
            let links: Vec<Link> = network.machines.iter().map(|machine| machine.link).collect();
            for machine in network.machines.iter_mut().filter(|one| one.link != Link::Dead) {
                machine.link = Link::Cut;
            }
            network.run(PAUSE_SECONDS);
            network.machines.iter_mut().zip(links).for_each(|(machine, link)| machine.link = link);
        }
        Event::GiveUp => network.give_up(active),
        Event::AddSite | Event::RemoveBlog => {
            for index in backups.chain([active]) {
                let pools = &mut network.machines[index].pools;
                if event == Event::AddSite {
                    pools.entry(NEW_SITE).or_default();
                } else {
                    pools.remove(&BLOG);
                }
                network.run(EDIT_SECONDS);
            }
        }
        Event::UpgradeBackups => {
            for index in backups {
                if network.machines[index].link != Link::Dead {
                    network.start(index);
                }
            }
        }
        Event::Upgrade => network.start(active),
        Event::RepairAll => {
            network.servers.fill(Server::Works);
            for index in 0..count {
                if network.machines[index].link == Link::Dead {
                    network.start(index);
                }
                let machine = &mut network.machines[index];
                (machine.link, machine.check_fails) = (Link::Works, false);
                machine.pools.values_mut().for_each(|pool| pool.is_cut_off = false);
            }
        }
    }
}

/// What a machine really serves, in the order of importance. Only the shop and the wiki can differ.
fn service(network: &Network, index: usize) -> (bool, u8, usize) {
    let machine = &network.machines[index];
    let is_reached = |id: &usize| !machine.pools[id].is_cut_off;
    let has_pool =
        machine.pools.keys().any(|id| is_reached(id) && network.servers[*id] == Server::Works);
    let parts = u8::from(!machine.check_fails) + u8::from(has_pool);
    (machine.link == Link::Works, parts, [SHOP, WIKI].iter().filter(|id| is_reached(id)).count())
}

fn check_promises(
    before: &Network,
    after: &Network,
    event: Event,
    active: usize,
) -> Result<usize, String> {
    let holders = after.holders();
    let [holder] = holders[..] else { return Err(format!("the holders are {holders:?}")) };

    let priorities = after.setup.priorities;
    let is_preferred = after.setup.preempt && priorities[holder] > priorities[active];
    let is_gain = service(after, holder) > service(after, active);
    let is_allowed = is_gain
        || event == Event::GiveUp
        || is_preferred && service(after, holder) == service(after, active);
    let closes = after.machines[active].closes - before.machines[active].closes;
    if closes > u32::from(holder != active && is_allowed) {
        return Err(format!("connections have ended for nothing; {active} to {holder}"));
    }

    for (index, machine) in after.machines.iter().enumerate() {
        let was_ordered_away = machine.group.has_given_up() && !matches!(event, Event::Loses(_));
        if service(after, index) > service(after, holder) && !was_ordered_away {
            return Err(format!("{index} would serve more than {holder}"));
        }
    }
    Ok(holder)
}

#[derive(Default)]
struct Search {
    path: Vec<Event>,
    sequences: usize,
    failures: Vec<String>,
}

impl Search {
    fn extend(&mut self, network: &Network, active: usize, depth: usize) {
        for event in EVENTS.into_iter().filter(|_| depth > 0) {
            let mut next = network.clone();
            apply(&mut next, event, active);
            if next.machines.iter().all(|machine| machine.link != Link::Works) {
                continue;
            }

            next.run(SETTLE_SECONDS);
            self.path.push(event);
            self.sequences += 1;
            match check_promises(network, &next, event, active) {
                Ok(holder) => self.extend(&next, holder, depth - 1),
                Err(error) => self.failures.push(format!("{:?}: {error}", self.path)),
            }
            self.path.pop();
        }
    }
}

fn check_all_sequences(setup: Setup) {
    let depth = test_size(2, 3);
    let mut search = Search::default();
    search.extend(&Network::new(Setup { has_check: true, ..setup }), 0, depth);

    let Search { sequences, mut failures, .. } = search;
    failures.sort_by_key(|failure| failure.find(':'));
    let shortest = failures[..failures.len().min(25)].join("\n");
    assert!(failures.is_empty(), "{} of {sequences} fail:\n{shortest}", failures.len());
    assert!(sequences > (EVENTS.len() - 1).pow(depth as u32), "only {sequences} sequences");
}

#[test]
fn a_pair_with_a_preferred_machine_keeps_the_promises() {
    check_all_sequences(PAIR);
}

#[test]
fn a_pair_without_preemption_keeps_the_promises() {
    let priorities = &[100, 150];
    check_all_sequences(Setup { priorities, preempt: false, are_named: true, seed: 1, ..PAIR });
}

#[test]
fn three_equal_machines_keep_the_promises() {
    check_all_sequences(Setup { priorities: &[100, 100, 100], seed: 2, ..PAIR });
}

#[test]
fn three_ranked_machines_keep_the_promises() {
    check_all_sequences(Setup { priorities: &[200, 150, 100], are_named: true, seed: 3, ..PAIR });
}
