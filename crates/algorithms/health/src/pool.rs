//! The health of a pool's targets. They are evaluated together, since whether one may be ejected
//! depends on the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_types::Reason;

use crate::passive::outlier::CachedMedian;
use crate::policy::{HealthPolicy, PassivePolicy};
use crate::state::{HealthState, Outcome, Penalty, Transition};
use crate::target::TargetHealth;

/// The health of a pool's targets. For a diagram of the states, see [`HealthState`].
///
/// `now` is monotonic; if it is earlier than before, the latest value is used. Call
/// [`poll`](Self::poll) after every other call, and when [`next_deadline`](Self::next_deadline) is
/// reached.
///
/// Invariants, each checked by a property test:
/// * An ejection never removes the last available target. If the others go down or are removed
///   later, `poll` ends ejections, so a target is available as long as probes do not find all of
///   them down. Circuit breakers are the exception: they open even if no other target is left.
/// * When a target is ejected, the ejected share is within `max_ejected_percent`.
/// * `poll` at `next_deadline` always makes progress.
///
/// It uses about 600 bytes per target. Every call except `set_policy` takes logarithmic time for
/// each target that it changes.
#[derive(Debug, Clone)]
pub struct PoolHealth<K: Copy + Ord> {
    policy: HealthPolicy,
    /// Boxed, because a node of the tree reserves room for eleven values, and most pools are small.
    targets: BTreeMap<K, Box<TargetHealth>>,
    /// One for each target that has a deadline.
    deadlines: BTreeSet<(Duration, K)>,
    count: PoolCounts,
    median: CachedMedian,
    /// When a target last reported responses without any error.
    last_success: Option<Duration>,
    latest: Duration,
}

impl<K: Copy + Ord> PoolHealth<K> {
    /// A pool without targets.
    pub fn new(policy: HealthPolicy) -> Self {
        Self {
            policy,
            targets: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            count: PoolCounts::default(),
            median: CachedMedian::default(),
            last_success: None,
            latest: Duration::ZERO,
        }
    }

    /// The current policy.
    pub fn policy(&self) -> &HealthPolicy {
        &self.policy
    }

    /// Changes the policy. Probe states and current ejections are kept, with two exceptions:
    /// disabling probes drops all probe states, and ejections end if the new policy does not eject
    /// for their reason. If the pool was not probed before, its targets become
    /// [`HealthState::Unknown`]. All these transitions have the reason `PolicyChanged`. A window
    /// whose length changes starts empty.
    pub fn set_policy(&mut self, policy: HealthPolicy, now: Duration) -> Vec<Transition<K>> {
        let now = self.advance(now);
        let old = std::mem::replace(&mut self.policy, policy);
        let mut transitions = Vec::new();
        self.deadlines.clear();
        self.count = PoolCounts::default();
        for (&key, target) in &mut self.targets {
            let from = target.state(&old);
            // Report what was due under the old policy with its own reason.
            let over = target.handle_timeout(&old, now);
            let settled = target.state(&old);
            target.apply_policy(&old, &policy, now);
            let to = target.state(&policy);
            self.count.add(target, &policy);
            self.deadlines.extend(target.deadline(&policy).map(|at| (at, key)));
            if from != to {
                let reason = over.filter(|_| settled == to).unwrap_or(Reason::PolicyChanged);
                transitions.push(Transition { key, from, to, reason });
            }
        }
        transitions
    }

    /// Adds a target: [`HealthState::Unknown`] if the pool is probed, otherwise
    /// [`HealthState::Up`]. An existing target keeps its state.
    pub fn insert(&mut self, key: K, now: Duration) {
        let now = self.advance(now);
        if !self.targets.contains_key(&key) {
            let target = TargetHealth::new(&self.policy, now);
            self.count.add(&target, &self.policy);
            self.targets.insert(key, Box::new(target));
        }
    }

    /// Forgets that a target has passed its probes, so that the next one decides.
    pub fn await_probe(&mut self, key: K) -> Option<Transition<K>> {
        self.update_target(key, |target, _| target.forget_passed_probes())
    }

    /// Removes a target. Returns whether it existed.
    pub fn remove(&mut self, key: K) -> bool {
        let Some(target) = self.targets.remove(&key) else { return false };
        self.count.subtract(&target, &self.policy);
        if let Some(at) = target.deadline(&self.policy) {
            self.deadlines.remove(&(at, key));
        }
        true
    }

    /// Handles an outcome, and returns how it changed the target's state. Outcomes for unknown
    /// targets, and those that the policy does not use, are ignored.
    pub fn handle(&mut self, key: K, outcome: Outcome, now: Duration) -> Option<Transition<K>> {
        let now = self.advance(now);
        if matches!(outcome, Outcome::Responses { requests: 1.., failures_5xx: 0 }) {
            self.last_success = Some(now);
        }

        let settled = self.update_target(key, |target, policy| target.handle_timeout(policy, now));
        let taken =
            self.update_target(key, |target, policy| target.handle_outcome(outcome, policy, now));
        let evaluated = match outcome {
            Outcome::ProbeOk
            | Outcome::ProbeFailed(_)
            | Outcome::Trial { .. }
            | Outcome::Reconnected => None,
            // Check the breaker first: a target with an open breaker need not be ejected.
            _ => self
                .update_target(key, |target, policy| target.trip(policy, now))
                .or_else(|| self.evaluate(key, outcome, now)),
        };
        Transition::join(Transition::join(settled, taken), evaluated)
    }

    /// Does what is due at `now`: ends ejections whose time is up (`EjectionOver`), forgets earlier
    /// ones, and restores ejected targets if no other works (`NoTarget`).
    pub fn poll(&mut self, now: Duration) -> Vec<Transition<K>> {
        let now = self.advance(now);
        let mut transitions = Vec::new();
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        for key in due.map(|&(_, key)| key).collect::<Vec<_>>() {
            transitions.extend(
                self.update_target(key, |target, policy| target.handle_timeout(policy, now)),
            );
        }
        if self.count.is_emptied_by_ejection() {
            transitions.extend(self.release_all(now));
        }
        transitions.extend(self.release_beyond_cap(now));
        transitions
    }

    /// When [`poll`](Self::poll) next has something to do; may be in the past.
    pub fn next_deadline(&self) -> Option<Duration> {
        if self.count.is_emptied_by_ejection() || self.ejected_beyond_cap() > 0 {
            return Some(self.latest);
        }
        self.deadlines.first().map(|&(at, _)| at)
    }

    /// A target's state; `None` if it is not in this pool.
    pub fn state(&self, key: K) -> Option<HealthState> {
        self.targets.get(&key).map(|target| target.state(&self.policy))
    }

    /// The penalties of a target: first its ejection, then its circuit breaker.
    pub fn penalties(&self, key: K, now: Duration) -> [Penalty; 2] {
        let now = now.max(self.latest);
        self.targets.get(&key).map(|target| target.penalties(&self.policy, now)).unwrap_or_default()
    }

    /// Continues the [`penalties`](Self::penalties) that a target has elsewhere. As in
    /// [`set_policy`](Self::set_policy), those that the policy does not use are dropped.
    pub fn resume(
        &mut self,
        key: K,
        penalties: [Penalty; 2],
        now: Duration,
    ) -> Option<Transition<K>> {
        let now = self.advance(now);
        self.update_target(key, |target, policy| target.resume(penalties, policy, now))
    }

    /// All targets in the order of their keys.
    pub fn states(&self) -> impl Iterator<Item = (K, HealthState)> + '_ {
        self.targets.iter().map(|(&key, target)| (key, target.state(&self.policy)))
    }

    /// How many targets are available.
    pub fn available(&self) -> usize {
        self.count.available
    }

    /// How many targets there are.
    pub fn len(&self) -> usize {
        self.targets.len()
    }

    /// Whether there are no targets.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    fn advance(&mut self, now: Duration) -> Duration {
        self.latest = self.latest.max(now);
        self.latest
    }

    /// Ejects the target if its traffic justifies that, or marks it as failing if the pool cannot
    /// spare it.
    fn evaluate(&mut self, key: K, outcome: Outcome, now: Duration) -> Option<Transition<K>> {
        let passive = self.policy.passive?;
        let is_within_cap = self.count.available >= 2
            && self.count.ejected < passive.max_ejected(self.targets.len());
        let median = self.median_us(&passive, now);
        let target = self.targets.get_mut(&key)?;
        if !target.state(&self.policy).is_available() {
            return None;
        }

        let mut ejection_reason = target.ejection_reason(&self.policy, median, now);
        // A success since the target's errors began can only be that of another target.
        if let Some(since) = target.failing_since(&passive)
            && self.last_success.is_some_and(|success| success >= since)
        {
            ejection_reason.get_or_insert(Reason::ErrorShare);
        }

        let has_working_sibling = self.count.working > usize::from(target.is_working(&self.policy));
        // A slow target still serves, so the cap always applies to it.
        let is_spare =
            |reason| is_within_cap || (has_working_sibling && reason != Reason::SlowAnswers);

        let avoided = matches!(outcome, Outcome::Avoided).then_some(Reason::ErrorShare);
        self.update_target(key, |target, policy| match ejection_reason {
            Some(reason) if is_spare(reason) && passive.ejects_for(reason) => {
                target.eject(reason, policy, now)
            }
            reason => target.suppress_ejection(reason.or(avoided), policy, now),
        })
    }

    /// The pool's median latency; `None` if latency-based ejection is off.
    fn median_us(&mut self, passive: &PassivePolicy, now: Duration) -> Option<u64> {
        if passive.slow_factor == 0 {
            return None;
        }
        let targets = &mut self.targets;
        let policy = &self.policy;
        self.median.current(now, || {
            let available =
                targets.values_mut().filter(|target| target.state(policy).is_available());
            available.filter_map(|target| target.mean_us(passive, now)).collect()
        })
    }

    /// Only ejected targets are left, so they all return: a doubtful target is better than none,
    /// and together they handle the load better than one.
    fn release_all(&mut self, now: Duration) -> Vec<Transition<K>> {
        let shown = self.states().filter(|(_, state)| matches!(state, HealthState::Ejected { .. }));
        let keys: Vec<K> = shown.map(|(key, _)| key).collect();
        keys.into_iter()
            .filter_map(|key| {
                self.update_target(key, |target, _| target.release(Reason::NoTarget, now))
            })
            .collect()
    }

    /// How many ejected targets must return because all others fail too.
    fn ejected_beyond_cap(&self) -> usize {
        let Some(passive) = self.policy.passive else { return 0 };
        if self.count.available > self.count.failing {
            return 0;
        }
        self.count.shown_ejected.saturating_sub(passive.max_ejected(self.targets.len()))
    }

    /// No target works, so the cause is probably shared, and a few targets must not bear all the load.
    /// The targets whose ejections end first return, as failing targets.
    fn release_beyond_cap(&mut self, now: Duration) -> Vec<Transition<K>> {
        let surplus = self.ejected_beyond_cap();
        if surplus == 0 {
            return Vec::new();
        }

        let ejection = |(key, state)| match state {
            HealthState::Ejected { until, .. } => Some((until, key)),
            _ => None,
        };
        let ejected: BTreeSet<(Duration, K)> = self.states().filter_map(ejection).collect();

        let release =
            |(_, key)| self.update_target(key, |target, _| target.release_as_failing(now));
        ejected.into_iter().take(surplus).filter_map(release).collect()
    }

    /// The only place where a target changes, so that counts and deadlines stay consistent.
    fn update_target(
        &mut self,
        key: K,
        change: impl FnOnce(&mut TargetHealth, &HealthPolicy) -> Option<Reason>,
    ) -> Option<Transition<K>> {
        let target = self.targets.get_mut(&key)?;
        let from = target.state(&self.policy);
        let old_deadline = target.deadline(&self.policy);
        self.count.subtract(target, &self.policy);
        let reason = change(target, &self.policy);
        self.count.add(target, &self.policy);
        let to = target.state(&self.policy);
        let deadline = target.deadline(&self.policy);
        if old_deadline != deadline {
            if let Some(at) = old_deadline {
                self.deadlines.remove(&(at, key));
            }
            self.deadlines.extend(deadline.map(|at| (at, key)));
        }
        // While probes find the target down, other changes are not visible.
        reason.filter(|_| from != to).map(|reason| Transition { key, from, to, reason })
    }
}

/// The pool-wide counts needed to decide on an ejection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct PoolCounts {
    available: usize,
    failing: usize,
    /// See [`TargetHealth::is_working`].
    working: usize,
    /// Includes ejected targets whose state shows as down.
    ejected: usize,
    shown_ejected: usize,
}

impl PoolCounts {
    fn of(target: &TargetHealth, policy: &HealthPolicy) -> Self {
        let state = target.state(policy);
        Self {
            available: usize::from(state.is_available()),
            failing: usize::from(matches!(state, HealthState::Failing { .. })),
            working: usize::from(target.is_working(policy)),
            ejected: usize::from(target.is_ejected()),
            shown_ejected: usize::from(matches!(state, HealthState::Ejected { .. })),
        }
    }

    fn add(&mut self, target: &TargetHealth, policy: &HealthPolicy) {
        let one = Self::of(target, policy);
        self.available += one.available;
        self.failing += one.failing;
        self.working += one.working;
        self.ejected += one.ejected;
        self.shown_ejected += one.shown_ejected;
    }

    fn subtract(&mut self, target: &TargetHealth, policy: &HealthPolicy) {
        let one = Self::of(target, policy);
        self.available -= one.available;
        self.failing -= one.failing;
        self.working -= one.working;
        self.ejected -= one.ejected;
        self.shown_ejected -= one.shown_ejected;
    }

    /// Whether no target is available because of ejections, not just probes.
    fn is_emptied_by_ejection(&self) -> bool {
        self.available == 0 && self.shown_ejected > 0
    }
}

#[cfg(test)]
mod tests;
