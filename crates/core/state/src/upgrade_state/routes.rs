//! Records that let orders follow the pools of a site, whose names the new configuration may change.

use std::collections::{BTreeSet, HashMap};

use evenkeel_config::Config;

use crate::orders::DatedOrder;
use crate::pools::identity::{pool_of_route, route_keys};

/// Followed by a pool that has orders, and the key of its route.
const ROUTE: &str = "pool-route";

pub(super) fn export(orders: &[DatedOrder]) -> BTreeSet<String> {
    let record = |one: &DatedOrder| {
        let key = one.identity.route?;
        Some(format!("{ROUTE}\n{}\n{key}", one.order.pool))
    };
    orders.iter().filter_map(record).collect()
}

/// The name in `config` of each of those pools, by its old name.
pub(super) fn new_names<'a>(records: &[&'a str], config: &'a Config) -> HashMap<&'a str, &'a str> {
    let mut keys = None;
    let mut names = HashMap::new();
    for record in records.iter().filter(|record| record.starts_with(ROUTE)) {
        let fields: Vec<&'a str> = record.split('\n').collect();
        if let [ROUTE, old, key] = fields[..]
            && let Ok(key) = key.parse()
        {
            let keys = keys.get_or_insert_with(|| route_keys(config, |_| true));
            names.extend(pool_of_route(keys, old, key).map(|new| (old, new.as_str())));
        }
    }
    names
}
