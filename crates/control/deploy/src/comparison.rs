//! Compares the traffic of a canary with that of the old targets. Has no clock and does no I/O.

use std::collections::BTreeMap;

use evenkeel_health::BadShare;
use evenkeel_outcomes::{
    ComparisonResult, LatencyBucket, Outcome, Outcomes, Regression, Symptom, Timing, compare,
};
use evenkeel_state::{Distribution, TargetTotals};
use evenkeel_telemetry::humanize::latency;
use evenkeel_types::Reason;
use serde::{Deserialize, Serialize};

/// By how much the share of redirects may exceed the old one without a warning.
const REDIRECT_MARGIN: f64 = 0.2;
/// The same for redirects to one page, which fail the canary. Clients that follow them to the canary make
/// half of its requests.
const DIVERSION_MARGIN: f64 = 0.4;

/// The traffic of both versions in the same period. The nodes of a fleet report it in etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The attempts of the new targets.
    pub new: Traffic,
    /// The attempts of the old targets.
    pub old: Traffic,
    /// The new targets are still filling their caches, so latency does not count.
    pub is_warming_up: bool,
}

/// The attempts of some targets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// All attempts, including those without a response.
    pub requests: u64,
    /// The attempts that failed, or got a 5xx response.
    pub errors: u64,
    /// The attempts that got a 4xx response.
    pub client_errors: u64,
    /// The attempts that got a redirect. Version 0.6 does not report them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub redirects: u64,
    /// About how many of them were part of a loop. Version 0.7 does not report them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub looping: u64,
    /// About how many of them led from other pages to one page; 0 if the operator allows that.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub diverted: u64,
    /// The TCP connections on which the target has sent nothing. Version 0.6 does not report them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unreplied: u64,
    /// The number of responses for each latency, which is rounded down and in microseconds.
    pub latencies_us: BTreeMap<u64, u64>,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

impl Comparison {
    /// Adds the traffic of another node.
    pub fn add(&mut self, other: &Self) {
        self.new.add_traffic(&other.new);
        self.old.add_traffic(&other.old);
        self.is_warming_up |= other.is_warming_up;
    }

    /// Why the new targets are worse, if they are. `min_requests` decides what is enough evidence.
    pub fn regression(&self) -> Option<(Reason, String)> {
        let [new, old] = [&self.new, &self.old].map(Traffic::outcomes);
        let ComparisonResult::Worse(Regression { symptom, new, old }) =
            compare(&new, &old, Timing::Concurrent)
        else {
            return self.diversion();
        };

        let reason = match symptom {
            Symptom::SlowerThan(_) | Symptom::NoReply if self.is_warming_up => return None,
            Symptom::SlowerThan(_) => Reason::CanarySlow,
            _ => Reason::CanaryErrors,
        };
        let [new, old] = [new, old].map(|share| {
            format!("{} of {} ({:.1}%)", share.bad, share.total, 100.0 * share.rate())
        });
        Some((
            reason,
            format!("{new} requests to the new targets {symptom}, against {old} to the old ones"),
        ))
    }

    /// A broken version may send everyone to its login or setup page.
    fn diversion(&self) -> Option<(Reason, String)> {
        let [new, old] = [&self.new, &self.old]
            .map(|side| BadShare { bad: side.diverted.min(side.redirects), total: side.requests });

        new.is_worse_than(old, DIVERSION_MARGIN).then(|| {
            let why = format!(
                "{} of {} requests to the new targets were redirected to one other page, against {} of {} \
                 to the old ones; if that is intended, add --allow-redirects",
                new.bad, new.total, old.bad, old.total
            );
            (Reason::CanaryErrors, why)
        })
    }

    /// What may be wrong with the new targets, but is no evidence against them. The texts have no
    /// figures, so that they stay the same while the canary runs.
    pub fn warnings(&self) -> Vec<String> {
        let [new, old] = [&self.new, &self.old]
            .map(|side| BadShare { bad: side.redirects.min(side.requests), total: side.requests });

        let mut warnings = Vec::new();
        if new.is_worse_than(old, REDIRECT_MARGIN) {
            let text = "the new targets redirect clearly more requests than the old ones; if that \
                        is not intended, cancel the deployment";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

impl Traffic {
    fn add_traffic(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        self.redirects = self.redirects.saturating_add(other.redirects);
        self.looping = self.looping.saturating_add(other.looping);
        self.diverted = self.diverted.saturating_add(other.diverted);
        self.unreplied = self.unreplied.saturating_add(other.unreplied);

        for (us, count) in &other.latencies_us {
            let sum = self.latencies_us.entry(*us).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    fn outcomes(&self) -> Outcomes {
        let mut record = Outcomes { looping: self.looping, ..Outcomes::default() };
        record.ended.add(Outcome::of_status(500), self.errors);
        record.ended.add(Outcome::of_status(400), self.client_errors);
        record.ended.add(Outcome::of_status(302), self.redirects);
        record.ended.add(Outcome::of_reason(Reason::NoReply), self.unreplied);

        let others = self.requests.saturating_sub(record.ended.total());
        record.ended.add(Outcome::of_status(200), others);

        for (us, count) in &self.latencies_us {
            record.latencies.add(LatencyBucket::of(*us), *count);
        }

        // Requests that hang, or whose clients have left, count as slow.
        let unanswered = self.requests.saturating_sub(record.latencies.total());
        record.latencies.add(LatencyBucket::of(u64::MAX), unanswered);
        record
    }
}

/// The attempts of some targets of this process, with their exact latencies.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    counts: Traffic,
    latencies: Distribution,
}

impl Measurement {
    /// Adds what a target has done between two readings of its counters.
    pub(crate) fn add(&mut self, before: &TargetTotals, now: &TargetTotals) {
        let errors =
            |totals: &TargetTotals| totals.responses[4] + totals.failures + totals.failed_calls;

        self.counts.requests += now.started.saturating_sub(before.started);
        self.counts.errors += errors(now).saturating_sub(errors(before));
        self.counts.client_errors += now.responses[3].saturating_sub(before.responses[3]);
        self.counts.redirects += now.redirects.saturating_sub(before.redirects);
        self.counts.unreplied += now.unreplied.saturating_sub(before.unreplied);
        self.latencies.add(&now.distribution.since(&before.distribution));
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let mut traffic = self.counts.clone();

        // From the slowest bucket down.
        let mut remaining = self.latencies.count_up_to(u64::MAX);
        let mut us = self.latencies.percentile_us(100);
        while remaining > 0 {
            let limit_us = LatencyBucket::of(us).lower_limit_us();
            us = limit_us.saturating_sub(1);

            let faster = if limit_us == 0 { 0 } else { self.latencies.count_up_to(us) };
            if faster < remaining {
                traffic.latencies_us.insert(limit_us, remaining - faster);
            }
            remaining = faster;
        }
        traffic
    }

    pub(crate) fn summary(&self) -> String {
        let Traffic { requests, errors, .. } = self.counts;
        let [median, p95] =
            [50, 95].map(|percent| latency(self.latencies.percentile_us(percent), requests));
        format!("{requests} requests, {errors} failed, median {median}, p95 {p95}")
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_test_size::test_size;
    use evenkeel_types::SplitMix64;

    use super::*;

    /// A canary with a tenth of the traffic. Rates are in thousandths.
    #[derive(Clone, Copy, Default)]
    struct Scenario {
        errors: u64,
        more_errors: u64,
        /// Requests to the canary that take ten times as long.
        slowed: u64,
        /// For a while, a third of all requests fail.
        has_shared_outage: bool,
    }

    impl Scenario {
        /// Decides after every 100 requests, as long as the canary has had at most `requests`.
        fn rolls_back(self, seed: u64, requests: u64) -> bool {
            let mut random = SplitMix64::new(seed);
            let mut comparison = Comparison::default();
            for step in 0.. {
                let new = (0..100).filter(|_| random.below(10) == 0).count() as u64;
                let errors = if self.has_shared_outage && (20..30).contains(&step) {
                    333
                } else {
                    self.errors
                };
                serve(
                    &mut comparison.new,
                    new,
                    errors + self.more_errors,
                    self.slowed,
                    &mut random,
                );
                serve(&mut comparison.old, 100 - new, errors, 0, &mut random);

                if comparison.new.requests > requests {
                    break;
                }
                if comparison.regression().is_some() {
                    return true;
                }
            }
            false
        }

        fn rollbacks(self, runs: u64, requests: u64) -> usize {
            let seed = |run| SplitMix64::new(run + (self.errors << 32)).next_u64();
            (0..runs).filter(|run| self.rolls_back(seed(*run), requests)).count()
        }
    }

    /// Most latencies are 20 to 40 ms, and a long tail doubles that up to five times.
    fn serve(side: &mut Traffic, requests: u64, errors: u64, slowed: u64, random: &mut SplitMix64) {
        let mut totals = TargetTotals { started: requests, ..TargetTotals::default() };
        let mut latencies = Vec::new();
        for _ in 0..requests {
            totals.responses[3] += u64::from(random.below(20) == 0);
            totals.responses[4] += u64::from(random.below(1_000) < errors);

            let doublings = (random.next_u64().trailing_zeros() / 2).min(5);
            let factor = if random.below(1_000) < slowed { 10 } else { 1 };
            latencies.push(factor * ((20_000 + random.below(20_000)) << doublings));
        }
        totals.distribution = latencies.into_iter().collect();

        let mut measured = Measurement::default();
        measured.add(&TargetTotals::default(), &totals);
        side.add_traffic(&measured.traffic());
    }

    #[test]
    #[ignore = "takes long"]
    fn at_most_one_in_a_hundred_equal_versions_is_rolled_back() {
        let runs = test_size(25, 250);
        let mut rollbacks = 0;
        for (errors, has_shared_outage) in [(0, false), (1, true), (10, false), (50, false)] {
            rollbacks += Scenario { errors, has_shared_outage, ..Scenario::default() }
                .rollbacks(runs, 2_000);
        }

        let all_runs = 4 * runs as usize;
        println!("{rollbacks} of {all_runs} rolled back");
        assert!(100 * rollbacks <= all_runs);
    }

    #[test]
    fn five_percent_more_errors_are_caught_within_500_requests() {
        // The more errors are normal, the more requests it takes to tell.
        for (errors, least) in [(0, 200), (10, 198), (20, 190), (50, 130)] {
            let caught =
                Scenario { errors, more_errors: 50, ..Scenario::default() }.rollbacks(200, 500);
            println!("{errors} in 1,000 are normal: {caught} of 200 caught");
            assert!(caught >= least);
        }
    }

    #[test]
    fn loops_and_silence_count_unless_the_old_targets_have_them_too() {
        let serving =
            Traffic { requests: 100, latencies_us: [(1_000, 100)].into(), ..Traffic::default() };
        let why = |new: &Traffic, old: &Traffic| {
            let comparison =
                Comparison { new: new.clone(), old: old.clone(), is_warming_up: false };
            comparison.regression().map(|(_, why)| why)
        };

        for (unknown, symptom) in [
            (Traffic { redirects: 100, looping: 90, ..serving.clone() }, "in a loop"),
            (Traffic { redirects: 100, diverted: 90, ..serving.clone() }, "to one other page"),
            (Traffic { unreplied: 100, ..serving.clone() }, "got no reply"),
        ] {
            assert!(why(&unknown, &serving).unwrap().contains(symptom));
            assert_eq!(why(&unknown, &unknown), None);
        }

        let new = Traffic { redirects: 100, ..serving.clone() };
        let redirecting = Comparison { new, old: serving, is_warming_up: false };
        assert_eq!((redirecting.regression(), redirecting.warnings().len()), (None, 1));
    }

    #[test]
    fn slow_and_hanging_versions_are_caught_once_they_are_warm() {
        assert_eq!(Scenario { slowed: 1_000, ..Scenario::default() }.rollbacks(50, 50), 50);
        assert_eq!(Scenario { slowed: 200, ..Scenario::default() }.rollbacks(50, 500), 50);

        let mut hanging = Comparison::default();
        serve(&mut hanging.old, 100, 0, 0, &mut SplitMix64::new(1));
        hanging.new.requests = 10;
        assert_eq!(Comparison { is_warming_up: true, ..hanging.clone() }.regression(), None);
        assert_eq!(hanging.regression().unwrap().0, Reason::CanarySlow);
    }
}
