//! The cost of updating the health state of one of this many targets.

use std::time::Duration;

use divan::{Bencher, black_box};
use evenkeel_health::{HealthPolicy, Outcome, PassivePolicy, PoolHealth, ProbePolicy};
use evenkeel_types::{Reason, SplitMix64};

use crate::size;

const TARGETS: [usize; 3] = [10, 1_000, 10_000];
const TEST_SIZE: usize = 1_000;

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
        max_eject_for: Duration::from_secs(300),
        max_ejected_percent: 50,
    }),
    breaker: None,
};

/// Targets that their probes found up.
fn pool(targets: usize) -> PoolHealth<u32> {
    let mut health = PoolHealth::new(POLICY);
    for key in 0..targets as u32 {
        health.insert(key, Duration::ZERO);
        health.handle(key, Outcome::ProbeOk, Duration::ZERO);
    }
    health
}

/// Handles an outcome for a random target, ten microseconds after the last one.
fn handle<const N: usize>(bencher: Bencher<'_, '_>, outcome: impl Fn(u64) -> Outcome) {
    let targets = size(N, TEST_SIZE);
    let mut health = pool(targets);
    let mut random = SplitMix64::new(1);
    let mut count = 0;
    bencher.bench_local(|| {
        count += 1;
        let key = random.below(targets as u64) as u32;
        let now = Duration::from_micros(10 * count);
        health.handle(black_box(key), outcome(count), now)
    });
}

#[divan::bench(consts = TARGETS)]
fn handle_a_good_probe<const N: usize>(bencher: Bencher<'_, '_>) {
    handle::<N>(bencher, |_| Outcome::ProbeOk);
}

/// Half of the probes fail, so that health states change.
#[divan::bench(consts = TARGETS)]
fn handle_flapping_probes<const N: usize>(bencher: Bencher<'_, '_>) {
    handle::<N>(bencher, |count| match count % 8 {
        0..4 => Outcome::ProbeOk,
        _ => Outcome::ProbeFailed(Reason::ProbeRefused),
    });
}

#[divan::bench(consts = TARGETS)]
fn handle_responses<const N: usize>(bencher: Bencher<'_, '_>) {
    handle::<N>(bencher, |count| Outcome::Responses { requests: 100, failures_5xx: count % 3 });
}

/// Every third outcome ejects its target; the ejections end over time.
#[divan::bench(consts = TARGETS)]
fn handle_connect_errors<const N: usize>(bencher: Bencher<'_, '_>) {
    handle::<N>(bencher, |count| Outcome::ConnectErrors((count % 3) as u32 + 1));
}

#[divan::bench(consts = TARGETS)]
fn poll_when_nothing_is_due<const N: usize>(bencher: Bencher<'_, '_>) {
    let mut health = pool(size(N, TEST_SIZE));
    let mut count = 0;
    bencher.bench_local(|| {
        count += 1;
        health.poll(Duration::from_micros(count))
    });
}

/// Half of the targets come back at once.
#[divan::bench(consts = TARGETS, sample_count = 20)]
fn poll_when_half_are_due<const N: usize>(bencher: Bencher<'_, '_>) {
    let targets = size(N, TEST_SIZE);
    let mut ejected = pool(targets);
    for key in 0..targets as u32 / 2 {
        ejected.handle(key, Outcome::ConnectErrors(3), Duration::from_secs(1));
    }
    let ejected = || ejected.clone();
    bencher.with_inputs(ejected).bench_local_refs(|health| health.poll(Duration::from_secs(60)));
}
