//! Counters of pools.

use std::sync::Arc;

use evenkeel_config::DiscoverySource;
use evenkeel_state::{Pool, Snapshot, TargetStatus};
use evenkeel_telemetry::metrics::{Label, MetricSink, MetricType};

use crate::views::convert::{is_unhealthy, ordered_pools};

pub(super) fn collect(sink: &mut dyn MetricSink, snapshot: &Snapshot) {
    let pools: Vec<(Label<'_>, &Arc<Pool>)> =
        ordered_pools(snapshot).map(|pool| (("pool", pool.name().as_str()), pool)).collect();
    let help = "Targets by state, without emergency targets.";
    sink.family("evenkeel_pool_targets", MetricType::Gauge, help);
    for (label, pool) in &pools {
        let members = pool.targets.iter().filter(|target| !target.emergency);
        let standings: Vec<&str> = members.map(|target| target.status().as_str()).collect();
        for word in TargetStatus::WORDS {
            let count = standings.iter().filter(|status| **status == word).count();
            sink.sample(&[*label, ("state", word)], count);
        }
    }
    let help = "Targets that do not work. Standbys and drained or disabled targets do not count.";
    sink.family("evenkeel_pool_unhealthy_targets", MetricType::Gauge, help);
    for (label, pool) in &pools {
        let members = pool.targets.iter().filter(|target| !target.emergency);
        sink.sample(&[*label], members.filter(|target| is_unhealthy(target)).count());
    }
    let help = "Requests or connections in the queue.";
    sink.family("evenkeel_pool_waiting", MetricType::Gauge, help);
    for (label, pool) in &pools {
        sink.sample(&[*label], pool.live.waiting_in_all());
    }
    let help = "1 if the pool's discovery source works, 0 if its targets are out of date (pools with discovery).";
    sink.family("evenkeel_pool_discovery_up", MetricType::Gauge, help);
    for (label, pool) in pools.iter().filter(|(_, pool)| pool.config.discover.is_some()) {
        // Agents announce themselves, so there is no source that could fail.
        let source = pool.config.discover.as_ref().map(|discover| &discover.discovery_source);
        let is_up = matches!(source, Some(DiscoverySource::Agents(_)))
            || pool.live.discovery.status().is_some_and(|heard| heard.error.is_none());
        sink.sample(&[*label], is_up);
    }
    let help = "Delay after which a hedged request is sent to a second target (`retry.hedge`).";
    sink.family("evenkeel_pool_hedge_after_seconds", MetricType::Gauge, help);
    for (label, pool) in pools.iter().filter(|(_, pool)| pool.config.retry.hedge) {
        if let Some(after) = pool.live.hedge_after() {
            sink.sample(&[*label], after.as_secs_f64());
        }
    }
    let help = "Requests that were also sent to a second target (`retry.hedge`).";
    sink.family("evenkeel_pool_hedges_total", MetricType::Counter, help);
    for (label, pool) in pools.iter().filter(|(_, pool)| pool.config.retry.hedge) {
        sink.sample(&[*label], pool.live.hedges());
    }
    sink.family(
        "evenkeel_pool_limit",
        MetricType::Gauge,
        "Limit on concurrent requests or connections (pools with a limit).",
    );
    for (label, pool) in &pools {
        if let Some(limit) = pool.limit() {
            sink.sample(&[*label], limit);
        }
    }
    sink.family(
        "evenkeel_pool_clients",
        MetricType::Gauge,
        "Entries in the affinity table (pools with affinity).",
    );
    for (label, pool) in &pools {
        if let Some(clients) = &pool.clients {
            sink.sample(&[*label], clients.len());
        }
    }
}
