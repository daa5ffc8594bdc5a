//! Nodes in virtual time, whose clients race with the starts and stops of one application.

use std::collections::VecDeque;

use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;

use super::*;

const TICK: Duration = Duration::from_millis(10);
const IDLE_TIME: Duration = Duration::from_secs(2);
/// A worker may still take a lease this long after its pool has begun to hold clients.
const WORKER_LAG_TICKS: usize = 5;
const MAX_NETWORK_LAG_TICKS: u64 = 20;

#[derive(Default)]
struct App {
    is_running: bool,
    /// How many `stop` programs are running.
    stopping: u32,
    starts: Vec<Duration>,
    stops: u32,
    is_broken: bool,
    stays_open: bool,
}

struct Node {
    machine: Machine,
    /// Its phase at each of the last ticks, the newest first.
    phases: VecDeque<SleepPhase>,
    network_lag: usize,
    /// The action in progress or the wait, and when it ends.
    step: (Step, Duration),
    seen: Observed,
    waiting: u32,
    /// When each request in flight ends.
    in_flight: Vec<Duration>,
}

struct World {
    now: Duration,
    random: SplitMix64,
    app: App,
    nodes: Vec<Node>,
    arrived: u32,
    served: u32,
    rejected: u32,
}

impl World {
    fn new(seed: u64, nodes: usize, is_running: bool) -> Self {
        let mut random = SplitMix64::new(seed);
        let node = |_| Node {
            machine: Machine::new(IDLE_TIME, Duration::ZERO),
            phases: VecDeque::from([SleepPhase::Checking; 32]),
            network_lag: random.below(MAX_NETWORK_LAG_TICKS) as usize,
            step: (Step::Wait(Duration::ZERO), Duration::ZERO),
            seen: Observed::default(),
            waiting: 0,
            in_flight: Vec::new(),
        };
        let nodes = (0..nodes).map(node).collect();
        let app = App { is_running, ..App::default() };
        Self { now: Duration::ZERO, random, app, nodes, arrived: 0, served: 0, rejected: 0 }
    }

    fn request(&mut self, index: usize) {
        let lag = self.random.below(WORKER_LAG_TICKS as u64) as usize;
        self.arrived += 1;
        self.nodes[index].seen.was_used = true;
        self.nodes[index].waiting += 1;
        if self.nodes[index].phases[lag] == SleepPhase::Awake {
            self.forward(index);
        }
    }

    fn forward(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if !self.app.is_running && !self.app.stays_open {
            node.seen.was_unreachable |= node.waiting > 0;
            return;
        }

        for _ in 0..std::mem::take(&mut node.waiting) {
            let longest = if self.random.below(10) == 0 { 5_000 } else { 100 };
            node.in_flight.push(self.now + Duration::from_millis(self.random.below(longest)));
            self.served += 1;
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += TICK;
            (0..self.nodes.len()).for_each(|index| self.tick(index));
        }
    }

    fn tick(&mut self, index: usize) {
        let now = self.now;
        let node = &mut self.nodes[index];
        let is_served = self.app.is_running && self.app.stopping == 0;
        assert!(is_served || node.in_flight.is_empty(), "a request is cut at {now:?}");
        node.in_flight.retain(|end| *end > now);

        match node.machine.phase() {
            SleepPhase::Awake => self.forward(index),
            SleepPhase::Failed => self.rejected += std::mem::take(&mut node.waiting),
            _ => node.seen.is_wanted |= node.waiting > 0,
        }

        let node = &mut self.nodes[index];
        let is_woken = node.seen.is_wanted || node.seen.was_unreachable;
        if now >= node.step.1 || (is_woken && matches!(node.step.0, Step::Wait(_))) {
            self.finish_step(index);
            self.begin_step(index);
        }

        let node = &mut self.nodes[index];
        node.phases.pop_back();
        node.phases.push_front(node.machine.phase());
    }

    fn finish_step(&mut self, index: usize) {
        let Self { app, now, .. } = self;
        let node = &mut self.nodes[index];
        match node.step.0 {
            Step::Wait(_) => {}
            Step::Check { .. } => node.machine.handle_check(app.is_running || app.stays_open, *now),
            Step::Start { is_running } => {
                app.is_running |= !is_running && !app.is_broken;
                node.machine.handle_start(app.is_running, *now);
            }
            Step::Stop => {
                app.stopping -= 1;
                app.is_running = false;
                let result =
                    if app.stays_open { StopResult::StillOpen } else { StopResult::Closed };
                node.machine.handle_stop(result, *now);
            }
        }
    }

    fn begin_step(&mut self, index: usize) {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != index);
        let others = OtherNodes::of(others.map(|(_, node)| node.phases[node.network_lag]));
        let has_others = self.nodes.len() > 1;

        let node = &mut self.nodes[index];
        let seen = Observed {
            has_work: !node.in_flight.is_empty(),
            others: has_others.then_some(others),
            ..std::mem::take(&mut node.seen)
        };
        let step = node.machine.poll(&seen, self.now);
        match step {
            Step::Start { is_running: false } => self.app.starts.push(self.now),
            Step::Stop => {
                self.app.stopping += 1;
                self.app.stops += 1;
            }
            _ => {}
        }

        let longest_ms = if matches!(step, Step::Check { .. }) { 30 } else { 1_500 };
        let end = self.now + Duration::from_millis(self.random.below(longest_ms));
        node.step = (step, if let Step::Wait(until) = step { until } else { end });
    }

    fn phases(&self) -> Vec<SleepPhase> {
        self.nodes.iter().map(|node| node.machine.phase()).collect()
    }
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn requests_that_race_with_starts_and_stops_are_all_served() {
    for seed in 0..test_size(150, 5_000) {
        let nodes = 1 + seed as usize % 3;
        let mut world = World::new(seed, nodes, seed % 2 == 0);
        for _ in 0..30 {
            // Most pauses end around the time of a stop.
            let pause_ms = 1_500 + world.random.below(3_500);
            world.run_for(Duration::from_millis(pause_ms));
            for _ in 0..=world.random.below(3) {
                let node = world.random.below(nodes as u64) as usize;
                world.request(node);
            }
        }

        world.run_for(seconds(30));
        assert_eq!((world.served, world.rejected), (world.arrived, 0), "seed {seed}");
        assert!(world.app.stops > 0 && !world.app.is_running, "seed {seed}");
        assert_eq!(world.phases(), vec![SleepPhase::Asleep; nodes], "seed {seed}");
    }
}

#[test]
fn it_sleeps_without_a_first_request_and_starts_once_for_many() {
    for stays_open in [false, true] {
        let mut world = World::new(1, 1, true);
        world.app.stays_open = stays_open;
        world.run_for(seconds(60));
        assert_eq!((world.app.stops, world.phases()), (1, vec![SleepPhase::Asleep]));

        for _ in 0..100 {
            world.request(0);
            world.run_for(TICK);
        }
        world.run_for(seconds(1));
        assert_eq!((world.app.starts.len(), world.served), (1, 100));
    }
}

#[test]
fn it_follows_what_someone_else_does() {
    let mut world = World::new(1, 1, false);
    world.run_for(seconds(1));
    world.app.is_running = true;
    world.run_for(seconds(10));
    assert_eq!((world.app.starts.len(), world.app.stops), (0, 1));

    world.nodes[0].machine.handle_change(seconds(3_600));
    world.request(0);
    world.run_for(seconds(8));
    world.app.is_running = false;
    world.request(0);
    world.run_for(seconds(3));
    assert_eq!((world.app.starts.len(), world.served), (2, 2));

    world.run_for(seconds(6));
    world.app.is_running = false;
    world.run_for(seconds(20));
    assert_eq!((world.app.starts.len(), world.phases()), (2, vec![SleepPhase::Asleep]));
}

#[test]
fn a_failed_start_is_repeated_with_a_backoff_while_clients_come() {
    let mut world = World::new(1, 1, false);
    world.app.is_broken = true;
    for _ in 0..300 {
        world.request(0);
        world.run_for(seconds(1));
    }
    let starts = world.app.starts.clone();
    let pauses: Vec<_> = starts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    for (earlier, pause) in (0..).zip(&pauses) {
        let delay = START_BACKOFF.delay(earlier);
        assert!((delay..delay + seconds(3)).contains(pause), "{pauses:?}");
    }
    assert!(pauses.len() >= 7, "{pauses:?}");

    world.run_for(seconds(300));
    assert_eq!((&world.app.starts, world.phases()), (&starts, vec![SleepPhase::Asleep]));
    world.app.is_broken = false;
    world.request(0);
    world.run_for(seconds(2));
    assert_eq!((world.served, world.rejected), (1, 300));
}
