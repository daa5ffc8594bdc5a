//! The benchmark's scenarios in virtual time, without retries or ejection.

use std::ops::Range;
use std::time::Duration;

use evenkeel_testkit::queueing::{
    Completion, Disturbance, Ideal, Outcome, Policy, SCENARIOS, Scenario, Servers, simulate,
};
use evenkeel_types::SplitMix64;

use crate::{
    Algorithm, AttemptOutcome, Candidate, Loads, PickContext, ResponseHistory, Table, TargetIndex,
    build, pick,
};

pub(crate) struct Balancer {
    algorithm: Algorithm,
    table: Table,
    in_flight: Vec<u32>,
    pub(crate) histories: Vec<ResponseHistory>,
    pub(crate) now: Duration,
    sequence: u64,
    random: SplitMix64,
}

impl Loads for Balancer {
    fn admits(&self, _: TargetIndex) -> bool {
        true
    }

    fn in_flight(&self, slot: TargetIndex) -> u32 {
        self.in_flight[slot.0 as usize]
    }

    fn in_flight_in_all(&self) -> u64 {
        self.in_flight.iter().sum::<u32>().into()
    }

    fn latency_us(&self, slot: TargetIndex) -> u32 {
        self.histories[slot.0 as usize].peak_latency_us(self.now)
    }

    fn history(&self, slot: TargetIndex) -> Option<&ResponseHistory> {
        self.histories.get(slot.0 as usize)
    }

    fn history_time(&self) -> Duration {
        self.now
    }
}

impl Policy for Balancer {
    fn pick(&mut self, now: f64, members: Range<usize>, _: &Servers) -> usize {
        if self.table.len() != members.len() {
            let candidate = |index| Candidate {
                key: index as u64,
                weight: 1,
                priority: 0,
                available: members.contains(&index),
            };
            self.table =
                build(self.algorithm, &(0..members.end).map(candidate).collect::<Vec<_>>());
        }
        self.now = Duration::from_secs_f64(now);
        self.begin()
    }

    fn handle_response(&mut self, server: usize, latency: f64, completion: Completion) {
        self.now = Duration::from_secs_f64(completion.at);
        self.end(server, if completion.is_ok { 200 } else { 500 }, (latency * 1e6) as u64);
    }
}

impl Balancer {
    fn new(algorithm: Algorithm, servers: usize, seed: u64) -> Self {
        Self {
            algorithm,
            table: build(algorithm, &[]),
            in_flight: vec![0; servers],
            histories: (0..servers).map(|_| ResponseHistory::default()).collect(),
            now: Duration::ZERO,
            sequence: 0,
            random: SplitMix64::new(!seed),
        }
    }

    /// Sends one request after the other, and counts them by server. `respond` gives a server's
    /// status and latency in milliseconds.
    fn sequence(&mut self, requests: usize, respond: impl Fn(usize) -> (u16, u64)) -> Vec<usize> {
        let mut counts = vec![0; self.in_flight.len()];
        for _ in 0..requests {
            let server = self.begin();
            let (status, ms) = respond(server);
            self.now += Duration::from_millis(ms);
            self.end(server, status, ms * 1_000);
            counts[server] += 1;
        }
        counts
    }

    pub(crate) fn begin(&mut self) -> usize {
        self.sequence += 1;
        let context = PickContext {
            sequence: self.sequence,
            hash: self.random.next_u64(),
            random: self.random.next_u64(),
        };
        let server = pick(&self.table, self, context).unwrap().0 as usize;
        self.in_flight[server] += 1;
        self.histories[server].handle_attempt(self.now);
        server
    }

    pub(crate) fn end(&mut self, server: usize, status: u16, latency_us: u64) {
        self.in_flight[server] -= 1;
        if status < 400 {
            self.histories[server].record_peak(latency_us, self.now);
        }
        self.histories[server].handle_outcome(
            AttemptOutcome::of_status(status, latency_us),
            self.in_flight[server],
            self.now,
        );
    }
}

fn run(algorithm: Algorithm, scenario: Scenario, length: f64, seed: u64) -> Outcome {
    simulate(scenario, length, seed, |index| {
        Balancer::new(algorithm, scenario.servers, seed ^ index as u64)
    })
}

fn weighted(algorithm: Algorithm, weights: &[u16]) -> Balancer {
    seeded(algorithm, weights, 1)
}

pub(crate) fn seeded(algorithm: Algorithm, weights: &[u16], seed: u64) -> Balancer {
    Balancer {
        table: build(algorithm, &crate::testing::pool(weights)),
        ..Balancer::new(algorithm, weights.len(), seed)
    }
}

#[test]
#[ignore = "takes long"]
fn auto_is_as_good_as_the_best_algorithm_in_every_scenario() {
    let even = Scenario { load: 0.7, ..SCENARIOS[0] };
    let others = [
        Scenario { name: "single workers", workers: 1, ..even },
        Scenario {
            name: "half twice as slow",
            disturbed: 5,
            disturbance: Disturbance::Slow(2.0),
            ..even
        },
        Scenario { name: "most slow", disturbed: 8, disturbance: Disturbance::Slow(3.0), ..even },
        Scenario { name: "slow and nearly full", disturbed: 2, load: 0.9, ..even },
        Scenario { name: "pauses behind three", balancers: 3, ..SCENARIOS[2] },
    ];
    for (seed, scenario) in (0..).zip(SCENARIOS.into_iter().chain(others)) {
        let auto = run(Algorithm::Auto, scenario, 10.0, seed);
        let p99 = auto.percentile_ms(0.99);
        for other in [
            Algorithm::RoundRobin,
            Algorithm::LeastConnections,
            Algorithm::P2c,
            Algorithm::PeakEwma,
        ] {
            let theirs = run(other, scenario, 10.0, seed).percentile_ms(0.99);
            let is_uneven = ["two-slow", "3-balancers"].contains(&scenario.name)
                && other != Algorithm::PeakEwma;
            let limit = if is_uneven { 0.6 } else { 1.05 };
            assert!(p99 <= limit * theirs, "{}: {p99} against {theirs} of {other}", scenario.name);
        }
        let ideal = simulate(scenario, 10.0, seed, |_| Ideal::default()).percentile_ms(0.99);
        // Each balancer has to notice a pause by itself, with requests of its own.
        let limit = if scenario.name == "pauses behind three" { 1.3 } else { 1.25 };
        assert!(p99 <= limit * ideal, "{}: {p99} against the ideal {ideal}", scenario.name);
        assert!(auto.failed_percent() < 1.0, "{}", scenario.name);
    }
}

#[test]
fn peak_ewma_notices_pauses() {
    for seed in 0..3 {
        let p99 = |algorithm| run(algorithm, SCENARIOS[2], 10.0, seed).percentile_ms(0.99);
        assert!(p99(Algorithm::PeakEwma) < 1.3 * p99(Algorithm::LeastConnections), "seed {seed}");
    }
}

#[test]
fn auto_avoids_a_slow_or_failing_server_and_sees_it_recover() {
    for bad in [(200, 200), (500, 1), (429, 1)] {
        let mut balancer = weighted(Algorithm::Auto, &[1; 4]);
        let avoided =
            balancer.sequence(1_000, |server| if server == 0 { bad } else { (200, 20) })[0];
        assert!((2..=15).contains(&avoided), "{bad:?}: {avoided}");
        balancer.sequence(1_000, |_| (200, 20));
        let recovered = balancer.sequence(1_000, |_| (200, 20))[0];
        assert!(recovered > 200, "{bad:?}: {recovered}");
    }
}

#[test]
fn auto_is_not_attracted_by_a_server_that_finds_nothing() {
    let counts = weighted(Algorithm::Auto, &[1; 4])
        .sequence(1_000, |server| if server == 0 { (404, 1) } else { (200, 20) });
    assert!(counts[0] < 30, "{counts:?}");
}

#[test]
fn auto_notices_a_silent_server_before_its_first_late_response() {
    let mut balancer = weighted(Algorithm::Auto, &[1, 1]);
    balancer.sequence(100, |_| (200, 20));
    let silent = balancer.begin();
    balancer.now += Duration::from_millis(60);
    assert!((0..10).all(|_| balancer.begin() != silent));
}

#[test]
fn auto_follows_weights_when_idle_and_when_busy() {
    let mut balancer = weighted(Algorithm::Auto, &[1, 3]);
    let counts = balancer.sequence(2_000, |_| (200, 20));
    assert!((440..560).contains(&counts[0]), "{counts:?}");
    (0..400).for_each(|_| _ = balancer.begin());
    assert!((95..=105).contains(&balancer.in_flight[0]), "{:?}", balancer.in_flight);
}

#[test]
fn every_algorithm_ramps_up_with_sequential_requests() {
    for &algorithm in Algorithm::ALL {
        for tenths in [1, 5, 9] {
            let candidates =
                crate::testing::pool(&crate::reduced_weights(&[(1, tenths), (1, 10), (1, 10)]));
            let table =
                build(algorithm, &candidates).with_slow_start(&candidates, &[tenths, 10, 10]);
            let got = Balancer { table, ..Balancer::new(algorithm, 3, 1) }
                .sequence(3_000, |_| (200, 1))[0] as f64;
            let all = if algorithm == Algorithm::First { 10 } else { 20 + tenths };
            let expected = 3_000.0 * f64::from(tenths) / f64::from(all);
            assert!(
                (0.7..1.3).contains(&(got / expected)),
                "{algorithm}: {got} instead of {expected}"
            );
        }
    }
}
