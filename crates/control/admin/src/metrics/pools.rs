//! Counters of pools.

use std::sync::Arc;

use evenkeel_config::DiscoverySource;
use evenkeel_state::{Pool, Snapshot, TargetStatus};

use super::writer::{Labels, MetricType, MetricsWriter};
use crate::views::convert::{is_unhealthy, ordered_pools};

pub(super) fn write(text: &mut MetricsWriter, snapshot: &Snapshot) {
    let pools: Vec<(Labels, &Arc<Pool>)> = ordered_pools(snapshot)
        .map(|pool| (Labels::new().with("pool", pool.name().as_str()), pool))
        .collect();
    let help = "Targets by state, without emergency targets.";
    text.family("evenkeel_pool_targets", MetricType::Gauge, help);
    for (labels, pool) in &pools {
        let members = pool.targets.iter().filter(|target| !target.emergency);
        let standings: Vec<&str> = members.map(|target| target.status().as_str()).collect();
        for word in TargetStatus::WORDS {
            let count = standings.iter().filter(|status| **status == word).count();
            text.sample(&labels.clone().with("state", word), count);
        }
    }
    let help = "Targets that do not work. Standbys and drained or disabled targets do not count.";
    text.family("evenkeel_pool_unhealthy_targets", MetricType::Gauge, help);
    for (labels, pool) in &pools {
        let members = pool.targets.iter().filter(|target| !target.emergency);
        text.sample(labels, members.filter(|target| is_unhealthy(target)).count());
    }
    let help = "Requests or connections in the queue.";
    text.family("evenkeel_pool_waiting", MetricType::Gauge, help);
    for (labels, pool) in &pools {
        text.sample(labels, pool.live.waiting());
    }
    let help = "1 if the pool's discovery source works, 0 if its targets are out of date (pools with discovery).";
    text.family("evenkeel_pool_discovery_up", MetricType::Gauge, help);
    for (labels, pool) in pools.iter().filter(|(_, pool)| pool.config.discover.is_some()) {
        // Agents announce themselves, so there is no source that could fail.
        let source = pool.config.discover.as_ref().map(|discover| &discover.discovery_source);
        let is_up = matches!(source, Some(DiscoverySource::Agents(_)))
            || pool.live.discovery.status().is_some_and(|heard| heard.error.is_none());
        text.sample(labels, u8::from(is_up));
    }
    let help = "Delay after which a hedged request is sent to a second target (`retry.hedge`).";
    text.family("evenkeel_pool_hedge_after_seconds", MetricType::Gauge, help);
    for (labels, pool) in pools.iter().filter(|(_, pool)| pool.config.retry.hedge) {
        if let Some(after) = pool.live.hedge_after() {
            text.sample(labels, after.as_secs_f64());
        }
    }
    let help = "Requests that were also sent to a second target (`retry.hedge`).";
    text.family("evenkeel_pool_hedges_total", MetricType::Counter, help);
    for (labels, pool) in pools.iter().filter(|(_, pool)| pool.config.retry.hedge) {
        text.sample(labels, pool.live.hedges());
    }
    text.family(
        "evenkeel_pool_limit",
        MetricType::Gauge,
        "Limit on concurrent requests or connections (pools with a limit).",
    );
    for (labels, pool) in &pools {
        if let Some(limit) = pool.limit() {
            text.sample(labels, limit);
        }
    }
    text.family(
        "evenkeel_pool_clients",
        MetricType::Gauge,
        "Entries in the affinity table (pools with affinity).",
    );
    for (labels, pool) in &pools {
        if let Some(clients) = &pool.clients {
            text.sample(labels, clients.len());
        }
    }
}
