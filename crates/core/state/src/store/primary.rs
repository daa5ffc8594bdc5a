//! Keeps a pool with `role = "primary"` on one target, because writes to two primaries diverge.
//!
//! The target in use stays in use until probes or an operator take it out. A server that a
//! promoted replica has replaced is not used again until it has been a replica, or an operator enables it.
//! A *rival*, another server that claims the role without a promotion, does not take over merely because
//! the one in use is down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use evenkeel_config::edit::AdminState;
use evenkeel_config::{DiscoverySource, HealthCheck, ReplicationRole};
use evenkeel_health::{HealthState, Outcome};
use evenkeel_types::{IdMap, PoolName, Reason, TargetAddr, TargetId};

use super::events::PendingEvent;
use super::{PoolState, RoutingState};
use crate::events::EventKind;
use crate::orders::PrimaryHistory;
use crate::pools::pool::Pool;
use crate::pools::restart::has_containers;
use crate::pools::target::{Target, TargetStatus};
use crate::snapshot::view::Snapshot;
use crate::status::error_detail::ErrorDetail;

/// The most servers in each list of a [`PrimaryHistory`].
const MAX_REMEMBERED: usize = 64;
/// Begins the key of a server that is known by its name. No address has a space.
const NAME_PREFIX: &str = "name ";

/// Which primary a pool uses.
#[derive(Debug, Default)]
pub(super) struct PrimarySelection {
    selected: Option<TargetId>,
    /// The last selected target that a probe has confirmed.
    confirmed: Option<TargetId>,
    /// The database behind that target, which a connection pooler can change.
    confirmed_server: Option<NonZeroU64>,
    /// The addresses that the name of that target has had last.
    addresses: Vec<SocketAddr>,
    /// Why the last probe failed, for each target whose last probe did.
    failed_probes: IdMap<TargetId, Reason>,
    /// The database that has last passed a probe of each target.
    servers: IdMap<TargetId, NonZeroU64>,
    /// The targets that have been replicas or were enabled since they were last in use.
    trusted: BTreeSet<TargetId>,
    pub(super) history: PrimaryHistory,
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
        self.update_members(config, targets);

        let chosen = self.choose(targets);
        if let Some(primary) = chosen
            && self.is_primary(primary)
        {
            self.set_last(config, primary, targets);
            self.record_rivals(config, primary, targets);
        }
        let selected = chosen.map(|target| target.id);
        self.selected = selected;

        let excludes_rivals = self.awaits_last(targets);
        for target in targets.iter_mut().filter_map(Arc::get_mut) {
            let is_other = selected.is_some_and(|id| id != target.id)
                && !target.emergency
                && !matches!(target.health, HealthState::Down { .. });
            target.may_be_stale = self.is_excluded(target, excludes_rivals);
            target.is_held_back =
                is_other || target.may_be_stale || selected.is_none() && target.is_held_back;
        }
        if selected.is_none() {
            return Vec::new();
        }
        self.close_after_address_change(targets);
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

    /// Lets a target take over, whatever it has been before.
    pub(super) fn trust(&mut self, target: &Target) {
        self.trusted.insert(target.id);
        self.forget(target);
    }

    fn forget(&mut self, target: &Target) {
        self.history.replaced.retain(|key| !is_key_of(key, target));
        self.history.rivals.retain(|key| !is_key_of(key, target));
    }

    /// Trusts the replicas, and forgets the targets that have left.
    fn update_members(&mut self, config: &evenkeel_config::Pool, targets: &[Arc<Target>]) {
        let failed = |target: &Target| Some((target.id, *self.failed_probes.get(&target.id)?));
        self.failed_probes = targets.iter().filter_map(|target| failed(target)).collect();
        let server =
            |target: &Target| target.live.server().or(self.servers.get(&target.id).copied());
        self.servers =
            targets.iter().filter_map(|target| Some((target.id, server(target)?))).collect();
        self.trusted.retain(|id| targets.iter().any(|target| target.id == *id));
        for target in targets {
            if self.is_replica(target) {
                self.trust(target);
            }
        }

        // A source may list only the current primary, so its successor is no rival. An empty list is
        // that of a source which has yet to respond.
        let listed = || targets.iter().filter(|target| is_member(target));
        if !has_transient_targets(config) && listed().next().is_some() {
            if !listed().any(|target| self.is_last(target)) {
                self.history.rivals.clear();
            }
            self.history.rivals.retain(|key| listed().any(|target| is_key_of(key, target)));
        }

        // A demoted primary follows its successor, which may have been a replica while we were stopped.
        if targets.iter().any(|target| self.is_last(target) && self.is_replica(target)) {
            let is_rival =
                |target: &Target| self.history.rivals.iter().any(|key| is_key_of(key, target));
            let primaries = targets.iter().filter(|target| self.is_primary(target));
            let successors: Vec<_> = primaries.filter(|target| !is_rival(target)).collect();
            self.history.replaced.retain(|key| !successors.iter().any(|one| is_key_of(key, one)));
        }
    }

    /// A target that awaits its first probe is a candidate, so that the order of the list decides at
    /// a start, not the order of the responses.
    fn choose<'t>(&self, targets: &'t [Arc<Target>]) -> Option<&'t Arc<Target>> {
        let excludes_rivals = self.awaits_last(targets);
        let candidates = targets
            .iter()
            .filter(|one| self.is_candidate(one) && !self.is_excluded(one, excludes_rivals));
        candidates
            .min_by_key(|one| (!self.is_last(one), Some(one.id) != self.selected, one.priority))
    }

    /// Records the primary in use, and that it replaces the previous one if it has been promoted. Other
    /// successors may have the same data, as on a shared disk.
    fn set_last(&mut self, config: &evenkeel_config::Pool, primary: &Target, all: &[Arc<Target>]) {
        let previous = self.history.last.replace(key_of(config, primary, all));
        if let Some(previous) = previous
            && self.trusted.contains(&primary.id)
        {
            let mut trusted = all.iter().filter(|target| self.trusted.contains(&target.id));
            if !trusted.any(|target| is_key_of(&previous, target)) {
                remember(&mut self.history.replaced, previous);
            }
        }

        self.trust(primary);
        self.trusted.remove(&primary.id);
    }

    fn record_rivals(
        &mut self,
        config: &evenkeel_config::Pool,
        primary: &Target,
        all: &[Arc<Target>],
    ) {
        for other in all.iter().filter(|other| other.id != primary.id) {
            if !self.is_primary(other) || self.trusted.contains(&other.id) {
                continue;
            }

            // Two agents or connection poolers may lead to one server.
            if other.live.server().is_some_and(|own| Some(own) == primary.live.server()) {
                self.forget(other);
            } else {
                remember(&mut self.history.rivals, key_of(config, other, all));
            }
        }
    }

    /// Whether the last primary is in use or has only failed, and was not taken out deliberately.
    fn awaits_last(&self, targets: &[Arc<Target>]) -> bool {
        let is_taken_out = |target: &Target| {
            matches!(target.status(), TargetStatus::Disabled | TargetStatus::Draining)
                || self.is_replica(target)
        };
        self.history.last.is_some()
            && !targets.iter().any(|target| self.is_last(target) && is_taken_out(target))
    }

    fn is_excluded(&self, target: &Target, excludes_rivals: bool) -> bool {
        let is_in = |keys: &[String]| keys.iter().any(|key| is_key_of(key, target));
        is_in(&self.history.replaced) || excludes_rivals && is_in(&self.history.rivals)
    }

    fn is_last(&self, target: &Target) -> bool {
        self.history.last.as_ref().is_some_and(|key| is_key_of(key, target))
    }

    fn is_replica(&self, target: &Target) -> bool {
        self.failed_probes.get(&target.id) == Some(&Reason::ProbeWrongRole)
    }

    /// A host name that follows a failover leads to another server, although the target stays.
    fn close_after_address_change(&mut self, targets: &mut [Arc<Target>]) {
        let mut all = targets.iter_mut().filter_map(Arc::get_mut);
        let Some(target) = all.find(|target| Some(target.id) == self.confirmed) else { return };
        let now = target.resolved();
        if now.is_empty() {
            return;
        }

        // A lookup may fail for only one family of addresses.
        let is_replaced = |old: &SocketAddr| {
            !now.contains(old) && now.iter().any(|new| new.is_ipv4() == old.is_ipv4())
        };
        let has_moved = self.addresses.iter().any(is_replaced);
        self.addresses = now.to_vec();
        if has_moved {
            close_sessions(target);
        }
    }

    /// Once another primary has taken over, a write in an older session would be lost.
    fn close_former_primaries(&mut self, targets: &mut [Arc<Target>]) {
        let selected = self.selected;
        let primary = targets.iter().find(|one| Some(one.id) == selected && self.is_primary(one));
        let Some(primary) = primary else { return };
        let server = primary.live.server();
        if (self.confirmed, self.confirmed_server) == (selected, server) {
            return;
        }
        (self.confirmed, self.confirmed_server) = (selected, server);
        self.addresses = primary.resolved().to_vec();

        // Two agents or connection poolers may lead to one server.
        let leads_elsewhere = |target: &Target| {
            Some(target.id) != selected
                && (server.is_none() || self.servers.get(&target.id) != server.as_ref())
        };
        let targets = targets.iter_mut().filter_map(Arc::get_mut);
        targets.filter(|one| leads_elsewhere(one) && !one.emergency).for_each(close_sessions);
    }

    /// An ejection or a lost probe is no reason to change the primary, but another role is.
    fn is_candidate(&self, target: &Target) -> bool {
        use TargetStatus::{Disabled, Down, Draining, Leaving};
        !matches!(target.status(), Disabled | Down(_) | Draining | Leaving)
            && !target.is_staged()
            && !target.emergency
            && !target.has_no_address()
            && !self.is_replica(target)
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

    /// Whether the pool's history has another server as its last primary.
    pub(crate) fn has_other_last_primary(&self, pool: &str, target: &Target) -> bool {
        let last = self.pools.get(pool).and_then(|state| state.primary.history.last.as_ref());
        last.is_some_and(|key| !is_key_of(key, target))
    }

    pub(crate) fn is_primary_candidate(&self, pool: &str, target: &Target) -> bool {
        let state = self.pools.get(pool);
        state.is_some_and(|state| {
            has_single_primary(&state.config) && state.primary.is_candidate(target)
        })
    }

    pub(super) fn select_primary(&mut self, pool: &str, target: TargetId) {
        let Some(state) = self.pools.get_mut(pool) else { return };
        if let Some(built) = self.last.pools.get(pool)
            && let Some(primary) = built.target(target)
        {
            state.primary.set_last(&state.config, primary, &built.targets);
        }
        state.primary.selected = Some(target);
        state.built = None;
        self.is_changed = true;
    }

    /// What each pool knows about the servers that have been its primaries.
    pub(crate) fn primary_histories(&self) -> BTreeMap<String, PrimaryHistory> {
        let all = self.pools.iter().map(|(name, state)| (name, &state.primary.history));
        let known = all.filter(|(_, history)| **history != PrimaryHistory::default());
        known.map(|(name, history)| (name.to_string(), history.clone())).collect()
    }

    pub(super) fn restore_primary_histories(&mut self, all: BTreeMap<String, PrimaryHistory>) {
        for (pool, history) in all {
            if let Some(state) = self.pools.get_mut(pool.as_str()) {
                state.primary.history = history;
                state.built = None;
                self.is_changed = true;
            } else {
                self.awaited_histories.insert(pool, history);
            }
        }
    }

    /// Finds the servers that pools of primaries do not use because of their data, once those pools are
    /// built. If that changes, the pools of replicas must be built again.
    pub(super) fn update_stale_primaries(&mut self) {
        let mut stale = BTreeSet::new();
        for state in self.pools.values().filter(|state| has_single_primary(&state.config)) {
            for target in state.built.iter().flat_map(|pool| &pool.targets) {
                let is_disabled = target.admin_state == AdminState::Disabled;
                if target.may_be_stale || is_disabled && !state.primary.is_last(target) {
                    stale.insert(target.address.clone());
                }
            }
        }

        if stale != self.stale_primaries {
            self.stale_primaries = stale;
            for state in self.pools.values_mut().filter(|state| needs_replicas(&state.config)) {
                state.built = None;
            }
        }
    }
}

/// Keeps `fail_open` in a pool of replicas from using a server that may be a stale primary.
pub(super) fn hold_back_stale(
    config: &evenkeel_config::Pool,
    targets: &mut [Arc<Target>],
    stale: &BTreeSet<TargetAddr>,
) {
    if !needs_replicas(config) {
        return;
    }
    for target in targets.iter_mut().filter_map(Arc::get_mut) {
        let is_down = matches!(target.health, HealthState::Down { .. });
        target.is_held_back |= is_down && stale.contains(&target.address);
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

pub(super) fn has_single_primary(config: &evenkeel_config::Pool) -> bool {
    config.health.as_ref().is_some_and(HealthCheck::has_single_primary)
}

fn needs_replicas(config: &evenkeel_config::Pool) -> bool {
    config.health.as_ref().is_some_and(|health| health.role() == ReplicationRole::Replica)
}

/// Agents and containers leave their pool when they fail, and may return at another address.
fn has_transient_targets(config: &evenkeel_config::Pool) -> bool {
    let source = config.discover.as_ref().map(|discover| &discover.discovery_source);
    matches!(source, Some(DiscoverySource::Agents(_))) || has_containers(config)
}

fn is_member(target: &Target) -> bool {
    !target.emergency && !target.is_staged() && target.status() != TargetStatus::Leaving
}

fn key_of(config: &evenkeel_config::Pool, target: &Target, all: &[Arc<Target>]) -> String {
    match target.unique_name(all) {
        Some(name) if has_transient_targets(config) => format!("{NAME_PREFIX}{name}"),
        _ => target.address.to_string(),
    }
}

fn is_key_of(key: &str, target: &Target) -> bool {
    match key.strip_prefix(NAME_PREFIX) {
        Some(name) => target.name.as_ref().is_some_and(|own| own.as_str() == name),
        None => target.address.to_string() == key,
    }
}

fn remember(keys: &mut Vec<String>, key: String) {
    if !keys.contains(&key) {
        keys.insert(0, key);
        keys.truncate(MAX_REMEMBERED);
    }
}

fn close_sessions(target: &mut Target) {
    target.live.down_signal.count(Reason::TargetDown);
    target.times_down = target.live.down_signal.counted();
}

#[cfg(test)]
mod tests;
