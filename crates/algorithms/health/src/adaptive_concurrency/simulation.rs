//! An application with a number of workers, behind the limit and its queue.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use evenkeel_types::SplitMix64;

use super::*;

const QUEUE_TIMEOUT_MS: u64 = 1_000;
const STEP_MS: u64 = 5;
const SAMPLE_INTERVAL_MS: u64 = 250;
const KINDS: usize = 20;
const SEEDS: std::ops::Range<u64> = 0..2;

/// What the clients ask of an application.
#[derive(Debug, Clone, Copy)]
struct Load {
    workers: usize,
    clients: Clients,
    /// Each request draws one of these times, and varies it by half.
    costs_ms: &'static [u64],
    /// Whether the requests of each cost are a kind of their own.
    has_kinds: bool,
}

#[derive(Debug, Clone, Copy)]
enum Clients {
    PerSecond(u64),
    /// Each sends its next request when the last one has ended.
    Connections(usize),
}

/// The result of a stretch of time.
#[derive(Debug, Default)]
struct Totals {
    rejected: u64,
    busy_percent: u64,
    mean_in_flight: u64,
}

struct World {
    random: SplitMix64,
    limit: AdaptiveLimit,
    now_ms: u64,
    /// When each request in the pool's queue has arrived.
    queue: VecDeque<u64>,
    /// When each request that waits for a worker was admitted.
    backlog: VecDeque<u64>,
    /// When each request at a worker ends, when it was admitted, and its kind.
    working: BinaryHeap<Reverse<(u64, u64, usize)>>,
    sample: [LatencySums; KINDS],
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            random: SplitMix64::new(seed),
            limit: AdaptiveLimit::default(),
            now_ms: 0,
            queue: VecDeque::new(),
            backlog: VecDeque::new(),
            working: BinaryHeap::new(),
            sample: [LatencySums::default(); KINDS],
        }
    }

    fn run(&mut self, load: Load, seconds: u64) -> Totals {
        let steps = seconds * 1_000 / STEP_MS;
        let mut totals = Totals::default();

        for _ in 0..steps {
            self.now_ms += STEP_MS;
            self.finish_requests();
            self.add_arrivals(load.clients);
            self.start_requests(load);

            let now_ms = self.now_ms;
            while self.queue.pop_front_if(|at_ms| *at_ms + QUEUE_TIMEOUT_MS <= now_ms).is_some() {
                totals.rejected += 1;
            }
            if now_ms.is_multiple_of(SAMPLE_INTERVAL_MS) {
                self.report();
            }

            totals.busy_percent += 100 * self.working.len() as u64;
            totals.mean_in_flight += self.in_flight() as u64;
        }

        totals.busy_percent /= steps * load.workers as u64;
        totals.mean_in_flight /= steps;
        totals
    }

    fn in_flight(&self) -> usize {
        self.backlog.len() + self.working.len()
    }

    fn finish_requests(&mut self) {
        while let Some(Reverse((ends_ms, admitted_ms, kind))) = self.working.peek().copied()
            && ends_ms <= self.now_ms
        {
            self.working.pop();

            let latency_us = (ends_ms - admitted_ms) as f64 * 1e3;
            let sums = &mut self.sample[kind];
            sums.responses += 1.0;
            sums.total_us += latency_us;
            sums.squared_us += latency_us * latency_us;
        }
    }

    fn add_arrivals(&mut self, clients: Clients) {
        let count = match clients {
            Clients::PerSecond(rate) => {
                (rate * STEP_MS + self.random.below(1_000)) as usize / 1_000
            }
            Clients::Connections(all) => all.saturating_sub(self.queue.len() + self.in_flight()),
        };
        self.queue.extend(std::iter::repeat_n(self.now_ms, count));
    }

    fn start_requests(&mut self, load: Load) {
        while self.in_flight() < self.limit.limit() as usize && self.queue.pop_front().is_some() {
            self.backlog.push_back(self.now_ms);
        }

        while self.working.len() < load.workers
            && let Some(admitted_ms) = self.backlog.pop_front()
        {
            let cost_ms = load.costs_ms[self.random.below(load.costs_ms.len() as u64) as usize];
            let time_ms = cost_ms / 2 + self.random.below(cost_ms + 1);
            let ends_ms = self.now_ms + time_ms.next_multiple_of(STEP_MS);
            let kind = load.costs_ms.iter().position(|cost| load.has_kinds && *cost == cost_ms);
            self.working.push(Reverse((ends_ms, admitted_ms, kind.unwrap_or(0))));
        }
    }

    fn report(&mut self) {
        let sample = std::mem::take(&mut self.sample);
        self.limit.sample(&sample, self.in_flight() as u64);
    }
}

fn load(workers: usize, rate: u64, costs_ms: &'static [u64]) -> Load {
    Load { workers, clients: Clients::PerSecond(rate), costs_ms, has_kinds: true }
}

const PAGES_AND_IMAGES: &[u64] = &[800, 5];
const MANY_IMAGES: &[u64] = &[800, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5];
const RARE_REPORTS: &[u64] = &[5_000, 200, 200, 200, 200, 200, 200, 50, 50, 50, 5, 5, 5, 5, 5, 5];

/// The same requests if nothing in them shows what they cost.
fn of_one_kind(load: Load) -> Load {
    Load { has_kinds: false, ..load }
}

/// Twice as many requests as the application can serve.
fn overload(workers: usize, costs_ms: &'static [u64]) -> Load {
    let mean_cost_ms = costs_ms.iter().sum::<u64>() / costs_ms.len() as u64;
    load(workers, 2_000 * workers as u64 / mean_cost_ms, costs_ms)
}

#[test]
fn an_application_with_room_rejects_nothing_whatever_its_requests_cost() {
    for (load, warm_up_seconds) in [
        (load(32, 24, PAGES_AND_IMAGES), 0),
        (load(32, 50, PAGES_AND_IMAGES), 0),
        (load(32, 400, MANY_IMAGES), 0),
        (of_one_kind(load(32, 24, PAGES_AND_IMAGES)), 0),
        (of_one_kind(load(32, 400, MANY_IMAGES)), 30),
        (load(64, 60, RARE_REPORTS), 30),
        (load(100, 30, &[2_000]), 30),
        (load(400, 1_000, &[200]), 30),
    ] {
        for seed in SEEDS {
            let mut world = World::new(seed);
            if warm_up_seconds > 0 {
                world.run(load, warm_up_seconds);
            }

            let totals = world.run(load, 300);
            assert_eq!(totals.rejected, 0, "{load:?}, seed {seed}: {totals:?}");
        }
    }
}

#[test]
fn an_overloaded_application_stays_busy_with_a_short_backlog() {
    for (load, max_in_flight) in [
        (overload(4, &[100]), 12),
        (overload(8, &[200]), 20),
        (overload(40, &[100]), 80),
        (overload(150, &[200]), 300),
        (overload(16, &[2_000]), 40),
        (overload(16, PAGES_AND_IMAGES), 48),
        (overload(8, MANY_IMAGES), 24),
        (of_one_kind(overload(16, PAGES_AND_IMAGES)), 48),
    ] {
        for seed in SEEDS {
            let mut world = World::new(seed);
            world.run(load, 10);

            for seconds in [50, 540] {
                let totals = world.run(load, seconds);
                let is_right = totals.busy_percent >= 90 && totals.mean_in_flight <= max_in_flight;
                assert!(is_right, "{load:?}, seed {seed}, {seconds} s: {totals:?}");
            }
        }
    }
}

#[test]
fn the_limit_follows_an_application_that_shrinks_and_recovers() {
    for seed in SEEDS {
        let mut world = World::new(seed);
        let healthy = load(32, 200, &[50]);
        world.run(healthy, 70);

        let impaired = load(4, 200, &[1_000]);
        world.run(impaired, 30);
        assert!(world.run(impaired, 70).mean_in_flight <= 12, "seed {seed}");

        world.run(healthy, 5);
        assert_eq!(world.run(healthy, 120).rejected, 0, "seed {seed}");
    }
}

#[test]
fn slower_responses_become_usual_if_the_application_has_room() {
    for seed in SEEDS {
        let mut world = World::new(seed);
        world.run(load(200, 60, &[50]), 70);

        let slower = load(200, 60, &[1_000]);
        world.run(slower, 45);
        assert_eq!(world.run(slower, 200).rejected, 0, "seed {seed}");
    }
}

#[test]
fn a_crawler_with_fewer_connections_than_the_limit_is_limited_too() {
    for seed in SEEDS {
        let mut world = World::new(seed);
        let visitors = load(2, 4, &[100]);
        world.run(visitors, 60);

        let crawl = Load { clients: Clients::Connections(16), ..visitors };
        world.run(crawl, 40);

        let totals = world.run(crawl, 200);
        assert!(totals.busy_percent >= 95 && totals.mean_in_flight <= 6, "seed {seed}: {totals:?}");
    }
}

#[test]
fn an_unused_limit_does_not_change() {
    let mut limit = AdaptiveLimit::default();

    for sample in 0..1_000 {
        let total_us = f64::from(1_000 + sample % 7 * 1_000);
        limit.sample(&[LatencySums { responses: 1.0, total_us, squared_us: total_us.powi(2) }], 3);
    }
    assert_eq!(limit.limit, INITIAL_LIMIT);
}

#[test]
fn extreme_samples_leave_the_limit_in_its_range() {
    let random = &mut SplitMix64::new(1);
    let mut limit = AdaptiveLimit::default();

    for _ in 0..20_000 {
        let mut extreme = || [0, 1, 1 << 20, 1 << 40, u64::MAX][random.below(5) as usize];
        let sums = LatencySums {
            responses: (extreme() >> 16) as f64,
            total_us: extreme() as f64,
            squared_us: extreme() as f64,
        };

        limit.sample(&[sums], extreme());
        assert!((MIN_LIMIT..=MAX_LIMIT).contains(&limit.limit), "{limit:?}");
    }
}
