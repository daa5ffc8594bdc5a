//! Passes observations of real traffic to the registry.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::{AdaptiveLimit, Outcome, percentile};
use evenkeel_state::{
    ActivityWatch, BUCKET_LIMITS_US, CounterReader, Pool, Registry, Snapshot, Target, TargetStatus,
};
use evenkeel_types::{IdMap, PoolName, TargetId};
use tokio::time::{MissedTickBehavior, interval};

/// How often the data plane's counters are read. This detects a high error rate quickly, at the
/// cost of summing six numbers per target and worker four times a second.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// If there are more targets than this, each is sampled only every second, third or fourth time.
const MAX_TARGETS_PER_TICK: usize = 2_500;
/// So that each is sampled at least once a second.
const MAX_TICKS_PER_ROUND: usize = 4;

/// Passes the data plane's signals to the registry.
pub(crate) async fn forward_signals(registry: &Registry) {
    let Some(mut signals) = registry.health().take_reports() else { return };
    while let Some(signal) = signals.recv().await {
        registry.health().handle_report(&signal);
    }
}

/// Passes the data plane's counters to the registry, for pools whose health policy uses them.
pub(crate) async fn sample(registry: &Registry) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sampler = Sampler::default();
    let mut adapter = ConcurrencyAdapter::default();
    let mut hedger = HedgeDelayEstimator::default();
    let mut needs = Needs::default();
    loop {
        ticks.tick().await;
        let snapshot = registry.snapshot();
        let is_new = needs.update(&snapshot);

        // After a change, they also forget the pools that are gone.
        if is_new || needs.adaptive_limits {
            adapter.adapt(&snapshot);
        }
        if is_new || needs.hedging {
            hedger.hedge(&snapshot);
        }

        let recovered = needs.recovery.then(|| recovering(&snapshot)).into_iter().flatten();
        for (pool, outcomes) in sampler.take(&snapshot).into_iter().chain(recovered) {
            registry.health().handle(pool.as_str(), &outcomes);
        }
    }
}

/// What any pool of a snapshot needs, so that a tick need not look at all pools.
#[derive(Default)]
struct Needs {
    generation: Option<u64>,
    adaptive_limits: bool,
    hedging: bool,
    recovery: bool,
}

impl Needs {
    /// Returns whether the snapshot is another one than before.
    fn update(&mut self, snapshot: &Snapshot) -> bool {
        if self.generation.replace(snapshot.generation) == Some(snapshot.generation) {
            return false;
        }

        let pools = || snapshot.pools.values();
        let mut targets = pools().flat_map(|pool| &pool.targets);
        self.adaptive_limits = pools().any(|pool| pool.config.limits.adaptive);
        self.hedging = pools().any(|pool| pool.config.retry.hedge);
        self.recovery = targets.any(|target| matches!(target.status(), TargetStatus::Failing(_)));
        true
    }
}

/// Failing targets that have since served a request. The data plane reports only failures, so that
/// a success costs nothing. A target that requests avoid has few failures, but has not recovered.
fn recovering(snapshot: &Snapshot) -> impl Iterator<Item = (PoolName, Vec<(TargetId, Outcome)>)> {
    snapshot.pools.values().filter_map(|pool| {
        let limit = u32::from(pool.config.failures_in_a_row());
        let failing = pool
            .targets
            .iter()
            .filter(|target| matches!(target.status(), TargetStatus::Failing(_)));
        let outcomes = failing.filter_map(|target| {
            if target.live.is_avoided() {
                return Some((target.id, Outcome::Avoided));
            }

            let streak = target.live.failures_in_a_row();
            (streak < limit).then_some((target.id, Outcome::ConnectErrors(streak)))
        });
        let outcomes: Vec<_> = outcomes.collect();
        (!outcomes.is_empty()).then(|| (pool.name().clone(), outcomes))
    })
}

/// Adapts the concurrency limits of pools to their latency.
#[derive(Debug, Default)]
struct ConcurrencyAdapter {
    pools: HashMap<PoolName, AdaptiveLimit>,
}

impl ConcurrencyAdapter {
    fn adapt(&mut self, snapshot: &Snapshot) {
        let is_adaptive = |name: &PoolName| {
            snapshot.pools.get(name).is_some_and(|pool| pool.config.limits.adaptive)
        };
        self.pools.retain(|name, _| is_adaptive(name));
        for pool in snapshot.pools.values().filter(|pool| pool.config.limits.adaptive) {
            let initial = || AdaptiveLimit::starting_at(pool.live.adaptive_limit());
            let limit = self.pools.entry(pool.name().clone()).or_insert_with(initial);

            let in_flight = pool.live.in_flight().saturating_sub(pool.live.exempt_leases().into());
            limit.sample(&pool.live.take_latencies(), in_flight);
            pool.live.set_adaptive_limit(limit.limit());
        }
    }
}

/// Computes each pool's hedge delay: its 95th percentile latency.
#[derive(Debug, Default)]
struct HedgeDelayEstimator {
    ticks: usize,
    /// The latency histogram at the last update.
    last: HashMap<PoolName, Vec<u64>>,
}

/// The number of ticks between updates of the hedge delay.
const HEDGE_UPDATE_TICKS: usize = 4;
/// The minimum number of responses per update; with fewer, they accumulate over several seconds.
const MIN_HEDGE_SAMPLES: u64 = 100;

impl HedgeDelayEstimator {
    fn hedge(&mut self, snapshot: &Snapshot) {
        self.ticks += 1;
        if !self.ticks.is_multiple_of(HEDGE_UPDATE_TICKS) {
            return;
        }
        self.last.retain(|name, _| snapshot.pools.contains_key(name));
        for pool in snapshot.pools.values().filter(|pool| pool.config.retry.hedge) {
            let mut now = vec![0; BUCKET_LIMITS_US.len() + 1];
            for target in &pool.targets {
                now.iter_mut()
                    .zip(target.live.totals().latency)
                    .for_each(|(sum, count)| *sum += count);
            }
            let last = self.last.entry(pool.name().clone()).or_insert_with(|| vec![0; now.len()]);
            let new: Vec<u64> =
                now.iter().zip(&*last).map(|(now, last)| now.saturating_sub(*last)).collect();
            if let Some(us) = percentile(&BUCKET_LIMITS_US, &new, 95, MIN_HEDGE_SAMPLES) {
                pool.live.set_hedge_delay(Duration::from_micros(us));
                *last = now;
            }
        }
    }
}

/// The counters at the last sample.
#[derive(Debug, Default)]
struct Sampler {
    last: IdMap<TargetId, ResponseCounts>,
    /// For targets of UDP listeners.
    missing_replies: IdMap<TargetId, MissingReplyTracker>,
    /// The snapshot that they were taken from.
    generation: Option<u64>,
    /// Those of one pool are neighbours.
    targets: Vec<SampledTarget>,
    ticks: usize,
    /// The highest number of a target in the earlier snapshots.
    newest_target: u32,
}

#[derive(Debug)]
struct SampledTarget {
    activity: ActivityWatch,
    pool: PoolName,
    uses_latency: bool,
    /// The pool sets `passive.consecutive_5xx`, which also counts the errors of one client or page.
    counts_any_streak: bool,
    target: Arc<Target>,
}

/// A target's cumulative responses and failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ResponseCounts {
    responses: u64,
    responses_5xx: u64,
    /// Attempts without a valid response.
    no_response: u64,
    /// How many of those were UDP requests.
    missing_replies: u64,
    /// See [`TargetLive::latency_counts`](evenkeel_state::TargetLive::latency_counts).
    speeds: [u64; 3],
}

impl ResponseCounts {
    fn of(responses: [u64; 5], no_response: u64) -> Self {
        let sum = responses.iter().fold(0u64, |sum, count| sum.saturating_add(*count));
        Self {
            responses: sum,
            responses_5xx: responses[4],
            no_response,
            missing_replies: 0,
            speeds: [0; 3],
        }
    }
}

/// A UDP reply is overdue this many samples after its request: two seconds or more. Recursive name
/// servers rarely take longer.
const OVERDUE_SAMPLES: usize = 8;

/// Counts a target's UDP requests that got no reply. Replies cannot be matched to requests, but
/// some are missing if fewer have arrived than were expected two seconds ago.
#[derive(Debug, Default)]
struct MissingReplyTracker {
    /// A ring buffer of the number of replies expected at each of the last samples.
    expected_replies: [u64; OVERDUE_SAMPLES],
    samples: usize,
    no_response: u64,
}

impl MissingReplyTracker {
    /// Returns the total number of requests without a timely reply.
    fn observe(&mut self, expected_replies: u64, replies: u64) -> u64 {
        let then = std::mem::replace(
            &mut self.expected_replies[self.samples % OVERDUE_SAMPLES],
            expected_replies,
        );
        self.samples += 1;
        self.no_response = self.no_response.max(then.saturating_sub(replies));
        self.no_response
    }
}

impl Sampler {
    /// Returns the outcomes since the last sample. Traffic from before a pool's policy applied does
    /// not count against its targets.
    fn take(&mut self, snapshot: &Snapshot) -> Vec<(PoolName, Vec<(TargetId, Outcome)>)> {
        if self.generation.replace(snapshot.generation) != Some(snapshot.generation) {
            self.follow(snapshot);
        }

        let turns = self.targets.len().div_ceil(MAX_TARGETS_PER_TICK).clamp(1, MAX_TICKS_PER_ROUND);
        self.ticks += 1;

        let mut outcomes: Vec<(PoolName, Vec<_>)> = Vec::new();
        for sampled in self.targets.iter_mut().skip(self.ticks % turns).step_by(turns) {
            if !sampled.activity.is_due() {
                continue;
            }

            let now = sampled.counts(&mut self.missing_replies);
            let id = sampled.target.id;
            let Some(last) = self.last.insert(id, now) else { continue };

            let mut responses = response_outcome(last, now);
            if let Some(Outcome::Responses { requests, failures_5xx }) = responses {
                responses = Some(sampled.target.live.outcome_of_responses(requests, failures_5xx));
            }

            let has_errors =
                matches!(responses, Some(Outcome::Responses { failures_5xx: 1.., .. }));
            // Missing UDP replies are only counted, so they have no client or page to rule out.
            let is_confirmed = sampled.counts_any_streak
                || now.missing_replies > last.missing_replies
                || sampled.target.live.is_at_fault();
            let is_at_fault = has_errors && is_confirmed;
            let fault = is_at_fault.then_some(Outcome::AtFault);

            for outcome in [responses, fault, latency_outcome(last, now)].into_iter().flatten() {
                match outcomes.last_mut() {
                    Some((pool, of_pool)) if *pool == sampled.pool => of_pool.push((id, outcome)),
                    _ => outcomes.push((sampled.pool.clone(), vec![(id, outcome)])),
                }
            }
        }

        // Errors are judged by the successes of the other targets, so those come first.
        for (_, of_pool) in &mut outcomes {
            of_pool.sort_by_key(|(_, outcome)| {
                matches!(outcome, Outcome::Responses { failures_5xx: 1.., .. } | Outcome::AtFault)
            });
        }
        outcomes
    }

    fn follow(&mut self, snapshot: &Snapshot) {
        // A new watch is due ten times, so the targets of unchanged pools keep theirs.
        let mut before: IdMap<_, _> =
            self.targets.drain(..).map(|sampled| (sampled.target.id, sampled)).collect();

        for pool in snapshot.pools.values().filter(|pool| needs_sampling(pool)) {
            for target in pool.targets.iter().filter(|target| !target.emergency) {
                let sampled = match before.remove(&target.id) {
                    Some(known) if Arc::ptr_eq(&known.target, target) => {
                        SampledTarget { counts_any_streak: counts_any_streak(pool), ..known }
                    }
                    _ => SampledTarget::new(pool, target),
                };
                self.targets.push(sampled);
            }
        }

        let ids: HashSet<_> = self.targets.iter().map(|sampled| sampled.target.id).collect();
        self.last.retain(|id, _| ids.contains(id));
        self.missing_replies.retain(|id, _| ids.contains(id));

        // All traffic of a new target counts. For the others, the first sample is the baseline.
        for id in ids.into_iter().filter(|id| id.0 > self.newest_target) {
            self.last.insert(id, ResponseCounts::of([0; 5], 0));
        }
        for target in snapshot.pools.values().flat_map(|pool| &pool.targets) {
            self.newest_target = self.newest_target.max(target.id.0);
        }
    }
}

impl SampledTarget {
    fn new(pool: &Pool, target: &Arc<Target>) -> Self {
        Self {
            activity: ActivityWatch::new(&target.live, CounterReader::Health),
            pool: pool.name().clone(),
            uses_latency: pool.config.uses_latency(),
            counts_any_streak: counts_any_streak(pool),
            target: Arc::clone(target),
        }
    }

    fn counts(&self, missing_replies: &mut IdMap<TargetId, MissingReplyTracker>) -> ResponseCounts {
        let live = &self.target.live;
        let (responses, no_response) = live.responses();
        let mut now = ResponseCounts::of(responses, no_response);

        let (expected_replies, replies) = live.replies();
        if expected_replies > 0 {
            let tracker = missing_replies.entry(self.target.id).or_default();
            now.responses += replies;
            now.missing_replies = tracker.observe(expected_replies, replies);
            now.no_response += now.missing_replies;
        }

        if self.uses_latency {
            now.speeds = live.latency_counts();
        }
        now
    }
}

fn counts_any_streak(pool: &Pool) -> bool {
    pool.config.passive.as_ref().is_some_and(|passive| passive.consecutive_5xx.is_some())
}

fn needs_sampling(pool: &Pool) -> bool {
    pool.config
        .passive
        .as_ref()
        .is_some_and(|passive| passive.http_5xx_percent > 0 || passive.max_consecutive_5xx() > 0)
        || pool.config.breaker.is_some()
        || pool.config.uses_latency()
}

/// The latencies of the responses since the last sample.
fn latency_outcome(last: ResponseCounts, now: ResponseCounts) -> Option<Outcome> {
    let [responses, slow, total_us] =
        std::array::from_fn(|index| now.speeds[index].saturating_sub(last.speeds[index]));
    (responses > 0).then_some(Outcome::Latencies { responses, slow, total_us })
}

/// An attempt without a valid response counts as a 5xx, since that is what the client gets. A
/// target that has neither responded nor owes a UDP reply has no 5xx rate: its failures are failed
/// dials, which have their own limit.
fn response_outcome(last: ResponseCounts, now: ResponseCounts) -> Option<Outcome> {
    let no_response = now.no_response.saturating_sub(last.no_response);
    let failures_5xx =
        now.responses_5xx.saturating_sub(last.responses_5xx).saturating_add(no_response);
    // A gRPC call may fail long after its response began.
    let requests =
        now.responses.saturating_sub(last.responses).saturating_add(no_response).max(failures_5xx);
    let has_rate = now.responses > 0 || now.missing_replies > 0;
    (has_rate && requests > 0).then_some(Outcome::Responses { requests, failures_5xx })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::harness::config;

    #[test]
    fn new_pool_does_not_make_idle_targets_due() {
        let keys = "targets = ['127.0.0.1:1']\npassive.http_5xx_percent = 50";
        let registry = Registry::new(1, config(&[("idle", keys.into())]), 7);
        let mut sampler = Sampler::default();
        for _ in 0..20 {
            sampler.take(&registry.snapshot());
        }

        registry.apply(config(&[("idle", keys.into()), ("new", keys.into())]));
        sampler.take(&registry.snapshot());

        assert_eq!(sampler.targets.len(), 2);
        for sampled in &mut sampler.targets {
            assert_eq!(sampled.activity.is_due(), sampled.pool.as_str() == "new");
        }
    }

    #[test]
    fn missing_response_counts_as_server_error() {
        let last = ResponseCounts::of([0, 10, 0, 0, 2], 1);
        let now = ResponseCounts::of([0, 14, 1, 1, 3], 4);
        assert_eq!(
            response_outcome(last, now),
            Some(Outcome::Responses { requests: 10, failures_5xx: 4 })
        );
        assert_eq!(response_outcome(now, now), None, "nothing happened, nothing is told");
        let later = ResponseCounts::of([0, 13, 1, 1, 4], 4);
        assert_eq!(
            response_outcome(now, later),
            Some(Outcome::Responses { requests: 1, failures_5xx: 1 })
        );
    }

    #[test]
    fn reply_counts_as_missing_after_two_seconds() {
        let mut missing_replies = MissingReplyTracker::default();
        // Ten requests per sample. Two of the first ten get no reply; all others get one a sample
        // later.
        let observed =
            (1..=20).map(|n| missing_replies.observe(10 * n, (10 * n - 10).saturating_sub(2)));
        let observed: Vec<u64> = observed.collect();
        assert!(observed[..8].iter().all(|count| *count == 0), "{observed:?}");
        // Missing replies stay hidden while more replies are in flight than are missing.
        assert_eq!(observed.last(), Some(&0));
        let silent: Vec<u64> = (1..=9).map(|_| missing_replies.observe(200, 188)).collect();
        assert_eq!(silent.last(), Some(&12));
        assert_eq!(missing_replies.observe(210, 205), 12, "what came late stays unanswered");
    }

    #[test]
    fn failed_dials_do_not_count_as_5xx() {
        let none = ResponseCounts::of([0; 5], 0);
        let failed = ResponseCounts::of([0; 5], 99);
        assert_eq!(response_outcome(none, failed), None);
        // They do not count against the target once it responds, either.
        let responded = ResponseCounts::of([0, 1, 0, 0, 0], 99);
        assert_eq!(
            response_outcome(failed, responded),
            Some(Outcome::Responses { requests: 1, failures_5xx: 0 })
        );
    }
}
