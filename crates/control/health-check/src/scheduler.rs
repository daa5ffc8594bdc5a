//! Decides when to probe which target, and updates this with each snapshot. Has no sockets and no
//! clock.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::{HealthState, first_probe_delay, probe_delay};
use evenkeel_state::{Pool, Snapshot};
use evenkeel_types::{PoolName, SplitMix64, TargetAddr, TargetId};
use tokio::time::Instant;

use crate::spec::TargetProbeSpec;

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
    due: BTreeSet<(Instant, TargetId)>,
    random: SplitMix64,
}

/// A pool as last seen. The same `Arc` means that nothing has changed.
#[derive(Debug)]
struct TrackedPool {
    pool: Arc<Pool>,
    probed: Vec<TargetId>,
}

#[derive(Debug)]
struct ProbedTarget {
    spec: Arc<TargetProbeSpec>,
    state: ProbeState,
    /// The target is down, and its pool has none available.
    urgent: bool,
    is_down: bool,
    /// Whether the latest probe succeeded.
    has_passed: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeState {
    Due(Instant),
    Running(Instant),
}

impl ProbedTarget {
    fn interval(&self) -> Duration {
        let health = &self.spec.health;
        let is_changing = self.has_passed == Some(self.is_down);
        let special = if is_changing {
            health.fast_interval
        } else {
            health.down_interval.filter(|_| self.is_down)
        };
        let interval = special.unwrap_or(health.interval);
        if self.urgent { interval.min(RECOVERY_INTERVAL) } else { interval }
    }
}

impl ProbeScheduler {
    pub(crate) fn new(kind: TargetKind, random: SplitMix64) -> Self {
        Self { kind, pools: HashMap::new(), targets: HashMap::new(), due: BTreeSet::new(), random }
    }

    /// Updates the schedule from a snapshot. Unaffected targets keep their due times. Returns the
    /// targets whose running probe is obsolete.
    pub(crate) fn update(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<TargetId> {
        let mut stopped = Vec::new();
        let is_gone = |name: &PoolName| !snapshot.pools.contains_key(name);
        let gone: Vec<PoolName> = self.pools.keys().filter(|name| is_gone(name)).cloned().collect();
        for tracked in gone.iter().filter_map(|name| self.pools.remove(name)).collect::<Vec<_>>() {
            tracked.probed.iter().for_each(|id| self.remove(*id));
            stopped.extend(tracked.probed);
        }
        for (name, pool) in &snapshot.pools {
            if !self.pools.get(name).is_some_and(|tracked| Arc::ptr_eq(&tracked.pool, pool)) {
                self.update_pool(pool, now, &mut stopped);
            }
        }
        stopped
    }

    /// When the next probe is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// The next probe, if one is due. It counts as in progress until [`ProbeScheduler::finish`].
    pub(crate) fn start(&mut self, now: Instant) -> Option<Arc<TargetProbeSpec>> {
        let (at, id) = *self.due.first()?;
        if at > now {
            return None;
        }
        self.due.pop_first();
        let entry = self.targets.get_mut(&id)?;
        entry.state = ProbeState::Running(now);
        Some(Arc::clone(&entry.spec))
    }

    /// Records the result of a probe, on which the next interval depends.
    pub(crate) fn record(&mut self, id: TargetId, has_passed: bool) {
        if let Some(entry) = self.targets.get_mut(&id) {
            entry.has_passed = Some(has_passed);
        }
    }

    /// A probe has ended. The next one is due an interval after this one began.
    pub(crate) fn finish(&mut self, id: TargetId, now: Instant) {
        let Some(entry) = self.targets.get(&id) else { return };
        let ProbeState::Running(began) = entry.state else { return };
        let delay = probe_delay(entry.interval(), self.random.next_u64());
        self.schedule(id, now.max(began + delay));
    }

    /// Records that a probe ended without an outcome. An agent is probed again soon, since a new
    /// agent gets no traffic until it passes.
    pub(crate) fn finish_without_outcome(&mut self, id: TargetId, now: Instant) {
        match (self.kind, self.targets.get(&id)) {
            (TargetKind::Agents, Some(entry)) => {
                self.schedule(id, now + entry.interval().min(RECOVERY_INTERVAL));
            }
            _ => self.finish(id, now),
        }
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
            let is_down = matches!(target.health, HealthState::Down { .. });
            if self.update_target(spec, is_down, is_empty && is_down, now) {
                stopped.push(target.id);
            }
        }
        let staying: BTreeSet<TargetId> = probed.iter().copied().collect();
        let tracked =
            self.pools.insert(pool.name().clone(), TrackedPool { pool: Arc::clone(pool), probed });
        for id in tracked.into_iter().flat_map(|tracked| tracked.probed) {
            if !staying.contains(&id) {
                self.remove(id);
                stopped.push(id);
            }
        }
    }

    /// Returns whether a running probe is obsolete.
    fn update_target(
        &mut self,
        spec: TargetProbeSpec,
        is_down: bool,
        urgent: bool,
        now: Instant,
    ) -> bool {
        let id = spec.target;
        let interval = spec.health.interval;
        let Some(entry) = self.targets.get_mut(&id) else {
            self.targets.insert(
                id,
                ProbedTarget {
                    spec: Arc::new(spec),
                    state: ProbeState::Running(now),
                    urgent,
                    is_down,
                    has_passed: None,
                },
            );
            self.schedule_soon(id, interval, now);
            return false;
        };
        let same_checks = entry.spec.has_same_checks(&spec);
        let same_addresses = entry.spec.has_same_addresses(&spec);
        let more_urgent = urgent && !entry.urgent;
        entry.urgent = urgent;
        let scheduled = entry.interval();
        entry.is_down = is_down;
        let wanted = entry.interval();
        if !same_checks || !same_addresses {
            entry.spec = Arc::new(spec);
        }
        if !same_checks {
            self.schedule_soon(id, interval, now);
            return true;
        }
        // A probe of the old addresses may finish. If it were cancelled, a name whose addresses
        // change faster than its target times out would never be found down.
        if let (ProbeState::Due(at), true) = (entry.state, more_urgent || !same_addresses) {
            let soon = now + first_probe_delay(interval, self.random.next_u64());
            self.schedule(id, at.min(soon));
        } else if wanted != scheduled && matches!(entry.state, ProbeState::Due(_)) {
            // The probe that changed the state was followed by `fast_interval`.
            let delay = probe_delay(wanted, self.random.next_u64());
            self.schedule(id, now + delay);
        }
        false
    }

    /// Schedules a probe soon, whatever was scheduled before.
    fn schedule_soon(&mut self, id: TargetId, interval: Duration, now: Instant) {
        let delay = first_probe_delay(interval, self.random.next_u64());
        self.schedule(id, now + delay);
    }

    fn schedule(&mut self, id: TargetId, at: Instant) {
        let Some(entry) = self.targets.get_mut(&id) else { return };
        if let ProbeState::Due(old) = entry.state {
            self.due.remove(&(old, id));
        }
        entry.state = ProbeState::Due(at);
        self.due.insert((at, id));
    }

    fn remove(&mut self, id: TargetId) {
        if let Some(ProbedTarget { state: ProbeState::Due(at), .. }) = self.targets.remove(&id) {
            self.due.remove(&(at, id));
        }
    }
}

#[cfg(test)]
mod tests;
