//! Keeps a pool with `role = "primary"` on one target, because writes to two primaries diverge.
//!
//! The target in use stays in use until probes or an operator take it out. An old primary that
//! returns after a failover therefore gets nothing, even if it is listed first.

use std::sync::Arc;

use evenkeel_config::HealthCheck;
use evenkeel_health::{HealthState, Outcome};
use evenkeel_types::{IdMap, PoolName, Reason, TargetAddr, TargetId};

use super::events::PendingEvent;
use super::{PoolState, RoutingState};
use crate::events::EventKind;
use crate::pools::pool::Pool;
use crate::pools::target::{Target, TargetStatus};
use crate::snapshot::view::Snapshot;
use crate::status::error_detail::ErrorDetail;

/// Which primary a pool uses.
#[derive(Debug, Default)]
pub(super) struct PrimarySelection {
    selected: Option<TargetId>,
    /// The last selected target that a probe has confirmed.
    confirmed: Option<TargetId>,
    /// Why the last probe failed, for each target whose last probe did.
    failed_probes: IdMap<TargetId, Reason>,
}

impl PrimarySelection {
    /// Holds back all targets but one. Returns the targets that claim to be the primary if
    /// there are several, first the one in use.
    pub(super) fn select(
        &mut self,
        config: &evenkeel_config::Pool,
        targets: &mut [Arc<Target>],
    ) -> Vec<TargetAddr> {
        if !has_single_primary(config) {
            *self = Self::default();
            return Vec::new();
        }
        let failed = |target: &Target| Some((target.id, *self.failed_probes.get(&target.id)?));
        self.failed_probes = targets.iter().filter_map(|target| failed(target)).collect();
        // A target that awaits its first probe is a candidate, so that the order of the list
        // decides at a start, not the order of the responses.
        let candidates = || targets.iter().filter(|target| self.is_candidate(target));
        let selected = candidates()
            .find(|target| Some(target.id) == self.selected)
            .or_else(|| candidates().min_by_key(|target| target.priority))
            .map(|target| target.id);
        self.selected = selected;
        if selected.is_none() {
            return Vec::new();
        }
        for target in targets.iter_mut().filter_map(Arc::get_mut) {
            target.is_held_back = Some(target.id) != selected
                && !target.emergency
                && !matches!(target.health, HealthState::Down { .. });
        }
        self.close_former_primaries(targets);

        let mut primaries: Vec<_> = targets.iter().filter(|one| self.is_primary(one)).collect();
        primaries.sort_by_key(|target| target.is_held_back);
        match primaries[..] {
            [first, _, ..] if !first.is_held_back => {
                primaries.iter().map(|target| target.address.clone()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Once another primary has taken over, a write in an older session would be lost.
    fn close_former_primaries(&mut self, targets: &mut [Arc<Target>]) {
        let selected = self.selected;
        let is_confirmed =
            targets.iter().any(|target| Some(target.id) == selected && self.is_primary(target));
        if !is_confirmed || std::mem::replace(&mut self.confirmed, selected) == selected {
            return;
        }

        let targets = targets.iter_mut().filter_map(Arc::get_mut);
        for former in targets.filter(|target| Some(target.id) != selected && !target.emergency) {
            former.live.down_signal.count(Reason::TargetDown);
            former.times_down = former.live.down_signal.counted();
        }
    }

    /// An ejection or a lost probe is no reason to change the primary, but another role is.
    fn is_candidate(&self, target: &Target) -> bool {
        use TargetStatus::{Disabled, Down, Draining, Leaving};
        !matches!(target.status(), Disabled | Down(_) | Draining | Leaving)
            && !target.is_staged()
            && !target.emergency
            && !target.has_no_address()
            && self.failed_probes.get(&target.id) != Some(&Reason::ProbeWrongRole)
    }

    /// Whether it is probed and has passed its last probe. In a normal failover, the old primary
    /// may still be up when the new one is, but has failed a probe.
    fn is_primary(&self, target: &Target) -> bool {
        use TargetStatus::{Disabled, Leaving, Unresolved};
        !matches!(target.status(), Disabled | Leaving | Unresolved)
            && !target.is_staged()
            && !target.emergency
            && !matches!(target.health, HealthState::Unknown | HealthState::Down { .. })
            && !self.failed_probes.contains_key(&target.id)
    }
}

impl PoolState {
    /// Remembers the result of a probe. Returns whether the pool must be built again.
    pub(super) fn record_probe(&mut self, target: TargetId, outcome: Outcome) -> bool {
        let failed_probes = &mut self.primary.failed_probes;
        let has_changed = has_single_primary(&self.config)
            && match outcome {
                Outcome::ProbeOk => failed_probes.remove(&target).is_some(),
                Outcome::ProbeFailed(reason) => {
                    failed_probes.insert(target, reason) != Some(reason)
                }
                _ => false,
            };
        if has_changed {
            self.built = None;
        }
        has_changed
    }
}

impl RoutingState {
    /// Each pool with a single primary. If a probe has confirmed the one in use, the pool has its address,
    /// and whether probes have excluded all others.
    pub(crate) fn used_primaries(&self) -> Vec<(PoolName, Option<(TargetAddr, bool)>)> {
        let used = |pool: &Pool| {
            let selection = &self.pools.get(pool.name())?.primary;
            let target = pool.targets.iter().find(|one| Some(one.id) == selection.selected)?;
            let is_only =
                pool.targets.iter().filter(|one| selection.is_candidate(one)).count() == 1;
            let is_confirmed = target.health != HealthState::Unknown;
            is_confirmed.then(|| (target.address.clone(), is_only))
        };
        let pools = self.last.pools.values().filter(|pool| has_single_primary(&pool.config));
        pools.map(|pool| (pool.name().clone(), used(pool))).collect()
    }

    pub(crate) fn is_primary_candidate(&self, pool: &str, target: &Target) -> bool {
        let state = self.pools.get(pool);
        state.is_some_and(|state| {
            has_single_primary(&state.config) && state.primary.is_candidate(target)
        })
    }

    pub(super) fn select_primary(&mut self, pool: &str, target: TargetId) {
        if let Some(state) = self.pools.get_mut(pool) {
            state.primary.selected = Some(target);
            state.built = None;
            self.is_changed = true;
        }
    }
}

/// An event for each pool whose list of several primaries has changed.
pub(super) fn changes(before: &Snapshot, after: &Snapshot) -> Vec<PendingEvent> {
    let change = |pool: &Arc<Pool>| event(before.pools.get(pool.name())?, pool);
    let mut events: Vec<_> =
        after.pools.values().filter_map(|pool| Some((pool.name(), change(pool)?))).collect();
    events.sort_by_key(|(name, _)| *name);
    events.into_iter().map(|(_, event)| event).collect()
}

fn event(before: &Pool, pool: &Pool) -> Option<PendingEvent> {
    if before.several_primaries == pool.several_primaries {
        return None;
    }
    let mut targets = pool.targets.iter();
    let (target, reason, error) = match pool.several_primaries.first() {
        Some(used) => {
            let all: Vec<_> = pool.several_primaries.iter().map(ToString::to_string).collect();
            let what = format!(
                "several targets claim to be the primary ({}); only {used} is used",
                all.join(", ")
            );
            let reason = Reason::SeveralPrimaries;
            (
                targets.find(|target| target.address == *used)?,
                reason,
                Some(Arc::new(ErrorDetail { reason, what })),
            )
        }
        None => {
            let is_down = |target: &Target| matches!(target.health, HealthState::Down { .. });
            let used = targets.min_by_key(|target| (target.is_held_back, is_down(target)))?;
            (used, Reason::PrimariesResolved, None)
        }
    };
    let status = target.status();
    let kind = EventKind::Target {
        pool: pool.name().clone(),
        target: target.address.clone(),
        name: target.name.clone(),
        from: Some(status.as_str()),
        to: Some(status.as_str()),
        error,
    };
    Some((kind, reason))
}

fn has_single_primary(config: &evenkeel_config::Pool) -> bool {
    config.health.as_ref().is_some_and(HealthCheck::has_single_primary)
}

#[cfg(test)]
mod tests {
    use evenkeel_config::edit::{AdminState, TargetEdit};
    use evenkeel_config::{EmptySource, load};

    use super::*;
    use crate::Registry;

    const OK: Outcome = Outcome::ProbeOk;
    const LOST: Outcome = Outcome::ProbeFailed(Reason::ProbeTimeout);
    const REPLICA: Outcome = Outcome::ProbeFailed(Reason::ProbeWrongRole);

    fn registry(more: &str) -> Registry {
        let text = format!(
            "[listener.db]\nbind = ':1'\nprotocol = 'tcp'\npool = 'db'\n[pool.db]\n\
             targets = ['10.0.0.1:1', '10.0.0.1:2']\n\
             health = {{ check = 'redis', role = 'primary', rise = 1, fall = 2, {more} }}"
        );
        Registry::new(1, load(&text, "test", &EmptySource).unwrap(), 1)
    }

    /// Reports probes by the index of their target, and returns the indices of the targets in use.
    fn probe(registry: &Registry, outcomes: &[(usize, Outcome)]) -> Vec<u32> {
        for (index, outcome) in outcomes {
            let id = registry.snapshot().pools["db"].targets[*index].id;
            registry.health().handle("db", &[(id, *outcome)]);
            registry.flush();
        }
        registry.snapshot().pools["db"].available_slots().map(|slot| slot.0).collect()
    }

    fn warnings(registry: &Registry) -> Vec<Reason> {
        let reasons = registry.events().recent().into_iter().map(|event| event.reason);
        reasons.filter(|reason| reason.as_str().contains("primaries")).collect()
    }

    #[test]
    fn at_a_start_clients_wait_for_the_first_listed_primary() {
        let registry = registry("");
        assert!(probe(&registry, &[(1, OK)]).is_empty());
        assert!(registry.snapshot().pools["db"].awaits_agents());
        assert_eq!(probe(&registry, &[(0, OK)]), [0]);
        assert_eq!(warnings(&registry), [Reason::SeveralPrimaries]);
    }

    #[test]
    fn sessions_end_when_another_primary_takes_over_or_the_role_is_lost() {
        let registry = registry("");
        let closings = |index: usize| registry.snapshot().pools["db"].targets[index].times_down;
        probe(&registry, &[(0, OK), (1, REPLICA)]);

        probe(&registry, &[(0, LOST), (0, LOST)]);
        assert_eq!(closings(0), 0);
        probe(&registry, &[(1, OK)]);
        assert_eq!(closings(0), 1);

        let before = closings(1);
        probe(&registry, &[(1, REPLICA), (1, REPLICA)]);
        assert_eq!(closings(1), before + 1);
    }

    #[test]
    fn the_primary_in_use_stays_until_it_is_down_demoted_or_drained() {
        let registry = registry("");
        assert_eq!(probe(&registry, &[(0, REPLICA), (1, OK), (0, OK)]), [1]);
        assert_eq!(probe(&registry, &[(1, LOST)]), [1]);
        assert_eq!(probe(&registry, &[(1, LOST), (1, OK)]), [0]);
        assert_eq!(probe(&registry, &[(0, REPLICA)]), [1]);
        assert_eq!(probe(&registry, &[(0, OK)]), [1]);
        let drain = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
        registry.targets().edit("db", &"10.0.0.1:2".parse().unwrap(), drain).unwrap();
        assert_eq!(probe(&registry, &[]), [0]);
    }

    #[test]
    fn a_normal_failover_causes_no_warning() {
        let registry = registry("");
        assert_eq!(probe(&registry, &[(0, OK), (1, REPLICA), (0, LOST), (1, OK), (0, LOST)]), [1]);
        assert_eq!(warnings(&registry), []);
    }

    #[test]
    fn an_upgrade_keeps_the_primary_in_use() {
        let old = registry("");
        assert_eq!(probe(&old, &[(0, REPLICA), (1, OK), (0, OK)]), [1]);
        let new = registry("");
        new.inherit(old.export_states().iter().map(String::as_str));
        assert_eq!(probe(&new, &[(0, OK), (1, OK)]), [1]);
    }

    #[test]
    fn multi_primary_uses_all() {
        let registry = registry("multi_primary = true");
        assert_eq!(probe(&registry, &[(0, OK), (1, OK)]), [0, 1]);
        assert_eq!(warnings(&registry), []);
    }
}
