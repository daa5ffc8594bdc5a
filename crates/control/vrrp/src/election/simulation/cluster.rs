//! The machines and their network, and what clients notice.

use std::collections::VecDeque;
use std::time::Duration;

use super::machine::{Link, Machine, Setup, TICK};
use super::{SECOND, SETTLE_TIME};
use crate::election::{ElectionAction, ElectionConfig, ElectionRole, PeerAdvertisement};

const LATENCY: Duration = Duration::from_millis(1);

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) setup: Setup,
    pub(super) machines: Vec<Machine>,
    pub(super) now: Duration,
    /// When the node with the sessions has lost them.
    pub(super) moves: Vec<Duration>,
    /// The first move that has gained nothing.
    pub(super) needless_move: Option<Duration>,
    next_tick: Duration,
    in_flight: VecDeque<Message>,
    is_paused: bool,
    /// The node that has the sessions.
    owner: Option<usize>,
}

#[derive(Clone, Copy)]
struct Message {
    arrival: Duration,
    from: usize,
    priority: u8,
}

impl Cluster {
    pub(super) fn start(setup: Setup) -> Self {
        let machines = (0..setup.priorities.len()).map(|index| Machine::new(setup, index));
        let mut cluster = Self {
            setup,
            machines: machines.collect(),
            now: Duration::ZERO,
            moves: Vec::new(),
            needless_move: None,
            next_tick: Duration::ZERO,
            in_flight: VecDeque::new(),
            is_paused: false,
            owner: None,
        };

        cluster.machines[0].process.election.expire_timer(Duration::ZERO);
        cluster.run(SECOND * 10);
        assert_eq!(cluster.serving_node(), Some(0));
        cluster
    }

    /// The node that has the sessions, if clients reach it.
    pub(super) fn serving_node(&self) -> Option<usize> {
        let holders = self.holders();
        self.owner.filter(|owner| holders.contains(owner)).or(holders.first().copied())
    }

    pub(super) fn check_one_holder(&self) -> Result<(), String> {
        let holders = self.holders();
        if holders.len() != 1 && self.machines.iter().any(Machine::is_reachable) {
            return Err(format!("promise 1: the holders are {holders:?}"));
        }
        Ok(())
    }

    /// Whether another node has long been without a fault of its own, and can tell that it has this
    /// thing.
    pub(super) fn has_better_node(&self, active: usize, thing: usize) -> bool {
        let is_better = |machine: &Machine| machine.is_sure_of(thing, self.now);
        let mut others = self.machines.iter().enumerate().filter(|(index, _)| *index != active);
        others.any(|(_, machine)| is_better(machine))
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        self.machines.iter_mut().for_each(|machine| machine.handle_disturbance(self.now));
    }

    pub(super) fn give_up(&mut self, index: usize) {
        self.machines[index].excused_until = self.now + SETTLE_TIME;
        let action = self.machines[index].process.election.hand_over(false, self.now);
        self.carry_out(index, action);
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let arrival = self.in_flight.front().map_or(Duration::MAX, |message| message.arrival);
            let living = self.machines.iter().enumerate().filter(|(_, it)| it.is_alive());
            let timer = living.map(|(index, it)| (it.process.election.due(), index)).min();
            let due = timer.map_or(Duration::MAX, |(due, _)| due);

            let next = arrival.min(due).min(self.next_tick);
            if next > end {
                self.now = end;
                return;
            }

            self.now = self.now.max(next);
            if let Some(message) = self.in_flight.pop_front_if(|_| next == arrival) {
                self.deliver(message);
            } else if let Some((_, index)) = timer.filter(|_| next == due) {
                let action = self.machines[index].process.election.poll(self.now);
                self.carry_out(index, action);
            } else {
                self.tick();
            }
        }
    }

    fn holders(&self) -> Vec<usize> {
        let holds = |machine: &Machine| machine.is_reachable() && machine.is_active();
        (0..self.machines.len()).filter(|index| holds(&self.machines[*index])).collect()
    }

    fn tick(&mut self) {
        self.next_tick += TICK;
        for index in 0..self.machines.len() {
            if self.machines[index].is_alive() {
                let action = self.machines[index].tick(self.is_paused, self.now);
                self.carry_out(index, action);
            }
        }

        if self.owner.is_none_or(|owner| !self.machines[owner].is_reachable()) && !self.is_paused {
            self.owner = self.holders().first().copied();
        }
    }

    fn deliver(&mut self, message: Message) {
        for index in (0..self.machines.len()).filter(|index| *index != message.from) {
            let advertisement = PeerAdvertisement {
                priority: message.priority,
                interval: SECOND,
                is_higher: message.from > index,
            };
            let action = self.machines[index].receive(advertisement, self.now);
            self.carry_out(index, action);
        }
    }

    fn carry_out(&mut self, index: usize, action: ElectionAction) {
        let machine = &self.machines[index];
        let is_heard = !self.is_paused && machine.faults.link != Link::Mute;
        if let Some(priority) = action.advertise.filter(|_| is_heard) {
            let arrival = self.now + LATENCY;
            self.in_flight.push_back(Message { arrival, from: index, priority });
        }

        let is_backup = machine.process.election.role() == ElectionRole::Backup;
        if self.owner == Some(index) && is_backup && !machine.process.keeps_connections() {
            self.owner = None;
            self.moves.push(self.now);
            if !self.is_move_justified(index) {
                self.needless_move.get_or_insert(self.now);
            }
        }
    }

    fn is_move_justified(&self, from: usize) -> bool {
        let ElectionConfig { priority, preempt, .. } = self.machines[from].config;
        let is_preferred = |other: &Machine| preempt && other.config.priority > priority;
        // RFC 9568 settles a split by the priorities, whoever has the sessions.
        let has_returned = |other: &Machine| self.now < other.split_until;

        let mut rivals = self.machines.iter().filter(|other| other.is_active());
        self.machines[from].may_lose_address(self.now)
            || rivals.any(|other| is_preferred(other) || has_returned(other))
    }
}
