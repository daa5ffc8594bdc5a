//! Watches the limits that the request path only counts, and those that follow from a snapshot, so
//! that they show in the log and in `status`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::Protocol;
use evenkeel_config::limits::MAX_DSR_TARGETS;
use evenkeel_state::{Limit, Registry, Snapshot};
use evenkeel_telemetry::log::ProcessLog;

/// How often the limits are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often each kind of loss has happened, by limit and subject. Zeros are left out.
type Losses = HashMap<(Limit, String), u64>;

/// Reports the limits that are reached, until dropped.
pub(crate) async fn watch(registry: Arc<Registry>) {
    // The old process of an upgrade has reported its own losses.
    let mut known = losses(&registry, &registry.snapshot());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let snapshot = registry.snapshot();

        for (limit, subject) in exceeded(&snapshot) {
            registry.limits().report_for(limit, &subject, POLL_INTERVAL * 2);
        }

        let current = losses(&registry, &snapshot);
        for (key, _) in current.iter().filter(|(key, count)| Some(*count) > known.get(*key)) {
            registry.limits().report(key.0, &key.1);
        }
        known = current;
    }
}

/// The limits that the configuration and the targets exceed at present.
fn exceeded(snapshot: &Snapshot) -> Vec<(Limit, String)> {
    let left_out = snapshot.rejected.iter().filter(|rejection| rejection.exceeds_limit);
    let mut found: Vec<_> = left_out
        .map(|rejection| (Limit::ContributedObjects, rejection.origin.to_string()))
        .collect();

    for (name, view) in &snapshot.listeners {
        let pool = view.config.pool().and_then(|pool| snapshot.pools.get(pool));
        let targets = pool.map_or(0, |pool| pool.targets.len());
        if view.config.protocol() == Protocol::Dsr && targets > MAX_DSR_TARGETS {
            found.push((Limit::DsrTargets, name.to_string()));
        }
        if view.has_uncounted_routes() {
            found.push((Limit::CountedRoutes, name.to_string()));
        }
    }

    let discovering = snapshot.pools_with_discovery().iter();
    let skipping = discovering.filter(|pool| pool.live.discovery.skips_entries());
    found.extend(skipping.map(|pool| (Limit::SkippedEntries, pool.name().to_string())));
    found
}

fn losses(registry: &Registry, snapshot: &Snapshot) -> Losses {
    let mut losses = Losses::new();
    let mut add = |limit: Limit, subject: &str, count: u64| {
        if count > 0 {
            losses.insert((limit, subject.to_owned()), count);
        }
    };

    add(Limit::Bans, "", registry.bans().rejected_total());
    add(Limit::RateLimitReports, "", registry.sharing().unshared.load(Relaxed));
    add(Limit::LocalPorts, "", evenkeel_net::port_shortages());
    add(Limit::Spans, "", registry.spans().dropped());
    add(Limit::CacheVariants, "", registry.cache().dropped_variants());
    add(Limit::LogLines, "process log", ProcessLog::current().map_or(0, |log| log.dropped()));
    for (name, view) in &snapshot.listeners {
        add(Limit::RateLimitClients, name.as_str(), view.forgotten_clients());
        add(Limit::FlowAffinity, name.as_str(), view.live.forgotten_addresses());
    }
    for pool in snapshot.pools_with_affinity_table() {
        let evictions = pool.clients.as_ref().map_or(0, |clients| clients.evictions());
        add(Limit::AffinityTable, pool.name().as_str(), evictions);
    }
    losses
}
