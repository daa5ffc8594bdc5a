//! The simulated machines, their probes and the network between them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{RouterName, SplitMix64};

use crate::advertisement::Version;
use crate::election::{Availability, Election, ElectionConfig, ElectionRole, PeerAdvertisement};
use crate::group::{Group, Report};
use crate::peers::PeerReport;
use crate::reception::silence::{Silence, TICK};
use crate::score::{Share, Tally};
use crate::standing::{PoolId, PoolRecord, PoolState};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(125);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const DELAY: Duration = Duration::from_millis(2800);
const DRAIN_TIME: Duration = Duration::from_secs(3);

/// How a server responds to probes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Server {
    #[default]
    Works,
    Dead,
    /// Down and up for so many seconds each.
    Flaps(u64),
    /// So many percent of the probes fail.
    Erratic(u64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Link {
    #[default]
    Works,
    /// The machine sends, but receives nothing.
    Deaf,
    /// The machine receives, but nothing that it sends arrives.
    Mute,
    Cut,
    Dead,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    /// The first machine is active at first.
    pub(super) priorities: &'static [u8],
    pub(super) preempt: bool,
    pub(super) pools: usize,
    pub(super) has_check: bool,
    /// The pools are listed by name, instead of by `"*"`.
    pub(super) are_named: bool,
    /// This machine neither sends nor reads reports.
    pub(super) without_reports: Option<usize>,
    pub(super) seed: u64,
}

pub(super) const PAIR: Setup = Setup {
    priorities: &[150, 100],
    preempt: true,
    pools: 3,
    has_check: false,
    are_named: false,
    without_reports: None,
    seed: 0,
};

#[derive(Clone)]
pub(super) struct Machine {
    pub(super) group: Group,
    pub(super) link: Link,
    pub(super) check_fails: bool,
    /// The pools in its configuration.
    pub(super) pools: BTreeMap<usize, Pool>,
    /// How often it has closed its connections.
    pub(super) closes: u32,
    config: ElectionConfig,
    has_connections: bool,
    silence: Silence,
    probe_phase: Duration,
    drain_ends: Option<Duration>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Pool {
    /// This machine alone has no route to it.
    pub(super) is_cut_off: bool,
    record: PoolRecord,
    is_down: Option<bool>,
    /// The consecutive results that contradict `is_down`.
    streak: u32,
}

#[derive(Clone)]
enum Message {
    Advertisement(u8),
    Report(PeerReport),
}

#[derive(Clone)]
pub(super) struct Network {
    pub(super) setup: Setup,
    pub(super) machines: Vec<Machine>,
    pub(super) servers: Vec<Server>,
    pub(super) now: Duration,
    pub(super) takeovers: u32,
    /// How often a machine has sent priority 0.
    pub(super) resignations: u32,
    name: RouterName,
    /// Delivered in the next step, with the index of the sender.
    in_flight: Vec<(usize, Message)>,
    random: SplitMix64,
}

impl Pool {
    /// Follows the default `rise` and `fall`.
    fn probe(&mut self, has_failed: bool, now: Duration) {
        let is_down = self.is_down.get_or_insert(has_failed);
        self.streak = if has_failed == *is_down { 0 } else { self.streak + 1 };
        if self.streak >= if *is_down { 2 } else { 3 } {
            *is_down = has_failed;
            self.streak = 0;
        }

        let state = match (*is_down, has_failed) {
            (true, true) => PoolState::Lost,
            (false, false) => PoolState::Reached,
            _ => PoolState::Failing,
        };
        self.record.delay = DELAY;
        self.record.observe(state, now);
    }
}

impl Machine {
    pub(super) fn is_active(&self) -> bool {
        self.link != Link::Dead && self.group.election().role() == ElectionRole::Active
    }

    fn report(&self, setup: Setup) -> Report {
        let mut pools = Share::default();
        self.pools.values().for_each(|pool| pools.count(pool.is_down != Some(true)));
        let pools = if setup.are_named { pools } else { pools.as_whole() };
        let mut tally = Tally { pools, ..Tally::default() };
        if setup.has_check {
            tally.checks.count(!self.check_fails && self.link == Link::Works);
        }

        let records = self.pools.iter().map(|(id, pool)| (PoolId(*id as u64), pool.record));
        let is_deaf = self.silence.is_deafness();
        Report {
            tally,
            pools: Arc::new(records.collect()),
            is_testing: false,
            delay: DELAY,
            may_drop_clients: false,
            availability: if is_deaf { Availability::Deaf } else { Availability::Available },
            group_size: 0,
            drains: true,
        }
    }
}

impl Network {
    /// Machines of which the first has been active for a while.
    pub(super) fn new(setup: Setup) -> Self {
        let mut random = SplitMix64::new(setup.seed);
        let machines = setup.priorities.iter().map(|priority| {
            let config = ElectionConfig {
                version: Version::V3,
                priority: *priority,
                preempt: setup.preempt,
                interval: SECOND,
            };
            Machine {
                group: Group::new(Election::new(config, Tally::default().score(), Duration::ZERO)),
                link: Link::Dead,
                check_fails: false,
                pools: (0..setup.pools).map(|id| (id, Pool::default())).collect(),
                closes: 0,
                config,
                has_connections: false,
                silence: Silence::default(),
                probe_phase: STEP * random.below(16) as u32,
                drain_ends: None,
            }
        });

        let mut network = Self {
            setup,
            machines: machines.collect(),
            // One more, for a site that is added later.
            servers: vec![Server::Works; setup.pools + 1],
            now: Duration::ZERO,
            takeovers: 0,
            resignations: 0,
            name: RouterName::new("web").unwrap(),
            in_flight: Vec::new(),
            random,
        };
        network.start(0);
        network.run(5);
        (1..setup.priorities.len()).for_each(|index| network.start(index));
        network.run(10);
        assert_eq!(network.holders(), [0], "{setup:?}");

        network.takeovers = 0;
        network
    }

    /// Starts a new process. If the machine was running, it inherits its role, as in an upgrade.
    pub(super) fn start(&mut self, index: usize) {
        let now = self.now;
        let machine = &mut self.machines[index];
        let was_active = machine.is_active();
        let mut election = Election::new(machine.config, Tally::default().score(), now);
        if machine.link == Link::Dead {
            machine.link = Link::Works;
            machine.has_connections = false;
        } else if machine.group.has_given_up() {
            election.give_up(now);
        } else if was_active {
            election.expire_timer(now);
            election.poll(now);
        }

        for pool in machine.pools.values_mut() {
            *pool = Pool { is_cut_off: pool.is_cut_off, ..Pool::default() };
        }
        let role = election.role();
        machine.group = Group::new(election);
        machine.group.join(self.name.clone(), role, machine.report(self.setup), now);
    }

    pub(super) fn give_up(&mut self, index: usize) {
        self.machines[index].group.handle_give_up(false, self.now);
    }

    pub(super) fn cut_off(&mut self, index: usize, pool: usize, is_cut_off: bool) {
        if let Some(pool) = self.machines[index].pools.get_mut(&pool) {
            pool.is_cut_off = is_cut_off;
        }
    }

    pub(super) fn holders(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|index| self.machines[*index].is_active()).collect()
    }

    pub(super) fn run(&mut self, seconds: u32) {
        let end = self.now + SECOND * seconds;
        while self.now < end {
            self.now += STEP;
            let messages = std::mem::take(&mut self.in_flight);
            for index in 0..self.machines.len() {
                if self.machines[index].link != Link::Dead {
                    self.observe(index);
                    self.receive(index, &messages);
                    self.act(index);
                }
            }
        }
    }

    fn is_due(&self, interval: Duration, phase: Duration) -> bool {
        (self.now + phase).as_millis().is_multiple_of(interval.as_millis())
    }

    /// Runs the probes and the test of reception.
    fn observe(&mut self, index: usize) {
        let now = self.now;
        let is_probe_due = self.is_due(PROBE_INTERVAL, self.machines[index].probe_phase);
        let is_tick = self.is_due(TICK, Duration::ZERO);
        let is_report_due = self.is_due(SECOND, self.machines[index].probe_phase);
        let machine = &mut self.machines[index];

        for (id, pool) in machine.pools.iter_mut().filter(|_| is_probe_due) {
            let server_fails = match self.servers[*id] {
                Server::Works => false,
                Server::Dead => true,
                Server::Flaps(seconds) => (now.as_secs() / seconds).is_multiple_of(2),
                Server::Erratic(percent) => self.random.below(100) < percent,
            };
            pool.probe(server_fails || pool.is_cut_off || machine.link != Link::Works, now);
        }

        let was_deaf = machine.silence.is_deafness();
        match machine.link {
            Link::Deaf | Link::Cut if is_tick => machine.silence.tick(),
            Link::Deaf | Link::Cut => {}
            _ => machine.silence.end(),
        }

        if is_report_due || was_deaf != machine.silence.is_deafness() {
            machine.group.handle_report(&self.name, machine.report(self.setup), now);
            if let Some(report) = machine.group.own_report(now) {
                self.send(index, Message::Report(report));
            }
        }
    }

    fn receive(&mut self, index: usize, messages: &[(usize, Message)]) {
        let machine = &mut self.machines[index];
        if matches!(machine.link, Link::Deaf | Link::Cut) {
            return;
        }

        for (sender, message) in messages.iter().filter(|(sender, _)| *sender != index) {
            let from = IpAddr::from([10, 0, 0, *sender as u8]);
            match message {
                Message::Advertisement(priority) => {
                    let is_higher = *sender > index;
                    let advertisement =
                        PeerAdvertisement { priority: *priority, interval: SECOND, is_higher };
                    machine.group.handle_advertisement(&self.name, from, advertisement, self.now);
                }
                Message::Report(_)
                    if self
                        .setup
                        .without_reports
                        .is_some_and(|old| old == index || old == *sender) => {}
                Message::Report(report) => {
                    machine.group.handle_peer_report(from, report.clone(), self.now);
                }
            }
        }
    }

    /// Does what `RouterNode` does with the decisions of its group.
    fn act(&mut self, index: usize) {
        let now = self.now;
        let machine = &mut self.machines[index];
        let group = &mut machine.group;
        if !group.is_departing() {
            machine.drain_ends = None;
        } else if now >= *machine.drain_ends.get_or_insert(now + DRAIN_TIME) {
            group.handle_drained(&self.name, now);
        }
        group.update(now, |election| election.poll(now));

        let action = group.take_action(&self.name);
        self.takeovers += u32::from(matches!(action.change, Some((ElectionRole::Active, _))));
        self.resignations += u32::from(action.advertise == Some(0));

        if group.election().role() == ElectionRole::Active {
            machine.has_connections = true;
        } else if !group.election().may_resume() && std::mem::take(&mut machine.has_connections) {
            machine.closes += 1;
        }
        if let Some(priority) = action.advertise {
            self.send(index, Message::Advertisement(priority));
        }
    }

    fn send(&mut self, index: usize, message: Message) {
        if !matches!(self.machines[index].link, Link::Mute | Link::Cut) {
            self.in_flight.push((index, message));
        }
    }
}
