//! Lists the orders in force, and applies those of an earlier process.
//!
//! An order takes effect in the snapshot in which its subject appears, so no client gets past it.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use evenkeel_config::edit::AdminState;
use evenkeel_types::TargetAddr;

use super::{PoolState, RoutingState, TargetState};
use crate::orders::{DatedOrder, GeneratedSecret, Order, OrderKind};
use crate::pools::pool::PoolEdit;

/// How long after a start an order waits for a discovered subject. Containers and agents return within
/// this time, and what appears later at the same address is another target.
const SUBJECT_TIMEOUT: Duration = Duration::from_mins(10);

/// Orders whose subjects have yet to appear.
#[derive(Debug, Default)]
pub(super) struct PendingOrders {
    by_pool: BTreeMap<String, Vec<Order>>,
    until: Duration,
}

impl RoutingState {
    /// Each order, with whether its subject is discovered.
    pub(crate) fn orders(&self, now: Duration) -> Vec<(Order, bool)> {
        let pools = self.pools.values().filter(|state| !state.is_removed);
        let mut all: Vec<_> = pools.flat_map(|state| self.orders_of(state)).collect();
        if now < self.pending_orders.until {
            let pending = self.pending_orders.by_pool.values().flatten();
            all.extend(pending.map(|order| (order.clone(), true)));
        }
        all
    }

    /// Applies orders now, or once their discovered subjects appear.
    pub(super) fn restore_orders(&mut self, orders: &[DatedOrder], now: Duration) {
        let add = |this: &mut Self, is_discovered: bool| {
            for DatedOrder { order, .. } in
                orders.iter().filter(|one| one.is_discovered == is_discovered)
            {
                this.pending_orders
                    .by_pool
                    .entry(order.pool.clone())
                    .or_default()
                    .push(order.clone());
            }
        };
        self.pending_orders.until = now + SUBJECT_TIMEOUT;

        // A subject that has left the configuration ends its order.
        add(self, false);
        self.apply_pending_orders(now);
        self.pending_orders.by_pool.clear();

        add(self, true);
        self.is_changed = true;
    }

    pub(super) fn apply_pending_orders(&mut self, now: Duration) {
        let mut by_pool = std::mem::take(&mut self.pending_orders.by_pool);
        if now >= self.pending_orders.until {
            return;
        }

        by_pool.retain(|pool, orders| {
            let Some(state) = self.pools.get_mut(pool.as_str()) else { return true };
            if state.apply_orders(orders) {
                // This builds the pool again, with the pools of its endpoints.
                let _ = self.edit_pool_admin_state(pool, PoolEdit::default());
            }
            !orders.is_empty()
        });
        self.pending_orders.by_pool = by_pool;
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

    fn orders_of(&self, state: &PoolState) -> Vec<(Order, bool)> {
        let pool = state.config.name.as_str();
        let own = state.admin_state;
        let of_pool = [
            (own.draining, OrderKind::Draining),
            (own.ends_affinity, OrderKind::Drained),
            (own.maintenance, OrderKind::Maintenance),
            (own.pause_s > 0, OrderKind::Paused(own.pause_s)),
        ];
        let mut kinds: Vec<(Option<&TargetAddr>, OrderKind)> = of_pool
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, kind)| (None, kind))
            .collect();

        for (address, member) in &state.members {
            let kind = match member.admin_state {
                AdminState::Enabled => continue,
                _ if state.is_leaving(address) => continue,
                AdminState::Draining => OrderKind::Draining,
                AdminState::Disabled => OrderKind::Disabled,
            };
            kinds.push((Some(address), kind));
            kinds.extend(member.ends_affinity.then_some((Some(address), OrderKind::Drained)));
        }

        let entry = |(target, kind): (Option<&TargetAddr>, OrderKind)| {
            let is_listed =
                target.is_none_or(|own| state.config.targets.iter().any(|one| one.address == *own));
            let is_discovered = !is_listed || self.base.pool(pool).is_none();
            let target = target.map(ToString::to_string);
            (Order { pool: pool.to_owned(), target, kind }, is_discovered)
        };
        kinds.into_iter().map(entry).collect()
    }
}

impl PoolState {
    /// Applies and removes the orders whose subjects exist. Returns whether there were any.
    fn apply_orders(&mut self, orders: &mut Vec<Order>) -> bool {
        let members =
            self.members.iter_mut().map(|(address, member)| (address.to_string(), member));
        let mut members: HashMap<String, &mut TargetState> = members.collect();
        let before = orders.len();

        orders.retain(|order| {
            let Some(address) = &order.target else {
                match order.kind {
                    OrderKind::Draining => self.admin_state.draining = true,
                    OrderKind::Drained => self.admin_state.ends_affinity = true,
                    OrderKind::Maintenance => self.admin_state.maintenance = true,
                    OrderKind::Paused(seconds) => self.admin_state.pause_s = seconds,
                    OrderKind::Disabled => {}
                }
                return false;
            };

            let Some(member) = members.get_mut(address) else { return true };
            match order.kind {
                OrderKind::Draining => member.admin_state = AdminState::Draining,
                OrderKind::Drained => member.ends_affinity = true,
                OrderKind::Disabled => member.admin_state = AdminState::Disabled,
                OrderKind::Maintenance | OrderKind::Paused(_) => {}
            }
            false
        });
        orders.len() != before
    }
}
