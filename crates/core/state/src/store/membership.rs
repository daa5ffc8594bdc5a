//! The membership of a pool: configured, discovered and staged targets, and delisted targets that
//! are still draining.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::edit::AdminState;
use evenkeel_config::{AffinitySource, Pool, Target};
use evenkeel_types::{Backoff, PoolName, TargetAddr};

use super::{PoolState, RoutingState, TargetState};
use crate::pools::restart::hold_timeout;
use crate::pools::target::TargetOrigin;

/// The delay before first checking whether a delisted target has drained. By then, every worker
/// knows that it is leaving.
const FIRST_DRAIN_CHECK_DELAY: Duration = Duration::from_millis(50);
/// The pause doubles each time, up to this: some connections last for days.
const MAX_DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The targets that a pool has beside the configured ones.
#[derive(Debug, Default)]
pub(super) struct DiscoveredTargets {
    /// The last list that was applied.
    pub(super) listed: Vec<Target>,
    /// The new targets of a deployment in progress.
    pub(super) staged: Vec<Target>,
    /// No longer listed or configured, but possibly still serving requests.
    leaving: Vec<Target>,
    /// When to check those again, and the current interval.
    next_check: (Duration, Duration),
}

impl DiscoveredTargets {
    /// Every regular target of a pool, each once. The configuration takes precedence for a target's
    /// settings.
    pub(super) fn merged_with<'t>(&'t self, config: &'t Pool) -> Vec<(&'t Target, TargetOrigin)> {
        let mut all: Vec<_> =
            config.targets.iter().map(|target| (target, TargetOrigin::Config)).collect();
        if !self.listed.is_empty() || !self.staged.is_empty() || !self.leaving.is_empty() {
            let mut seen: HashSet<&TargetAddr> =
                all.iter().map(|(target, _)| &target.address).collect();
            seen.extend(&config.emergency);
            let listed = self.listed.iter().map(|target| (target, TargetOrigin::Discovery));
            let leaving = self.leaving.iter().map(|target| (target, TargetOrigin::Delisted));
            let staged = self.staged.iter().map(|target| (target, TargetOrigin::Staged));
            let others = listed.chain(staged).chain(leaving);
            all.extend(others.filter(|(target, _)| seen.insert(&target.address)));
        }
        all
    }

    /// Lets targets finish their work, unless they are among `staying` or staged.
    pub(super) fn delist(&mut self, targets: Vec<Target>, staying: &[Target], now: Duration) {
        let staying: HashSet<_> =
            staying.iter().chain(&self.staged).map(|target| &target.address).collect();
        self.leaving.extend(targets);
        self.leaving.retain(|target| !staying.contains(&target.address));
        self.next_check = (now + FIRST_DRAIN_CHECK_DELAY, FIRST_DRAIN_CHECK_DELAY);
    }

    pub(super) fn lists(&self, address: &TargetAddr) -> bool {
        self.listed.iter().any(|target| target.address == *address)
    }
}

impl RoutingState {
    /// Applies the list from a pool's discovery source. Targets that it no longer lists are removed
    /// once they have drained.
    pub(super) fn discovered(&mut self, pool: &str, targets: Vec<Target>, now: Duration) {
        let Some((name, mut state)) = self.pools.remove_entry(pool) else { return };
        // A reload may have removed the discovery source while its query was in flight.
        if state.config.discover.is_some() && state.discovered.listed != targets {
            state.handle_target_change(now);

            let before = std::mem::replace(&mut state.discovered.listed, targets);
            state.discovered.leaving.extend(before);
            let listed: HashSet<&TargetAddr> =
                state.discovered.listed.iter().map(|target| &target.address).collect();
            state.discovered.leaving.retain(|target| !listed.contains(&target.address));
            state.discovered.next_check = (now + FIRST_DRAIN_CHECK_DELAY, FIRST_DRAIN_CHECK_DELAY);
            self.sync_members(&mut state, now);
        }
        self.pools.insert(name, state);
    }

    /// Adds targets as if they had just been removed; those of one pool must be adjacent.
    pub(super) fn add_leaving(&mut self, targets: &[(PoolName, TargetAddr)], now: Duration) {
        for of_pool in targets.chunk_by(|one, next| one.0 == next.0) {
            let name = &of_pool[0].0;
            let mut state = self.pools.remove(name).unwrap_or_else(|| PoolState {
                is_removed: true,
                ..self.apply_pool(None, &Arc::new(Pool::new(name.clone())), now)
            });
            let new = of_pool.iter().filter(|(_, address)| !state.members.contains_key(address));
            state.discovered.leaving.extend(new.map(|(_, address)| Target::new(address.clone())));
            state.discovered.next_check = (now + FIRST_DRAIN_CHECK_DELAY, FIRST_DRAIN_CHECK_DELAY);
            self.sync_members(&mut state, now);
            self.pools.insert(name.clone(), state);
        }
    }

    /// Keeps a pool that is no longer configured until its targets have drained.
    pub(super) fn keep_while_busy(&mut self, state: PoolState, now: Duration) {
        let emergency = state.emergency.iter().map(|(_, member)| member);
        if !state.members.values().chain(emergency).any(|member| member.live.in_flight() > 0) {
            return;
        }
        let name = state.config.name.clone();
        let state = if state.is_removed {
            state
        } else {
            self.apply_pool(Some(state), &Arc::new(Pool::new(name.clone())), now)
        };
        if !state.members.is_empty() {
            self.pools.insert(name, PoolState { is_removed: true, ..state });
        }
    }

    /// Removes the delisted targets that have drained. Returns when to check again.
    pub(super) fn remove_drained(&mut self, now: Duration) -> Option<Duration> {
        let is_due = |state: &PoolState| {
            !state.discovered.leaving.is_empty() && state.discovered.next_check.0 <= now
        };
        let due: Vec<_> = self
            .pools
            .iter()
            .filter(|(_, state)| is_due(state))
            .map(|(name, _)| name.clone())
            .collect();
        for name in due {
            let Some(mut state) = self.pools.remove(&name) else { continue };
            let mut leaving = std::mem::take(&mut state.discovered.leaving);
            let before = leaving.len();
            leaving.retain(|target| state.has_in_flight(target));
            let is_changed = leaving.len() != before;
            state.discovered.leaving = leaving;
            let backoff = Backoff::doubling(FIRST_DRAIN_CHECK_DELAY, MAX_DRAIN_CHECK_INTERVAL);
            let pause = backoff.after(state.discovered.next_check.1);
            state.discovered.next_check = (now + pause, pause);
            if is_changed {
                self.sync_members(&mut state, now);
            }
            if !state.is_removed || !state.members.is_empty() {
                self.pools.insert(name, state);
            }
        }
        let left = self.pools.values().filter(|state| !state.discovered.leaving.is_empty());
        left.map(|state| state.discovered.next_check.0).min()
    }

    /// Brings a pool's members in line with what is listed now.
    pub(super) fn sync_members(&mut self, state: &mut PoolState, now: Duration) {
        let config = Arc::clone(&state.config);
        self.apply_members(state, &config, now);
        state.set_member_tls(&config, false);
        if let Some(AffinitySource::Cookie(cookie)) =
            config.affinity.as_ref().map(|affinity| &affinity.by)
            && let Some(cookies) = &mut state.cookies
        {
            let members = state.members.iter().map(|(address, member)| (address, member.id));
            Arc::make_mut(cookies).set_members(
                cookie,
                &self.cookie_keys,
                config.name.as_str(),
                members,
            );
        }
        state.built = None;
        self.is_changed = true;
    }
}

impl PoolState {
    /// Lets requests wait if a container may be restarting.
    pub(super) fn handle_target_change(&self, now: Duration) {
        if let Some(timeout) = hold_timeout(&self.config) {
            self.live.restart.handle_change(now, timeout);
        }
    }

    /// Delists the targets that the next configuration removes while they have work, so that
    /// operators can still see them and close their connections.
    pub(super) fn keep_busy_targets(&mut self, next: &Pool, now: Duration) {
        let mut before = self.config.targets.clone();
        if next.discover.is_none() {
            before.append(&mut self.discovered.listed);
        }
        let is_removed = |(address, member): &mut (TargetAddr, TargetState)| {
            next.emergency.as_ref() != Some(address) && member.live.in_flight() > 0
        };
        if let Some((address, member)) = self.emergency.take_if(is_removed) {
            self.health.insert(member.id, now);
            self.lives.insert(member.id, Arc::clone(&member.live));
            self.members.insert(address.clone(), member);
            before.push(Target::new(address));
        }
        let DiscoveredTargets { listed, leaving, next_check, .. } = &mut self.discovered;
        let staying: HashSet<_> =
            next.targets.iter().chain(&*listed).map(|target| &target.address).collect();
        leaving.retain(|target| !staying.contains(&target.address));
        for target in before.into_iter().filter(|target| !staying.contains(&target.address)) {
            if let Some(member) = self.members.get_mut(&target.address)
                && member.live.in_flight() > 0
            {
                // If an operator adds it again, it is enabled like any new target.
                if self.config.origin.is_none() {
                    member.admin_state = AdminState::Enabled;
                    member.ends_affinity = false;
                }
                leaving.push(target);
                *next_check = (now + FIRST_DRAIN_CHECK_DELAY, FIRST_DRAIN_CHECK_DELAY);
            }
        }
    }

    /// Whether this member only finishes its work.
    pub(super) fn is_leaving(&self, address: &TargetAddr) -> bool {
        let is_in = |targets: &[Target]| targets.iter().any(|target| target.address == *address);
        is_in(&self.discovered.leaving) && !is_in(&self.config.targets)
    }

    fn has_in_flight(&self, target: &Target) -> bool {
        self.members.get(&target.address).is_some_and(|member| member.live.totals().in_flight > 0)
    }
}
