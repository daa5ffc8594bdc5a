//! Decides when to probe which target, and updates this with each snapshot. Has no sockets and no
//! clock.
//!
//! A target's interval makes its probe due. [`Admission`] then decides when it starts, and the
//! targets with an identical probe that is nearly due get its result, too.

mod address_limit;
mod admission;
mod capacity;
mod slots;
mod target;
mod ticket;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::{HealthState, first_probe_delay, probe_delay};
use evenkeel_state::{Pool, Snapshot};
use evenkeel_types::{PoolName, SplitMix64, TargetAddr, TargetId};
use tokio::time::Instant;

use crate::spec::{ProbeKey, TargetProbeSpec};
use admission::Admission;
pub use slots::MAX_PROBES;
use target::{ProbeState, ProbedTarget};
use ticket::Ticket;

/// A probe is reported as late if it has waited this long, and longer than its interval.
const MIN_REPORTED_DELAY: Duration = Duration::from_secs(2);

/// How often to probe down targets while their pool has none available, if the pool's own interval
/// is longer. Every client is rejected meanwhile, so finding the first recovered target is worth
/// four probes a second (F16).
pub const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);

/// Which targets a scheduler handles. Agents have their own, because their probes can take long
/// enough to delay all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetKind {
    Agents,
    Others,
}

/// Schedules the probes of targets.
#[derive(Debug)]
pub(crate) struct ProbeScheduler {
    kind: TargetKind,
    pools: HashMap<PoolName, TrackedPool>,
    targets: HashMap<TargetId, ProbedTarget>,
    /// The targets whose probes may be identical.
    similar: HashMap<ProbeKey, BTreeSet<TargetId>>,
    due: BTreeSet<(Instant, TargetId)>,
    admission: Admission,
    /// The pools with late probes that have not been reported yet.
    late: BTreeSet<PoolName>,
    random: SplitMix64,
}

/// A pool as last seen. The same `Arc` means that nothing has changed.
#[derive(Debug)]
struct TrackedPool {
    pool: Arc<Pool>,
    probed: Vec<TargetId>,
}

impl ProbeScheduler {
    pub(crate) fn new(kind: TargetKind, random: SplitMix64) -> Self {
        Self {
            kind,
            pools: HashMap::new(),
            targets: HashMap::new(),
            similar: HashMap::new(),
            due: BTreeSet::new(),
            admission: Admission::default(),
            late: BTreeSet::new(),
            random,
        }
    }

    /// Updates the schedule from a snapshot. Unaffected targets keep their due times. Returns the
    /// targets whose running probe is obsolete.
    pub(crate) fn update(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<TargetId> {
        let mut stopped = Vec::new();
        let is_gone = |name: &PoolName| !snapshot.pools.contains_key(name);
        let gone: Vec<PoolName> = self.pools.keys().filter(|name| is_gone(name)).cloned().collect();
        for tracked in gone.iter().filter_map(|name| self.pools.remove(name)).collect::<Vec<_>>() {
            tracked.probed.iter().for_each(|id| self.remove(*id, now));
            stopped.extend(tracked.probed);
        }

        // In a fixed order, so that the schedule depends only on the seed.
        let is_known = |pool: &Arc<Pool>| {
            self.pools.get(pool.name()).is_some_and(|tracked| Arc::ptr_eq(&tracked.pool, pool))
        };
        let mut changed: Vec<_> = snapshot.pools.values().filter(|pool| !is_known(pool)).collect();
        changed.sort_unstable_by_key(|pool| pool.name());
        for pool in changed {
            self.update_pool(pool, now, &mut stopped);
        }
        stopped
    }

    /// When to call [`ProbeScheduler::start`] again, unless a probe ends first.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let due = self.due.first().map(|(at, _)| *at);
        due.into_iter().chain(self.admission.next_wakeup()).min()
    }

    /// The next probe, if one may start. It counts as in progress until [`ProbeScheduler::finish`].
    pub(crate) fn start(&mut self, now: Instant) -> Option<Arc<TargetProbeSpec>> {
        self.enqueue_due(now);
        let ticket = self.admission.start(now)?;
        self.check_delay(&ticket, now);

        let leader = ticket.target;
        let mut spec = Arc::clone(&self.targets.get(&leader)?.spec);
        let followers = self.followers_of(&spec, now);
        for id in &followers {
            self.unschedule(*id, now);
            let follower = self.targets.get_mut(id)?;
            follower.state = ProbeState::Following(leader);
            Arc::make_mut(&mut spec).followers.push(Arc::clone(&follower.spec.live));
        }

        self.targets.get_mut(&leader)?.state =
            ProbeState::Running { ticket, began: now, followers };
        Some(spec)
    }

    /// The pools whose probes have started late since the last call.
    pub(crate) fn take_late_pools(&mut self) -> BTreeSet<PoolName> {
        std::mem::take(&mut self.late)
    }

    /// Records the result of a probe, on which the next interval depends. Returns the targets that
    /// it applies to.
    pub(crate) fn record(&mut self, id: TargetId, has_passed: bool) -> Vec<(PoolName, TargetId)> {
        let mut targets = Vec::new();
        for id in self.sharers(id) {
            let Some(entry) = self.targets.get_mut(&id) else { continue };
            entry.has_passed = Some(has_passed);
            targets.push((entry.spec.pool.clone(), id));
        }
        targets
    }

    /// A probe has ended. The next one is due an interval after this one began.
    pub(crate) fn finish(&mut self, id: TargetId, now: Instant) {
        self.end_probe(id, true, now);
    }

    /// Records that a probe ended without an outcome. An agent is probed again soon, since a new
    /// agent gets no traffic until it passes.
    pub(crate) fn finish_without_outcome(&mut self, id: TargetId, now: Instant) {
        self.end_probe(id, false, now);
    }

    fn end_probe(&mut self, leader: TargetId, has_outcome: bool, now: Instant) {
        let sharers = self.sharers(leader);
        let Some(entry) = self.targets.get(&leader) else { return };
        let ProbeState::Running { ticket, began, .. } = &entry.state else { return };
        let began = *began;

        let elapsed = has_outcome.then(|| now.saturating_duration_since(began));
        let has_timed_out = elapsed.is_some_and(|elapsed| elapsed >= ticket.timeout);
        self.admission.finish(ticket, elapsed, now);

        // With the same variation, targets with the same interval stay together.
        let random = self.random.next_u64();
        for id in sharers {
            let Some(entry) = self.targets.get_mut(&id) else { continue };
            entry.state = ProbeState::Unscheduled;
            entry.has_timed_out = has_timed_out;
            entry.has_followed = id != leader;

            let next = if self.kind == TargetKind::Agents && !has_outcome {
                now + entry.interval().min(RECOVERY_INTERVAL)
            } else {
                now.max(began + probe_delay(entry.interval(), random))
            };
            self.schedule(id, next, now);
            self.update_rate(id);
        }
    }

    fn enqueue_due(&mut self, now: Instant) {
        while let Some(&(due, id)) = self.due.first().filter(|(at, _)| *at <= now) {
            self.due.pop_first();
            let Some(entry) = self.targets.get_mut(&id) else { continue };

            let ticket = entry.ticket(due, now, self.random.next_u64());
            entry.state = ProbeState::Queued(ticket.clone());
            self.admission.enqueue(ticket);
        }
    }

    fn check_delay(&mut self, ticket: &Ticket, now: Instant) {
        let Some(entry) = self.targets.get(&ticket.target) else { return };

        // A delay before the ticket was queued is a stall of this thread, not the work of a limit.
        let delay = now.saturating_duration_since(ticket.deadline.max(ticket.queued_at));
        if delay > entry.configured_interval().max(MIN_REPORTED_DELAY) {
            self.late.insert(ticket.pool.clone());
        }
    }

    /// The other targets that can take the result of this probe.
    fn followers_of(&self, spec: &TargetProbeSpec, now: Instant) -> Vec<TargetId> {
        let can_follow = |id: &TargetId| {
            let entry = self.targets.get(id).filter(|_| *id != spec.target);
            entry.is_some_and(|entry| entry.can_follow(now) && entry.spec.is_same_probe(spec))
        };

        let similar = self.similar.get(&spec.key()).into_iter().flatten();
        similar.copied().filter(can_follow).collect()
    }

    /// The target whose probe is running, and those that still wait for its result.
    fn sharers(&self, leader: TargetId) -> Vec<TargetId> {
        let state = |id: &TargetId| self.targets.get(id).map(|entry| &entry.state);
        let Some(ProbeState::Running { followers, .. }) = state(&leader) else { return Vec::new() };

        let follows = |id: &TargetId| matches!(state(id), Some(ProbeState::Following(followed)) if *followed == leader);
        std::iter::once(leader).chain(followers.iter().copied().filter(follows)).collect()
    }

    fn update_pool(&mut self, pool: &Arc<Pool>, now: Instant, stopped: &mut Vec<TargetId>) {
        let is_empty = pool.available() == 0;
        let mut probed = Vec::new();
        let of_agents = self.kind == TargetKind::Agents;
        for target in pool
            .targets
            .iter()
            .filter(|one| matches!(one.address, TargetAddr::Agent(_)) == of_agents)
        {
            let Some(spec) = TargetProbeSpec::of(pool, target) else { continue };
            probed.push(target.id);
            if self.update_target(spec, target.health, is_empty, now) {
                stopped.push(target.id);
            }
        }
        let staying: BTreeSet<TargetId> = probed.iter().copied().collect();
        let tracked =
            self.pools.insert(pool.name().clone(), TrackedPool { pool: Arc::clone(pool), probed });
        for id in tracked.into_iter().flat_map(|tracked| tracked.probed) {
            if !staying.contains(&id) {
                self.remove(id, now);
                stopped.push(id);
            }
        }
    }

    /// Returns whether a running probe is obsolete.
    fn update_target(
        &mut self,
        spec: TargetProbeSpec,
        health: HealthState,
        is_pool_empty: bool,
        now: Instant,
    ) -> bool {
        let is_down = matches!(health, HealthState::Down { .. });
        let is_known = health != HealthState::Unknown;
        let urgent = is_pool_empty && is_down;
        let id = spec.target;
        let interval = spec.health.interval;
        let Some(entry) = self.targets.get_mut(&id) else {
            self.join(&spec);
            self.targets.insert(id, ProbedTarget::new(spec, health, urgent));
            self.update_rate(id);
            self.schedule_soon(id, interval, now);
            return false;
        };

        let same_checks = entry.spec.has_same_checks(&spec);
        let same_addresses = entry.spec.has_same_addresses(&spec);
        // An enabled target loses its state, and gets no clients until its next probe.
        let has_lost_state = std::mem::replace(&mut entry.is_known, is_known) && !is_known;
        let more_urgent = has_lost_state || (urgent && !entry.urgent);
        // The other targets that are down keep their early probe, in case they are back too.
        entry.urgent = urgent || entry.urgent && !is_down;
        let scheduled = entry.interval();
        entry.urgent = urgent;
        entry.is_down = is_down;
        let wanted = entry.interval();

        let due = match entry.state {
            ProbeState::Due(at) => Some(at),
            ProbeState::Queued(_) if !same_addresses => Some(now),
            _ => None,
        };
        if !same_checks {
            self.schedule_soon(id, interval, now);
        } else if let Some(at) = due.filter(|_| more_urgent || !same_addresses) {
            // A probe of the old addresses may finish. If it were cancelled, a name whose addresses
            // change faster than its target times out would never be found down.
            let soon = now + first_probe_delay(interval, self.random.next_u64());
            self.schedule(id, at.min(soon), now);
        } else if due.is_some() && wanted != scheduled {
            // The probe that changed the state was followed by a shorter interval.
            let delay = probe_delay(wanted, self.random.next_u64());
            self.schedule(id, now + delay, now);
        }

        if !same_checks || !same_addresses {
            self.replace_spec(spec);
        }
        self.update_rate(id);
        !same_checks
    }

    /// Gives a target other checks or addresses. It must not be queued.
    fn replace_spec(&mut self, spec: TargetProbeSpec) {
        self.join(&spec);

        let Some(entry) = self.targets.get_mut(&spec.target) else { return };
        let is_moved = entry.spec.key() != spec.key();
        let old = std::mem::replace(&mut entry.spec, Arc::new(spec));
        let old_rate = std::mem::take(&mut entry.recorded_rate);

        self.leave_address(&old, old_rate);
        if is_moved {
            self.leave_similar(&old);
        }
    }

    fn join(&mut self, spec: &TargetProbeSpec) {
        self.admission.join(&spec.address());
        self.similar.entry(spec.key()).or_default().insert(spec.target);
    }

    fn leave_address(&mut self, spec: &TargetProbeSpec, rate: u64) {
        let address = spec.address();
        self.admission.change_rate(&address, rate, 0);
        self.admission.leave(&address);
    }

    fn leave_similar(&mut self, spec: &TargetProbeSpec) {
        let key = spec.key();
        let Some(similar) = self.similar.get_mut(&key) else { return };

        similar.remove(&spec.target);
        if similar.is_empty() {
            self.similar.remove(&key);
        }
    }

    /// Tells the target's address how often the configuration wants it probed now.
    fn update_rate(&mut self, id: TargetId) {
        let Some(entry) = self.targets.get_mut(&id) else { return };

        let rate = entry.configured_rate();
        let old = std::mem::replace(&mut entry.recorded_rate, rate);
        if old != rate {
            self.admission.change_rate(&entry.spec.address(), old, rate);
        }
    }

    /// Schedules a probe soon, whatever was scheduled before.
    fn schedule_soon(&mut self, id: TargetId, interval: Duration, now: Instant) {
        let delay = first_probe_delay(interval, self.random.next_u64());
        self.schedule(id, now + delay, now);
    }

    fn schedule(&mut self, id: TargetId, at: Instant, now: Instant) {
        self.unschedule(id, now);

        let Some(entry) = self.targets.get_mut(&id) else { return };
        entry.state = ProbeState::Due(at);
        self.due.insert((at, id));
    }

    /// Withdraws a target's probe. If it is running, its followers are due at once.
    fn unschedule(&mut self, id: TargetId, now: Instant) {
        let sharers = self.sharers(id);
        let Some(entry) = self.targets.get_mut(&id) else { return };

        match std::mem::replace(&mut entry.state, ProbeState::Unscheduled) {
            ProbeState::Unscheduled | ProbeState::Following(_) => {}
            ProbeState::Due(at) => drop(self.due.remove(&(at, id))),
            ProbeState::Queued(ticket) => self.admission.cancel(&ticket),
            ProbeState::Running { ticket, .. } => self.admission.finish(&ticket, None, now),
        }
        for follower in sharers.into_iter().skip(1) {
            self.schedule(follower, now, now);
        }
    }

    fn remove(&mut self, id: TargetId, now: Instant) {
        self.unschedule(id, now);

        if let Some(entry) = self.targets.remove(&id) {
            self.leave_address(&entry.spec, entry.recorded_rate);
            self.leave_similar(&entry.spec);
        }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
