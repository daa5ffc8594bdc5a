//! The orders, the chosen primaries and the generated secret, for the store and for other nodes.

use std::collections::BTreeMap;

use super::Registry;
use crate::clock::{unix_time, uptime};
use crate::orders::{DatedOrder, GeneratedSecret, Order, OrderKind, PrimaryChoice, PrimaryHistory};
use crate::pools::identity::{follow_route, route_keys};
use crate::pools::pool::PoolEdit;
use crate::pools::target::Target;
use crate::store::{ChangeOrigin, Command, ListedOrder, RoutingState};

/// The times that the routing state lacks, since it has no wall clock.
#[derive(Debug, Default)]
pub(super) struct OrderTimes {
    since: BTreeMap<Order, i64>,
    /// By the name of the pool.
    primaries: BTreeMap<String, PrimaryChoice>,
}

/// The part of the registry for these; see [`Registry::orders`].
#[derive(Debug, Clone, Copy)]
pub struct OrderCommands<'r>(&'r Registry);

impl Registry {
    /// What an operator has ordered, and what the process has chosen.
    pub fn orders(&self) -> OrderCommands<'_> {
        OrderCommands(self)
    }
}

impl OrderCommands<'_> {
    /// The orders in force, sorted. One that no earlier call has listed is dated now.
    pub fn list(self) -> Vec<DatedOrder> {
        let mut times = self.0.order_times.lock();
        let mut orders = self.0.read(|store| store.orders(uptime()));
        orders.sort_by(|one, other| one.order.cmp(&other.order));

        let now = unix_time();
        let date = |ListedOrder { order, is_discovered, identity }| {
            let since = times.since.get(&order).copied().unwrap_or(now);
            DatedOrder { order, since, is_discovered, identity }
        };
        let dated: Vec<DatedOrder> = orders.into_iter().map(date).collect();
        times.since = dated.iter().map(|one| (one.order.clone(), one.since)).collect();
        dated
    }

    /// Gives the orders of an earlier process the names that the pools of their routes have now, and
    /// removes those whose names have passed to other routes.
    pub fn follow_routes(self, orders: &mut Vec<DatedOrder>) {
        if orders.iter().all(|one| one.identity.route.is_none()) {
            return;
        }

        let snapshot = self.0.snapshot();
        let keys = route_keys(&snapshot.base, |_| true);
        orders.retain_mut(|DatedOrder { order, identity, .. }| {
            let Some(key) = identity.route else { return true };
            let Some(name) = follow_route(&keys, &order.pool, key, &identity.siblings) else {
                return false;
            };
            order.pool = name.to_owned();
            true
        });
    }

    /// Applies the orders of an earlier process.
    pub fn restore(self, orders: &[DatedOrder]) {
        let mut times = self.0.order_times.lock();
        times.since.extend(orders.iter().map(|one| (one.order.clone(), one.since)));
        let _ = self.0.change(Command::RestoreOrders(orders), ChangeOrigin::Operator);
    }

    /// Ends the orders that wait for the target with this name or address. Returns whether there were any.
    pub fn end_for_absent_target(self, pool: &str, target: &str) -> bool {
        self.end_waiting(pool, |order, name| {
            name == Some(target) || order.target.as_deref() == Some(target)
        })
    }

    /// Ends the orders that wait for this pool, and that `edit` would end. Returns whether there were any.
    pub fn end_for_absent_pool(self, pool: &str, edit: PoolEdit) -> bool {
        self.end_waiting(pool, |order, _| {
            let setting = match order.kind {
                OrderKind::Maintenance => edit.maintenance,
                OrderKind::Draining | OrderKind::Drained => edit.draining,
                OrderKind::Paused(_) | OrderKind::Disabled => None,
            };
            order.target.is_none() && setting == Some(false)
        })
    }

    fn end_waiting(self, pool: &str, is_meant: impl Fn(&Order, Option<&str>) -> bool) -> bool {
        let ended: Vec<Order> = self.0.read(|store| {
            let meant = store.waiting_orders(pool).filter(|(order, name)| is_meant(order, *name));
            meant.map(|(order, _)| order.clone()).collect()
        });
        if ended.is_empty() {
            return false;
        }
        self.0.change(Command::EndWaitingOrders(&ended), ChangeOrigin::Operator).is_ok()
    }

    /// Like [`Self::restore`] after an upgrade, in which the old process has passed the states of all
    /// subjects that exist.
    pub fn resume(self, orders: &[DatedOrder]) {
        let snapshot = self.0.snapshot();
        let exists = |Order { pool, target, .. }: &Order| {
            let Some(pool) = snapshot.pools.get(pool.as_str()) else { return false };
            let has = |address: &String| {
                pool.targets.iter().any(|one| one.address.to_string() == *address)
            };
            target.as_ref().is_none_or(has)
        };
        let (passed, awaited): (Vec<DatedOrder>, Vec<DatedOrder>) =
            orders.iter().cloned().partition(|one| exists(&one.order));

        self.0
            .order_times
            .lock()
            .since
            .extend(passed.into_iter().map(|one| (one.order, one.since)));
        self.restore(&awaited);
    }

    /// The primary that each pool has used last, by the name of the pool.
    pub fn primaries(self) -> BTreeMap<String, PrimaryChoice> {
        let mut times = self.0.order_times.lock();
        let mut before = std::mem::take(&mut times.primaries);
        let now = unix_time();

        for (pool, used) in self.0.read(RoutingState::used_primaries) {
            let last = before.remove(pool.as_str());
            let Some((address, is_only)) = used else {
                let last = last.map(|last| PrimaryChoice { held_since: None, ..last });
                times.primaries.extend(last.map(|last| (pool.to_string(), last)));
                continue;
            };

            let address = address.to_string();
            let is_failover = last.as_ref().is_some_and(|last| last.address != address);
            let last = last.filter(|last| last.address == address);
            let chosen_at = last.as_ref().and_then(|last| last.chosen_at);
            let choice = PrimaryChoice {
                address,
                chosen_at: chosen_at.or((is_only || is_failover).then_some(now)),
                held_since: last.and_then(|last| last.held_since).or(Some(now)),
            };
            times.primaries.insert(pool.to_string(), choice);
        }
        times.primaries.clone()
    }

    /// What each pool knows about its present and former primaries, by the name of the pool.
    pub fn primary_histories(self) -> BTreeMap<String, PrimaryHistory> {
        self.0.read(RoutingState::primary_histories)
    }

    /// Continues those of an earlier process.
    pub fn restore_primary_histories(self, all: BTreeMap<String, PrimaryHistory>) {
        if !all.is_empty() {
            let _ = self.0.change(Command::RestorePrimaries(all), ChangeOrigin::Operator);
        }
    }

    /// Uses the primary that an earlier process has chosen. Restore the histories first, since they take
    /// precedence: [`Self::primaries`] misses a primary that is in use only between two calls.
    pub fn restore_primary(self, pool: &str, choice: PrimaryChoice) {
        self.adopt_primary_if(pool, choice, |store, target| {
            !store.has_other_last_primary(pool, target)
        });
    }

    /// Uses the primary that another node has chosen, unless this node knows that it is not one.
    pub fn adopt_primary(self, pool: &str, choice: PrimaryChoice) {
        self.adopt_primary_if(pool, choice, |_, _| true);
    }

    fn adopt_primary_if(
        self,
        pool: &str,
        choice: PrimaryChoice,
        is_current: impl Fn(&RoutingState, &Target) -> bool,
    ) {
        let snapshot = self.0.snapshot();
        let Some(own) = snapshot.pools.get(pool) else { return };
        let found = own.targets.iter().find(|target| target.address.to_string() == choice.address);
        let Some(target) = found else { return };

        let mut times = self.0.order_times.lock();
        if self
            .0
            .read(|store| store.is_primary_candidate(pool, target) && is_current(store, target))
        {
            times.primaries.insert(pool.to_owned(), choice);
            self.0.select_primary(pool, target.id);
        }
    }

    /// Signs with the secret of an earlier process or of another node.
    pub fn adopt_secret(self, secret: GeneratedSecret) {
        if secret != self.0.snapshot().secret {
            let _ = self.0.change(Command::AdoptSecret(secret), ChangeOrigin::Operator);
        }
    }
}
