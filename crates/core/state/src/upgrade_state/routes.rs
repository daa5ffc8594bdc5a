//! Records that let orders follow the pools of a site, whose names the new configuration may change.

use std::collections::{BTreeSet, HashMap};

use evenkeel_config::Config;

use crate::orders::DatedOrder;
use crate::pools::identity::{follow_route, route_keys};

/// Followed by a pool that has orders, the key of its route, and the keys of its siblings.
const ROUTE: &str = "pool-route";

pub(super) fn export(orders: &[DatedOrder]) -> BTreeSet<String> {
    let record = |one: &DatedOrder| {
        let key = one.identity.route?;
        let siblings: Vec<String> = one.identity.siblings.iter().map(u64::to_string).collect();
        Some(format!("{ROUTE}\n{}\n{key}\n{}", one.order.pool, siblings.join(" ")))
    };
    orders.iter().filter_map(record).collect()
}

/// The name in `config` of each of those pools, by its old name. It is empty for one that is gone.
pub(super) fn new_names<'a>(records: &[&'a str], config: &'a Config) -> HashMap<&'a str, &'a str> {
    let mut keys = None;
    let mut names = HashMap::new();
    for record in records.iter().filter(|record| record.starts_with(ROUTE)) {
        let fields: Vec<&'a str> = record.split('\n').collect();
        if let [ROUTE, old, key, siblings] = fields[..]
            && let Ok(key) = key.parse()
        {
            let keys = keys.get_or_insert_with(|| route_keys(config, |_| true));
            let siblings: Vec<u64> = siblings.split(' ').flat_map(str::parse).collect();
            names.insert(old, follow_route(keys, old, key, &siblings).unwrap_or_default());
        }
    }
    names
}
