//! Searches random scenarios for one in which `auto` is worse than least connections.

mod run;
mod scenario;

use evenkeel_types::SplitMix64;

use self::run::{REQUESTS, run};
use self::scenario::{Random, Scenario};
use crate::Algorithm;

const MAX_RATIO: f64 = 1.15;
/// Three standard errors of the rank of the 99th percentile among [`REQUESTS`].
const RANK_ERROR: f64 = 0.003;

/// `auto` against least connections, in one scenario.
struct Comparison {
    /// Of the 99th percentiles.
    ratio: f64,
    /// Beyond sampling error.
    is_slower: bool,
    fails_more: bool,
}

fn compare(seed: u64) -> Comparison {
    let scenario = Scenario::draw(&mut Random(SplitMix64::new(seed)));
    let [auto, least] = [Algorithm::Auto, Algorithm::LeastConnections]
        .map(|algorithm| run(&scenario, algorithm, seed));

    // Failing a request must not pay, so the same number of successful ones is compared.
    let served = auto.len().min(least.len()) as f64;
    let percentile = |latencies: &[f64], share: f64| latencies[(served * share) as usize];
    let ratio = percentile(&auto, 0.99) / percentile(&least, 0.99);
    let is_slower =
        percentile(&auto, 0.99 - RANK_ERROR) > MAX_RATIO * percentile(&least, 0.99 + RANK_ERROR);

    let [own, theirs] = [&auto, &least].map(|latencies| (REQUESTS - latencies.len()) as f64);
    let fails_more = own > theirs + 3.0 * (own + theirs).sqrt();
    if is_slower || fails_more {
        eprintln!("seed {seed}: p99 {ratio:.2} ×, {own} against {theirs} failures: {scenario:.3?}");
    }
    Comparison { ratio, is_slower, fails_more }
}

#[test]
#[ignore = "takes long"]
#[expect(clippy::disallowed_methods, reason = "only this test reads the environment")]
fn auto_is_never_worse_than_least_connections() {
    let seeds = std::env::var("EVENKEEL_SCENARIOS").unwrap_or("0..100".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range of seeds, such as 0..1000");
    let all: Vec<_> = (first.parse().unwrap()..end.parse().unwrap()).map(compare).collect();

    for bounds in [0.0, 0.5, 0.7, 0.85, 0.95, 1.05, MAX_RATIO, 1.5, f64::INFINITY].windows(2) {
        let count = all.iter().filter(|one| (bounds[0]..bounds[1]).contains(&one.ratio)).count();
        let bar = "█".repeat((count * 80).div_ceil(all.len()));
        eprintln!("{:4.2} to {:4.2} {count:4} {bar}", bounds[0], bounds[1]);
    }
    assert_eq!(all.iter().filter(|one| one.is_slower || one.fails_more).count(), 0);
}
