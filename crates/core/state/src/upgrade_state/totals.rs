//! Records of the counters of routes, and of counters that exist once for all workers.

use std::collections::HashMap;

use evenkeel_balance::hash_bytes;
use evenkeel_telemetry::access_log::DropCounter;

use crate::registry::Registry;

/// Followed by the listener, a hash of the route's label, which may be long, and the sums.
const ROUTE: &str = "route\n";
/// Followed by the name of a shared counter, and its value.
const TOTAL: &str = "total\n";

/// Is called with the name of a counter, its value, and a function that adds to it.
type SharedCounterVisitor<'v> = &'v mut dyn FnMut(&str, u64, &dyn Fn(u64));

pub(super) fn export(registry: &Registry) -> Vec<String> {
    let mut records = Vec::new();
    for (name, view) in &registry.snapshot().listeners {
        for (label, sums) in view.stats.iter().flat_map(|stats| stats.export()) {
            records.push(format!("{ROUTE}{}\n{sums}", route_key(name.as_str(), label)));
        }
    }
    each_shared_counter(registry, &mut |name, value, _| {
        records.extend((value > 0).then(|| format!("{TOTAL}{name}\n{value}")));
    });
    records
}

pub(super) fn inherit(registry: &Registry, records: &[&str]) {
    let routes = last_fields(records, ROUTE);
    for (name, view) in &registry.snapshot().listeners {
        if let Some(stats) = view.stats.as_ref().filter(|_| !routes.is_empty()) {
            stats.inherit(|label| routes.get(&*route_key(name.as_str(), label)).copied());
        }
    }
    let totals = last_fields(records, TOTAL);
    let mut inherited = registry.process_stats().inherited.lock();
    each_shared_counter(registry, &mut |name, _, add| {
        if let Some(total) = totals.get(name).and_then(|total| total.parse::<u64>().ok()) {
            let before = inherited.insert(name.to_owned(), total).unwrap_or(0);
            add(total.saturating_sub(before));
        }
    });
}

fn route_key(listener: &str, label: &str) -> String {
    format!("{listener}\n{}", hash_bytes(label.as_bytes()))
}

/// The last field of each record of this kind, by the fields before it.
fn last_fields<'r>(records: &[&'r str], kind: &str) -> HashMap<&'r str, &'r str> {
    records
        .iter()
        .copied()
        .filter_map(|record| record.strip_prefix(kind)?.rsplit_once('\n'))
        .collect()
}

/// The names are part of the upgrade format.
fn each_shared_counter(registry: &Registry, visit: SharedCounterVisitor<'_>) {
    let stats = registry.process_stats();
    for (name, counter) in [
        ("stalls", &stats.stalls),
        ("sync.received", &stats.learned),
        ("sync.unmatched", &stats.unmatched),
        ("sync.refused", &stats.unauthenticated_connections),
    ] {
        visit(name, counter.read(), &|more| counter.add(more));
    }
    let spans = registry.spans();
    visit("spans.exported", spans.exported(), &|more| spans.count_exported(more as usize));
    visit("spans.dropped", spans.dropped(), &|more| spans.count_dropped(more as usize));
    let snapshot = registry.snapshot();
    for (name, view) in &snapshot.listeners {
        let live = &view.live;
        visit(&format!("log_dropped.{name}"), live.log_dropped(), &|more| {
            live.drop_log_lines(more);
        });
    }
    for (name, pool) in &snapshot.pools {
        let live = &pool.live;
        visit(&format!("hedges.{name}"), live.hedges(), &|more| live.inherited_hedges.add(more));
    }
}
