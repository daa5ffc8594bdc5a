//! Simulates a pool of fifty flapping targets in virtual time. A failure prints its seed, for
//! replay.
#![allow(clippy::disallowed_methods, reason = "a test may look at the world")]

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_types::{Reason, SplitMix64};

use crate::{
    HealthPolicy, HealthState, Outcome, PassivePolicy, PoolHealth, ProbePolicy, first_probe_delay,
    probe_delay,
};

const TARGETS: u32 = 50;
const INTERVAL: Duration = Duration::from_secs(2);
const LENGTH: Duration = Duration::from_secs(900);

const POLICY: HealthPolicy = HealthPolicy {
    probe: Some(ProbePolicy { rise: 2, fall: 3 }),
    passive: Some(PassivePolicy {
        connect_errors: 3,
        ejects_for_errors: true,
        http_5xx_percent: 50,
        consecutive_5xx: 0,
        slow_factor: 0,
        min_requests: 20,
        window: Duration::from_secs(10),
        eject_for: Duration::from_secs(10),
        max_eject_for: Duration::from_secs(120),
        max_ejected_percent: 40,
    }),
    breaker: None,
};

/// A target's real condition, which the code under test sees only through outcomes.
struct SimulatedTarget {
    works: bool,
    fails_requests: bool,
    changes_at: Duration,
    probe_at: Duration,
    streak: u32,
}

struct Simulation {
    seed: u64,
    random: SplitMix64,
    now: Duration,
    health: PoolHealth<u32>,
    origins: BTreeMap<u32, SimulatedTarget>,
    transitions: u32,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let mut health = PoolHealth::new(POLICY);
        let mut origins = BTreeMap::new();
        for key in 0..TARGETS {
            health.insert(key, Duration::ZERO);
            let probe_at = first_probe_delay(INTERVAL, random.next_u64());
            let changes_at = Duration::from_millis(random.below(30_000));
            let origin = SimulatedTarget {
                works: true,
                fails_requests: false,
                changes_at,
                probe_at,
                streak: 0,
            };
            origins.insert(key, origin);
        }
        Self { seed, random, now: Duration::ZERO, health, origins, transitions: 0 }
    }

    fn run(&mut self) {
        while self.now < LENGTH {
            self.now += Duration::from_millis(100);
            self.transitions += self.health.poll(self.now).len() as u32;
            for key in 0..TARGETS {
                self.turn(key);
            }
            self.check();
        }
    }

    fn turn(&mut self, key: u32) {
        let now = self.now;
        let Some(origin) = self.origins.get_mut(&key) else { return };
        if origin.changes_at <= now {
            // Every fifth target flaps quickly, the others rarely.
            let scale = if key.is_multiple_of(5) { 3_000 } else { 120_000 };
            origin.changes_at = now + Duration::from_millis(500 + self.random.below(scale));
            origin.works = !origin.works;
            origin.fails_requests = self.random.below(4) == 0;
        }
        let mut outcomes = Vec::new();
        if origin.probe_at <= now {
            origin.probe_at = now + probe_delay(INTERVAL, self.random.next_u64());
            outcomes.push(if origin.works {
                Outcome::ProbeOk
            } else {
                Outcome::ProbeFailed(Reason::ProbeTimeout)
            });
        }
        if self.health.state(key).is_some_and(HealthState::is_available) {
            let requests = self.random.below(8);
            if origin.works {
                origin.streak = 0;
                let failures_5xx = if origin.fails_requests { requests } else { 0 };
                outcomes.push(Outcome::Responses { requests, failures_5xx });
            } else if requests > 0 {
                origin.streak += requests as u32;
                outcomes.push(Outcome::ConnectErrors(origin.streak));
            }
        }
        for outcome in outcomes {
            self.transitions += u32::from(self.health.handle(key, outcome, now).is_some());
        }
    }

    fn check(&mut self) {
        let seed = self.seed;
        let now = self.now;
        self.transitions += self.health.poll(now).len() as u32;
        let states: Vec<HealthState> = self.health.states().map(|(_, state)| state).collect();
        let count = |is: fn(&HealthState) -> bool| states.iter().filter(|state| is(state)).count();
        let ejected = count(|state| matches!(state, HealthState::Ejected { .. }));
        let down = count(|state| matches!(state, HealthState::Down { .. }));
        let has_working =
            count(|state| matches!(state, HealthState::Up | HealthState::Unknown)) > 0;
        assert!(has_working || ejected <= 20, "seed {seed} at {now:?}: {ejected} of 50 ejected");
        let available = self.health.available();
        assert!(
            available > 0 || down == 50,
            "seed {seed} at {now:?}: {ejected} ejected and nobody left"
        );
        assert!(
            self.health.next_deadline().is_none_or(|at| at > now),
            "seed {seed} at {now:?}: overdue"
        );
        for state in states {
            if let HealthState::Ejected { until, .. } = state {
                assert!(
                    until > now && until <= now + Duration::from_secs(120),
                    "seed {seed} at {now:?}: {until:?}"
                );
            }
        }
    }
}

/// To use another seed: `EVENKEEL_SIM_SEED=… cargo test -p evenkeel-health simulation`.
fn seeds() -> Vec<u64> {
    let wished = std::env::var("EVENKEEL_SIM_SEED").ok().and_then(|text| text.parse().ok());
    wished.map_or_else(|| (1..=6).collect(), |seed| vec![seed])
}

#[test]
#[ignore = "takes long"]
fn fifty_flapping_targets_keep_the_pool_alive_and_then_recover() {
    for seed in seeds() {
        let mut sim = Simulation::new(seed);
        sim.run();
        assert!(
            sim.transitions > 200,
            "seed {seed}: only {} transitions, nothing was tried",
            sim.transitions
        );
        // Everything is repaired: after the window and the longest ejection, all targets must be
        // up.
        for origin in sim.origins.values_mut() {
            (origin.works, origin.fails_requests, origin.changes_at) = (true, false, Duration::MAX);
        }
        let end = LENGTH + Duration::from_secs(10 + 120 + 1);
        while sim.now < end {
            sim.now += Duration::from_millis(100);
            (0..TARGETS).for_each(|key| sim.turn(key));
            sim.check();
        }
        let unwell: Vec<_> =
            sim.health.states().filter(|(_, state)| *state != HealthState::Up).collect();
        assert!(unwell.is_empty(), "seed {seed}: {unwell:?}");
    }
}

/// The pool's only target fails from time to time, and gets a hundred requests per second.
#[test]
fn a_breaker_spares_a_broken_target_and_finds_it_when_it_is_repaired() {
    let breaker = crate::policy::tests::BREAKER;
    let length = Duration::from_secs(3_600);
    let longest = breaker.max_open_for + Duration::from_secs(1);
    for seed in seeds() {
        let mut health =
            PoolHealth::new(HealthPolicy { breaker: Some(breaker), ..HealthPolicy::default() });
        health.insert(0, Duration::ZERO);
        let mut random = SplitMix64::new(seed);
        let mut now = Duration::ZERO;
        let mut works = true;
        let mut changes_at = Duration::from_secs(30);
        let mut trials = 0;
        let mut outages = 0;
        let mut wasted = 0;
        let mut lost = 0;
        while now < length {
            now += Duration::from_millis(10);
            if changes_at <= now {
                works = !works;
                outages += u32::from(!works);
                changes_at = now + longest + Duration::from_secs(random.below(90));
            }
            if health.poll(now).iter().any(|step| matches!(step.to, HealthState::HalfOpen { .. })) {
                trials = breaker.trials;
            }
            let outcome = match health.state(0) {
                Some(HealthState::Up) => {
                    Outcome::Responses { requests: 1, failures_5xx: u64::from(!works) }
                }
                Some(HealthState::HalfOpen { .. }) if trials > 0 => {
                    trials -= 1;
                    Outcome::Trial { succeeded: works }
                }
                _ => {
                    lost += u32::from(works);
                    continue;
                }
            };
            wasted += u32::from(!works);
            health.handle(0, outcome, now);
        }
        // Each outage takes half a window to be noticed, then a few trials for each time it is
        // open.
        assert!(
            outages > 10 && wasted < outages * 550,
            "seed {seed}: {wasted} in {outages} outages"
        );
        assert!(
            lost < outages * longest.as_secs() as u32 * 100,
            "seed {seed}: {lost} in {outages} outages"
        );
    }
}

/// F18: the target works every other second, and a single probe is enough to change its state.
#[test]
fn flapping_at_one_hertz_is_damped() {
    for seed in seeds() {
        let policy = HealthPolicy {
            probe: Some(ProbePolicy { rise: 1, fall: 1 }),
            ..HealthPolicy::default()
        };
        let mut health = PoolHealth::new(policy);
        health.insert(0, Duration::ZERO);
        let mut random = SplitMix64::new(seed);
        let mut now = Duration::ZERO;
        let mut flips = 0;
        let mut contrary = 0;
        let mut last = true;
        while now < Duration::from_secs(600) {
            now += probe_delay(Duration::from_millis(700), random.next_u64());
            let works = now.as_millis() % 2_000 < 1_000;
            contrary += u32::from(works != last);
            last = works;
            let outcome =
                if works { Outcome::ProbeOk } else { Outcome::ProbeFailed(Reason::ProbeStatus) };
            flips += u32::from(health.handle(0, outcome, now).is_some());
        }
        // Without damping, each contrary result would change the state.
        assert!(
            contrary > 300 && flips * 10 < contrary,
            "seed {seed}: {flips} flips of {contrary}"
        );
    }
}
