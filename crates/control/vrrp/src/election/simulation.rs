//! Checks the three promises after every sequence of events, with two and three nodes in virtual time.

mod cluster;
mod machine;
mod process;

use std::time::Duration;

use evenkeel_test_size::test_size;

use self::cluster::Cluster;
use self::machine::{BLOG, CHECK, Link, Machine, Pattern, SHOP, Setup, WIKI};

const SECOND: Duration = Duration::from_secs(1);
/// Exactly one node holds the address this long after the last event.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// Events that overlap are this far apart.
const OVERLAP_TIME: Duration = Duration::from_millis(2500);
const PAUSE_TIME: Duration = Duration::from_secs(12);
/// How long an edit takes to reach the other nodes.
const EDIT_TIME: Duration = Duration::from_secs(10);

/// An event that names no node affects the active one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Loses(usize),
    DiesForAll(usize),
    FlapsForAll(usize),
    Dies,
    Link(Link),
    /// All nodes get a firewall that admits clients and advertisements, but no test packets.
    StrictFirewalls,
    Pause,
    GiveUp,
    /// The backups get the edit first.
    AddSite,
    RemoveBlog,
    RestartBackups,
    Upgrade,
    RepairAll,
}

const EVENTS: [Event; 18] = [
    Event::Loses(CHECK),
    Event::Loses(SHOP),
    Event::Loses(WIKI),
    Event::DiesForAll(BLOG),
    Event::FlapsForAll(BLOG),
    Event::FlapsForAll(CHECK),
    Event::Dies,
    Event::Link(Link::Deaf),
    Event::Link(Link::Filtered),
    Event::Link(Link::Mute),
    Event::StrictFirewalls,
    Event::Pause,
    Event::GiveUp,
    Event::AddSite,
    Event::RemoveBlog,
    Event::RestartBackups,
    Event::Upgrade,
    Event::RepairAll,
];

/// Applies the event. Returns false if it would change nothing.
fn apply(cluster: &mut Cluster, event: Event) -> bool {
    let Some(active) = cluster.serving_node() else { return false };
    let now = cluster.now;
    let before: Vec<_> = cluster.machines.iter().map(|machine| machine.faults).collect();

    for (index, machine) in cluster.machines.iter_mut().enumerate() {
        let faults = &mut machine.faults;
        match event {
            Event::Loses(thing) if index == active => faults.own[thing] = true,
            Event::DiesForAll(thing) => faults.shared[thing] = Pattern::Dead,
            Event::FlapsForAll(thing) => faults.shared[thing] = Pattern::Flapping,
            Event::Dies if index == active => faults.link = Link::Dead,
            Event::Link(link) if index == active => faults.link = link,
            Event::StrictFirewalls => faults.has_strict_firewall = true,
            Event::RepairAll => *faults = faults.repaired(),
            _ => {}
        }
        if *faults != before[index] {
            machine.handle_faults(before[index], now);
        }
    }

    match event {
        Event::Pause => {
            cluster.set_paused(true);
            cluster.run(PAUSE_TIME);
            cluster.set_paused(false);
        }
        Event::GiveUp => cluster.give_up(active),
        Event::AddSite | Event::RemoveBlog => return edit(cluster, event, active),
        Event::RestartBackups => {
            let backups = (0..before.len()).filter(|index| *index != active);
            backups.for_each(|index| cluster.machines[index].restart(now));
        }
        Event::Upgrade => cluster.machines[active].upgrade(now),
        _ => return cluster.machines.iter().map(|machine| machine.faults).ne(before),
    }
    true
}

fn edit(cluster: &mut Cluster, event: Event, active: usize) -> bool {
    let is_added = event == Event::AddSite;
    let thing = if is_added { machine::NEW_SITE } else { BLOG };
    if cluster.machines[active].is_configured[thing] == is_added {
        return false;
    }

    for (index, machine) in cluster.machines.iter_mut().enumerate() {
        if index != active {
            machine.is_configured[thing] = is_added;
        }
    }
    cluster.run(EDIT_TIME);
    cluster.machines[active].is_configured[thing] = is_added;
    cluster.machines.iter_mut().for_each(|machine| machine.handle_disturbance(cluster.now));
    true
}

/// The time in which this fault of the active node must move the address. Those of the check and of a
/// named pool are the times of release 0.7.0, plus half a second for a backup with a lower priority.
fn failover_limit(event: Event) -> Option<Duration> {
    match event {
        Event::Loses(CHECK) => Some(Duration::from_millis(5500)),
        Event::Loses(SHOP) => Some(Duration::from_millis(11_500)),
        Event::Loses(WIKI) => Some(SECOND * 30),
        _ => None,
    }
}

/// Lets the last event take effect, and returns the state from which the next one starts.
fn settle(mut cluster: Cluster, event: Event, active: usize) -> Result<Cluster, String> {
    let began = cluster.now;
    let must_move = match event {
        Event::Loses(thing) => cluster.has_better_node(active, thing),
        _ => false,
    };

    cluster.run(OVERLAP_TIME);
    let early = cluster.setup.do_events_overlap.then(|| cluster.clone());
    cluster.run(SETTLE_TIME - OVERLAP_TIME);
    cluster.check_one_holder()?;

    if let Some(limit) = failover_limit(event).filter(|_| must_move) {
        cluster.run(limit.saturating_sub(SETTLE_TIME));
        if !cluster.moves.iter().any(|at| (began..=began + limit).contains(at)) {
            return Err(format!("promise 3: no move within {limit:?}"));
        }
    }

    match cluster.needless_move {
        Some(at) => Err(format!("promise 2: sessions have ended for nothing at {at:?}")),
        None => Ok(early.unwrap_or(cluster)),
    }
}

#[derive(Default)]
struct Search {
    path: Vec<Event>,
    sequences: u32,
    failures: Vec<String>,
}

impl Search {
    fn extend(&mut self, cluster: &Cluster, depth: usize) {
        let Some(active) = cluster.serving_node().filter(|_| depth > 0) else { return };
        for event in EVENTS {
            let mut next = cluster.clone();
            if !apply(&mut next, event) {
                continue;
            }

            self.path.push(event);
            if !self.is_undecidable(&next) {
                self.sequences += 1;
                match settle(next, event, active) {
                    Ok(next) => self.extend(&next, depth - 1),
                    Err(error) => self.failures.push(format!("{:?}: {error}", self.path)),
                }
            }
            self.path.pop();
        }
    }

    /// A deaf node that cannot test its reception shows its fault only by the loss of all its pools.
    /// A slow probe delays that, and after a pause the other nodes have lost theirs too.
    fn is_undecidable(&self, cluster: &Cluster) -> bool {
        let hides_it = |event: &Event| matches!(event, Event::Pause | Event::AddSite);
        self.path.iter().any(hides_it) && cluster.machines.iter().any(Machine::is_deaf_unawares)
    }
}

fn check_all_sequences(setup: Setup) {
    let depth = test_size(2, 4);
    let mut search = Search::default();
    search.extend(&Cluster::start(setup), depth);

    let Search { sequences, mut failures, .. } = search;
    failures.sort_by_key(|failure| failure.find(':'));
    let shortest = failures[..failures.len().min(25)].join("\n");
    assert!(failures.is_empty(), "{} of {sequences} fail:\n{shortest}", failures.len());
    assert!(sequences > 13u32.pow(depth as u32), "only {sequences} sequences");
}

const PAIR: Setup = Setup {
    priorities: &[150, 100],
    preempt: true,
    probe_phases_ms: &[0, 1500],
    is_blog_probed: true,
    has_clients: true,
    do_backups_know_neighbours: true,
    do_events_overlap: false,
};

#[test]
fn a_pair_with_a_preferred_node_keeps_the_promises() {
    check_all_sequences(PAIR);
}

#[test]
fn a_pair_without_preemption_keeps_the_promises() {
    check_all_sequences(Setup {
        priorities: &[100, 150],
        preempt: false,
        probe_phases_ms: &[1500, 0],
        is_blog_probed: false,
        do_backups_know_neighbours: false,
        ..PAIR
    });
}

#[test]
fn an_idle_pair_keeps_the_promises_if_events_overlap() {
    check_all_sequences(Setup {
        priorities: &[100, 100],
        probe_phases_ms: &[500, 1000],
        has_clients: false,
        do_events_overlap: true,
        ..PAIR
    });
}

#[test]
fn three_equal_nodes_keep_the_promises() {
    check_all_sequences(Setup {
        priorities: &[100, 100, 100],
        probe_phases_ms: &[1000, 0, 1500],
        do_backups_know_neighbours: false,
        ..PAIR
    });
}

#[test]
fn three_ranked_nodes_keep_the_promises_if_events_overlap() {
    check_all_sequences(Setup {
        priorities: &[200, 150, 100],
        probe_phases_ms: &[0, 500, 1500],
        is_blog_probed: false,
        do_events_overlap: true,
        ..PAIR
    });
}

/// The first failures of a thing can all hit one node, so a single move is possible.
#[test]
fn probes_that_fail_at_random_on_all_nodes_move_the_address_at_most_once_an_hour() {
    for seed in 0..test_size(1, 20) {
        for percent in [20, 50, 75] {
            let mut cluster = Cluster::start(Setup { preempt: false, ..PAIR });
            for (index, machine) in cluster.machines.iter_mut().enumerate() {
                machine.seed_probes(seed * 2 + index as u64);
                machine.faults.shared[BLOG] = Pattern::Random { percent };
            }

            cluster.run(SECOND * 3600);
            assert!(cluster.moves.len() <= 1, "seed {seed}, {percent} %: {:?}", cluster.moves);
        }
    }
}
