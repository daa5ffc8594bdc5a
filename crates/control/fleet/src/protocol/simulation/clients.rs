//! The requests of one node: to the site that is changed, to a busy neighbour, and from a scanner.

use evenkeel_outcomes::{LatencyBucket, Outcome, Period, Phase, Scope, SiteKey};
use evenkeel_types::SplitMix64;

use super::TICK;

/// The ways in which a change breaks the site.
pub(super) const FAULTS: [&str; 8] = [
    "fails",
    "half fails",
    "hangs",
    "half hangs",
    "slow",
    "not found",
    "mistyped host",
    "closed port",
];
pub(super) const SITE: Option<&str> = Some("shop");

/// A configuration is a version and its fault.
pub(super) fn fault_of(config: &str) -> &str {
    config.split_once(' ').unwrap().1
}

pub(super) fn scope(name: Option<&str>) -> Scope {
    let site = SiteKey { listener: "web".parse().unwrap(), name: name.map(Into::into) };
    Scope { site, route: None, pool: None }
}

#[derive(Debug)]
pub(super) struct Clients {
    /// The mean requests per second to the site.
    pub(super) rate: u64,
    errors_in_1000: u64,
    /// The remaining ticks of a scanner's visit, which adds two requests a second to the site.
    scan_ticks: u64,
}

impl Clients {
    pub(super) fn new(random: &mut SplitMix64) -> Self {
        let rate = [1, 2, 5, 10, 30, 100, 1_000][random.below(7) as usize];
        Self { rate, errors_in_1000: [0, 1, 10, 30][random.below(4) as usize], scan_ticks: 0 }
    }

    pub(super) fn tick(&mut self, random: &mut SplitMix64) {
        self.scan_ticks =
            if random.below(1_200) == 0 { 40 } else { self.scan_ticks.saturating_sub(1) };
    }

    /// What the clients of one tick get.
    pub(super) fn draw(&self, fault: &str, random: &mut SplitMix64) -> Period {
        let mut period = Period::default();
        if fault == "closed port" {
            return period;
        }
        period.scopes.entry(scope(Some("busy"))).or_default().record(
            Outcome::of_status(200),
            0,
            250,
        );

        let site = if fault == "mistyped host" { None } else { SITE };
        let record = period.scopes.entry(scope(site)).or_default();
        let scans = if self.scan_ticks > 0 { arrivals(2, random) } else { 0 };

        for index in 0..scans + arrivals(self.rate, random) {
            // Most latencies are 20 to 40 ms, and a long tail doubles that up to five times.
            let doublings = (random.next_u64().trailing_zeros() / 2).min(5);
            let latency_us = (20_000 + random.below(20_000)) << doublings;
            let usual = match random.below(1_000) {
                number if index < scans || number >= 950 => Outcome::of_status(404),
                number if number < self.errors_in_1000 => Outcome::of_status(500),
                _ => Outcome::of_status(200),
            };

            match (fault, random.below(2)) {
                ("fails", _) | ("half fails", 0) => record.record(Outcome::of_status(502), 0, 1),
                ("hangs", _) | ("half hangs", 0) => {
                    record.waiting[Phase::Target] += 1;
                    record.latencies.add(LatencyBucket::of(1_000_000), 1);
                }
                ("slow", _) => record.record(usual, latency_us + 3_000_000, 1),
                ("not found" | "mistyped host", _) => record.record(Outcome::of_status(404), 0, 1),
                _ => record.record(usual, latency_us, 1),
            }
        }

        period.scopes.retain(|_, record| record.requests() > 0);
        period
    }
}

/// The number of arrivals of a Poisson process in one tick.
fn arrivals(rate: u64, random: &mut SplitMix64) -> u64 {
    let mut remaining = rate as f64 * TICK.as_secs_f64();
    let mut count = 0;
    loop {
        remaining += ((1 + random.below(1 << 30)) as f64 / f64::from(1 << 30)).ln();
        if remaining < 0.0 {
            return count;
        }
        count += 1;
    }
}
