//! The orders and bans in force, in the API.

use evenkeel_admin_api::{Ban, Order};
use evenkeel_bans::display_network;
use evenkeel_state::{DatedOrder, OrderKind, Registry, unix_time};

/// An order as a sentence.
pub fn describe_order(order: &DatedOrder) -> String {
    convert(order).to_string()
}

/// A drain that is complete is one order.
pub(crate) fn list(registry: &Registry) -> Vec<Order> {
    let mut orders = registry.orders().list();
    orders.dedup_by(|next, kept| {
        let is_completion = next.order.kind == OrderKind::Drained
            && (&next.order.pool, &next.order.target) == (&kept.order.pool, &kept.order.target);
        if is_completion {
            kept.order.kind = OrderKind::Drained;
        }
        is_completion
    });
    orders.iter().map(convert).collect()
}

pub(crate) fn ban(ban: evenkeel_bans::Ban) -> Ban {
    Ban {
        network: display_network(ban.key.network).to_string(),
        listener: ban.key.listener.map(|name| name.to_string()),
        expires_in_s: ban.remaining.as_secs() + 1,
        age_s: unix_time().unsigned_abs().saturating_sub(ban.since),
        reason: ban.cause.map(|cause| cause.to_string()),
        shared: ban.key.is_shared,
    }
}

fn convert(DatedOrder { order, since, .. }: &DatedOrder) -> Order {
    let state = match order.kind {
        OrderKind::Draining => "draining",
        OrderKind::Drained => "drained",
        OrderKind::Disabled => "disabled",
        OrderKind::Maintenance => "in maintenance",
        OrderKind::Paused(_) => "paused",
    };
    Order {
        pool: order.pool.clone(),
        target: order.target.clone(),
        state: state.to_owned(),
        age_s: unix_time().saturating_sub(*since).max(0).unsigned_abs(),
    }
}
