//! Lists the orders in force, and applies those of an earlier process.
//!
//! An order takes effect in the snapshot in which its subject appears, so no client gets past it. It
//! follows a pool that is renamed, and waits for a discovered target or pool that has left.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use evenkeel_config::edit::AdminState;
use evenkeel_config::{Config, Target};
use evenkeel_types::{PoolName, TargetAddr};

use super::{PoolState, RoutingState};
use crate::orders::{DatedOrder, GeneratedSecret, Order, OrderKind, SubjectIdentity};
use crate::pools::identity::{follow_pools, name_stem, route_keys};
use crate::pools::pool::{Pool, PoolAdminState, PoolEdit};
use crate::pools::target::TargetOrigin;

/// How long an order waits for a discovered subject. Containers and agents return within this time,
/// and what appears later at the same address is another target.
const SUBJECT_TIMEOUT: Duration = Duration::from_mins(10);
/// The same for a target with a name, which does not pass to another server as an address does.
const NAMED_SUBJECT_TIMEOUT: Duration = Duration::from_hours(24);

/// An order without its date.
#[derive(Debug, Clone)]
pub(crate) struct ListedOrder {
    pub(crate) order: Order,
    pub(crate) is_discovered: bool,
    pub(crate) identity: SubjectIdentity,
}

/// Orders whose subjects have yet to appear, by the name of their pool.
#[derive(Debug, Default)]
pub(super) struct PendingOrders(BTreeMap<String, Vec<PendingOrder>>);

#[derive(Debug)]
struct PendingOrder {
    order: Order,
    /// If set, it finds the target in place of the address.
    target_name: Option<String>,
    until: Duration,
}

impl PendingOrders {
    fn add(&mut self, order: Order, target_name: Option<String>, now: Duration) {
        let timeout = if target_name.is_some() { NAMED_SUBJECT_TIMEOUT } else { SUBJECT_TIMEOUT };
        let of_pool = self.0.entry(order.pool.clone()).or_default();
        of_pool.push(PendingOrder { order, target_name, until: now + timeout });
    }

    /// Ends the orders for a target that an operator enables while it leaves.
    pub(super) fn cancel(&mut self, pool: &str, address: &TargetAddr) {
        if let Some(orders) = self.0.get_mut(pool) {
            let address = address.to_string();
            orders.retain(|pending| pending.order.target.as_ref() != Some(&address));
        }
    }
}

impl RoutingState {
    /// The orders in force, including those that wait for their subjects.
    pub(crate) fn orders(&self, now: Duration) -> Vec<ListedOrder> {
        let pools = self.pools.values().filter(|state| !state.is_removed);
        let mut all: Vec<_> = pools.flat_map(|state| self.orders_of(state)).collect();
        for pending in self.pending_orders.0.values().flatten().filter(|one| now < one.until) {
            let identity = SubjectIdentity {
                target_name: pending.target_name.clone(),
                ..SubjectIdentity::default()
            };
            all.push(ListedOrder { order: pending.order.clone(), is_discovered: true, identity });
        }
        if all.is_empty() {
            return all;
        }

        let ordered: HashSet<&str> = all.iter().map(|one| name_stem(&one.order.pool)).collect();
        let mut by_stem = HashMap::<&str, BTreeMap<&str, u64>>::new();
        for (pool, key) in route_keys(&self.base, |pool| ordered.contains(name_stem(pool.as_str())))
        {
            by_stem.entry(name_stem(pool.as_str())).or_default().insert(pool.as_str(), key);
        }

        for ListedOrder { order, identity, .. } in &mut all {
            let Some(keys) = by_stem.get(name_stem(&order.pool)) else { continue };
            identity.route = keys.get(order.pool.as_str()).copied();
            let others = keys.iter().filter(|(pool, _)| **pool != order.pool);
            identity.siblings = others.map(|(_, key)| *key).collect();
        }
        all
    }

    /// The orders for a pool that wait for their subjects, each with the name of its target.
    pub(crate) fn waiting_orders(
        &self,
        pool: &str,
    ) -> impl Iterator<Item = (&Order, Option<&str>)> {
        let of_pool = self.pending_orders.0.get(pool).into_iter().flatten();
        of_pool.map(|pending| (&pending.order, pending.target_name.as_deref()))
    }

    pub(super) fn end_waiting_orders(&mut self, ended: &[Order]) {
        for orders in self.pending_orders.0.values_mut() {
            orders.retain(|pending| !ended.contains(&pending.order));
        }
        self.is_changed = true;
    }

    /// Applies orders now, or once their discovered subjects appear.
    pub(super) fn restore_orders(&mut self, orders: &[DatedOrder], now: Duration) {
        let listed = |one: &DatedOrder| ListedOrder {
            order: one.order.clone(),
            is_discovered: one.is_discovered,
            identity: one.identity.clone(),
        };
        self.give_orders(orders.iter().map(listed).collect(), now);
    }

    pub(super) fn give_orders(&mut self, orders: Vec<ListedOrder>, now: Duration) {
        let mut of_configured = PendingOrders::default();
        for ListedOrder { order, is_discovered, identity } in orders {
            if let Some(state) = self.pools.get_mut(order.pool.as_str()) {
                state.built = None;
            }
            let pending = if is_discovered { &mut self.pending_orders } else { &mut of_configured };
            pending.add(order, identity.target_name, now);
        }

        // A subject that has left the configuration ends its order.
        self.apply_orders(&mut of_configured, now);
        self.is_changed = true;
    }

    /// Takes the orders from the pools that have another name in `next`, or have lost theirs to another
    /// route. Returns them with the new names, for [`Self::give_orders`].
    pub(super) fn take_renamed_orders(&mut self, next: &Config, now: Duration) -> Vec<ListedOrder> {
        if self.base.listeners == next.listeners {
            return Vec::new();
        }
        let orders = self.orders(now);
        let ordered: HashSet<&str> = orders.iter().map(|one| one.order.pool.as_str()).collect();
        let pools = self.pools.iter().filter(|(name, state)| {
            ordered.contains(name.as_str()) || state.primary.history.last.is_some()
        });
        let mut names = follow_pools(&self.base, next, pools.map(|(name, _)| name));
        names.retain(|old, new| new.as_ref() != Some(old));

        for (old, new) in &names {
            self.pending_orders.0.remove(old.as_str());
            let Some(state) = self.pools.get_mut(old) else { continue };
            state.end_orders();
            if let Some(new) = new
                && state.primary.history.last.is_some()
            {
                self.awaited_histories.insert(new.to_string(), state.primary.history.clone());
            }
        }

        let rename = |mut one: ListedOrder| {
            one.order.pool = names.get(one.order.pool.as_str())?.as_ref()?.to_string();
            Some(one)
        };
        orders.into_iter().filter_map(rename).collect()
    }

    /// Lets orders wait for the subjects that have left since the last snapshot, and applies those
    /// whose subjects have appeared.
    pub(super) fn update_pending_orders(&mut self, now: Duration) {
        let mut pending = std::mem::take(&mut self.pending_orders);
        for (name, before) in &self.last.pools {
            let state = self.pools.get(name).filter(|state| !state.is_removed);
            if state.is_none_or(|state| state.built.is_none()) {
                self.await_departed(before, state, &mut pending, now);
            }
        }
        self.apply_orders(&mut pending, now);
        self.pending_orders = pending;
    }

    /// `before` is a pool as it was published last, and `state` what has become of it.
    fn await_departed(
        &self,
        before: &Pool,
        state: Option<&PoolState>,
        pending: &mut PendingOrders,
        now: Duration,
    ) {
        let pool = before.name();
        let is_contributed = before.config.origin.is_some();
        if state.is_some_and(|state| state.config.discover != before.config.discover) {
            return;
        }
        let order = |target, kind| Order { pool: pool.to_string(), target, kind };
        if state.is_none() {
            if !is_contributed {
                return;
            }
            for kind in pool_kinds(before.own_admin_state) {
                pending.add(order(None, kind), None, now);
            }
        }

        for target in before.targets.iter().filter(|one| one.admin_state != AdminState::Enabled) {
            let address = &target.address;
            let is_discovered = match target.listing {
                TargetOrigin::Discovery => !self.is_kept_by_fleet(pool, address),
                TargetOrigin::Config => is_contributed,
                TargetOrigin::Staged | TargetOrigin::Delisted => false,
            };
            let stays = state.is_some_and(|state| {
                let is_same = state.members.get(address).is_some_and(|one| one.id == target.id);
                is_same && !state.is_leaving(address)
            });
            if is_discovered && !stays {
                let name = target.unique_name(&before.targets).map(ToString::to_string);
                let name = name.filter(|_| follows_name(address, target.admin_state));
                for kind in target_kinds(target.admin_state, target.ends_affinity) {
                    pending.add(order(Some(address.to_string()), kind), name.clone(), now);
                }
            }
        }
    }

    /// The document of a fleet has the orders for its pools, except those for agents.
    fn is_kept_by_fleet(&self, pool: &PoolName, address: &TargetAddr) -> bool {
        let is_shared = self.base.texts.own.as_ref().is_some_and(|own| !own.pools.contains(pool));
        is_shared && !matches!(address, TargetAddr::Agent(_))
    }

    /// Applies and removes the orders whose subjects exist in pools that have changed.
    fn apply_orders(&mut self, pending: &mut PendingOrders, now: Duration) {
        pending.0.retain(|pool, orders| {
            orders.retain(|order| now < order.until);
            if let Some(state) = self.pools.get_mut(pool.as_str())
                && state.built.is_none()
                && !state.is_removed
                && state.apply_orders(orders)
            {
                // This builds the pool again, with the pools of its endpoints.
                let _ = self.edit_pool_admin_state(pool, PoolEdit::default());
            }
            !orders.is_empty()
        });
    }

    /// Signs with this secret from now on. The cookies of the previous one stay valid.
    pub(super) fn adopt_secret(&mut self, secret: GeneratedSecret, now: Duration) {
        let previous = std::mem::replace(&mut self.secret, secret);
        if previous.key != self.secret.key {
            self.cookie_keys = vec![self.secret.key.clone(), previous.key];
            for state in self.pools.values_mut() {
                if state.cookies.take().is_some() {
                    state.built = None;
                }
            }
            self.apply(evenkeel_config::Config::clone(&self.base), now);
        }
        self.is_changed = true;
    }

    fn orders_of(&self, state: &PoolState) -> Vec<ListedOrder> {
        let pool = state.config.name.as_str();
        let is_contributed = || self.base.pool(pool).is_none();
        let entry = |target, kind, is_discovered, target_name| ListedOrder {
            order: Order { pool: pool.to_owned(), target, kind },
            is_discovered,
            identity: SubjectIdentity { target_name, ..SubjectIdentity::default() },
        };

        let of_pool = pool_kinds(state.admin_state);
        let mut all: Vec<_> =
            of_pool.map(|kind| entry(None, kind, is_contributed(), None)).collect();
        for (address, member) in &state.members {
            if member.admin_state == AdminState::Enabled || state.is_leaving(address) {
                continue;
            }

            let is_listed = state.config.targets.iter().any(|one| one.address == *address);
            let is_discovered = !is_listed || is_contributed();
            let has_name = is_discovered && follows_name(address, member.admin_state);
            let name = if has_name { state.unique_name(address) } else { None };
            for kind in target_kinds(member.admin_state, member.ends_affinity) {
                all.push(entry(Some(address.to_string()), kind, is_discovered, name.clone()));
            }
        }
        all
    }
}

impl PoolState {
    /// Applies and removes the orders whose subjects exist. Returns whether there were any.
    fn apply_orders(&mut self, orders: &mut Vec<PendingOrder>) -> bool {
        let listed = self.discovered.merged_with(&self.config);
        let listed = listed.into_iter().filter(|(_, origin)| *origin != TargetOrigin::Delisted);
        let listed: Vec<_> =
            listed.map(|(target, _)| (target.address.to_string(), target)).collect();
        let before = orders.len();

        orders.retain(|pending| {
            let kind = pending.order.kind;
            if pending.order.target.is_none() {
                match kind {
                    OrderKind::Draining => self.admin_state.draining = true,
                    OrderKind::Drained => self.admin_state.ends_affinity = true,
                    OrderKind::Maintenance => self.admin_state.maintenance = true,
                    OrderKind::Paused(seconds) => self.admin_state.pause_s = seconds,
                    OrderKind::Disabled => {}
                }
                return false;
            }

            let Some(target) = pending.find_target(&listed) else { return true };
            let Some(member) = self.members.get_mut(&target.address) else { return true };
            match kind {
                OrderKind::Draining => member.admin_state = AdminState::Draining,
                OrderKind::Drained => member.ends_affinity = true,
                OrderKind::Disabled => member.admin_state = AdminState::Disabled,
                OrderKind::Maintenance | OrderKind::Paused(_) => {}
            }
            false
        });
        orders.len() != before
    }

    fn end_orders(&mut self) {
        self.admin_state = PoolAdminState::default();
        for member in self.members.values_mut() {
            member.admin_state = AdminState::Enabled;
            member.ends_affinity = false;
        }
        self.built = None;
    }

    /// The name of a listed target, unless another one has it too.
    fn unique_name(&self, address: &TargetAddr) -> Option<String> {
        let listed = || self.config.targets.iter().chain(&self.discovered.listed);
        let name = listed().find(|target| target.address == *address)?.name.as_ref()?;
        let count = listed().filter(|target| target.name.as_ref() == Some(name)).count();
        (count == 1).then(|| name.to_string())
    }
}

impl PendingOrder {
    /// `listed` has each target with its address as text.
    fn find_target<'t>(&self, listed: &[(String, &'t Target)]) -> Option<&'t Target> {
        let has_address = |address: &String| Some(address) == self.order.target.as_ref();
        let found = match &self.target_name {
            None => listed.iter().find(|(address, _)| has_address(address)),
            Some(name) => listed
                .iter()
                .filter(|(_, target)| target.name.as_ref().is_some_and(|own| own.as_str() == name))
                .min_by_key(|(address, _)| !has_address(address)),
        };
        found.map(|(_, target)| *target)
    }
}

/// An agent is drained so that it can be replaced, and its successor has the same name.
fn follows_name(address: &TargetAddr, state: AdminState) -> bool {
    state == AdminState::Disabled || !matches!(address, TargetAddr::Agent(_))
}

fn pool_kinds(state: PoolAdminState) -> impl Iterator<Item = OrderKind> {
    let all = [
        (state.draining, OrderKind::Draining),
        (state.ends_affinity, OrderKind::Drained),
        (state.maintenance, OrderKind::Maintenance),
        (state.pause_s > 0, OrderKind::Paused(state.pause_s)),
    ];
    all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, kind)| kind)
}

fn target_kinds(state: AdminState, ends_affinity: bool) -> impl Iterator<Item = OrderKind> {
    let kind = match state {
        AdminState::Enabled => None,
        AdminState::Draining => Some(OrderKind::Draining),
        AdminState::Disabled => Some(OrderKind::Disabled),
    };
    kind.into_iter().chain(ends_affinity.then_some(OrderKind::Drained))
}

#[cfg(test)]
mod tests;
