//! The overview of the process, cached for all clients.

use std::collections::{BTreeMap, HashMap};

use axum::body::Bytes;
use evenkeel_admin_api::{
    CacheDiskUsage, CacheUsage, Listener, ListenerRoute, Overview, Status, Target, TargetState,
};
use evenkeel_cache::CacheResult;
use evenkeel_config::{Action, route_texts};
use evenkeel_net::process::resident_bytes;
use evenkeel_state::{Snapshot, TargetStatus, uptime};

use crate::app::AppState;
use crate::control::fleet::FleetControl;
use crate::stats::history::{MAX_ROUTES, SeriesKey, TrafficHistory};
use crate::time_format::rfc3339;
use crate::views::convert::{self, ordered_pools};

/// The maximum number of targets in an overview; more would not be readable.
const MAX_TARGETS: usize = 200;
/// The maximum number of problems listed, for the same reason.
const MAX_PROBLEMS: usize = 100;
/// The most bans in the status. `GET bans` has all.
const MAX_BANS: usize = 10;

impl AppState {
    /// The overview as JSON. A new one is computed only after a second, or after a change.
    pub(crate) fn overview(&self) -> Bytes {
        let snapshot = self.registry.snapshot();
        let cache_key =
            [self.history.newest(), snapshot.generation, self.registry.events().count()];
        let mut newest = self.overview.lock();
        match &*newest {
            Some((of, text)) if *of == cache_key => text.clone(),
            _ => {
                // Cannot fail, since all maps have text keys.
                let text = Bytes::from(
                    serde_json::to_vec(&self.build_overview(&snapshot)).unwrap_or_default(),
                );
                newest.insert((cache_key, text)).1.clone()
            }
        }
    }

    fn build_overview(&self, snapshot: &Snapshot) -> Overview {
        let mut states: BTreeMap<String, BTreeMap<TargetState, usize>> = BTreeMap::new();
        let mut targets = Vec::new();
        for pool in ordered_pools(snapshot) {
            let count = states.entry(pool.name().to_string()).or_default();
            for target in &pool.targets {
                let state = convert::state(target.status());
                *count.entry(state).or_default() += 1;
                targets.push((state == TargetState::Up, pool, target));
            }
        }
        if targets.len() > MAX_TARGETS {
            targets.sort_by_key(|(is_up, _, target)| (*is_up, !convert::is_unhealthy(target)));
        }
        let shown = targets.iter().take(MAX_TARGETS);
        let targets: Vec<Target> =
            shown.map(|(_, pool, target)| convert::target(pool, target, &self.history)).collect();
        let status = self.status(snapshot);
        Overview {
            problems: status.problems.clone(),
            status,
            recent: self.history.recent(&SeriesKey::All),
            listeners: self.listeners(snapshot),
            routes: routes(snapshot, &self.history, MAX_ROUTES),
            pools: ordered_pools(snapshot).map(|pool| convert::pool(pool, &self.history)).collect(),
            states,
            targets,
            accepts_agents: snapshot.config.listeners.iter().any(|one| one.accepts_agents()),
            in_cluster: snapshot.config.cluster.is_some(),
        }
    }

    /// The status of the process.
    pub(crate) fn status(&self, snapshot: &Snapshot) -> Status {
        let process_info = self.control.process_info();
        let counts: Vec<_> =
            snapshot.listeners.values().map(|view| convert::listener_counts(view)).collect();
        let targets = snapshot
            .pools
            .values()
            .flat_map(|pool| &pool.targets)
            .filter(|target| !target.emergency);
        let statuses: Vec<TargetStatus> = targets.map(|target| target.status()).collect();
        let count = |wanted| statuses.iter().filter(|seen| **seen == wanted).count();
        let old_processes = self.control.old_processes();
        let in_old: usize = old_processes.iter().map(|old| old.connections).sum();
        let (bans, bans_total) = self.registry.bans().of_operators(MAX_BANS);
        Status {
            version: process_info.version,
            pid: process_info.pid,
            started: rfc3339(process_info.started),
            uptime_s: uptime().as_secs(),
            generation: snapshot.generation,
            workers: process_info.workers,
            connections: self.registry.connections().len() + in_old,
            old_processes,
            listeners_count: snapshot.listeners.len(),
            pools_count: snapshot.pools.len(),
            targets_up: count(TargetStatus::Available),
            targets_unknown: count(TargetStatus::Unknown),
            targets_standby: statuses.iter().filter(|status| status.is_standby()).count(),
            targets_total: statuses.len(),
            config_file: process_info.config_file.map(|path| path.display().to_string()),
            rollback_in_s: process_info.rollback_in_s,
            ready: process_info.ready && !process_info.draining,
            draining: process_info.draining,
            events: self.registry.events().count(),
            panics: counts.iter().map(|counts| counts.panics).sum(),
            access_log_dropped: counts.iter().map(|counts| counts.log_dropped).sum(),
            resident_bytes: resident_bytes(),
            cache: self.cache_usage(&counts),
            fleet: self.control.fleet().map(FleetControl::status),
            problems: self.problems(snapshot).into_iter().take(MAX_PROBLEMS).collect(),
            ended_problems: self.monitor().ledger.ended(),
            orders: super::orders::list(&self.registry),
            bans: bans.into_iter().map(super::orders::ban).collect(),
            bans_total,
            stores_bans: snapshot.base.store_bans,
            storage_error: self.control.storage_error(),
            mutes: super::mutes::list(&self.registry, snapshot),
        }
    }

    fn cache_usage(&self, listeners: &[convert::ListenerCounts]) -> Option<CacheUsage> {
        let sum = |results: &[CacheResult]| -> u64 {
            let counts = listeners
                .iter()
                .flat_map(|counts| results.iter().map(|result| counts.cache[*result as usize]));
            counts.sum()
        };

        let cache = self.registry.cache();
        let requests = sum(&CacheResult::ALL);
        let disk = self.cache_disk_usage();
        (requests > 0 || disk.is_some()).then(|| CacheUsage {
            requests,
            hits: sum(&[CacheResult::Hit, CacheResult::Stale, CacheResult::Collapsed]),
            memory_bytes: cache.used(),
            max_memory_bytes: cache.limit(),
            disk,
        })
    }

    fn cache_disk_usage(&self) -> Option<CacheDiskUsage> {
        let usage = self.registry.cache().second_level()?.usage();
        Some(CacheDiskUsage {
            bytes: usage.bytes,
            max_bytes: self.registry.snapshot().config.cache.disk.as_ref()?.size,
            responses: usage.responses,
            hits: usage.hits,
            evictions: usage.evictions,
            loading: usage.is_loading,
        })
    }

    /// Every listener, in the order of the configuration.
    pub(crate) fn listeners(&self, snapshot: &Snapshot) -> Vec<Listener> {
        let mut bound: HashMap<String, Vec<String>> =
            self.control.bound_addrs().into_iter().collect();
        let configs = snapshot.config.listeners.iter();
        let views = configs.filter_map(|config| snapshot.listeners.get(&config.name));
        let shown = views.map(|view| {
            let bound = bound.remove(view.config.name.as_str()).unwrap_or_default();
            convert::listener(view, bound, &self.rates, &self.history)
        });
        shown.collect()
    }
}

/// The first `limit` routes of each listener.
pub(crate) fn routes(
    snapshot: &Snapshot,
    history: &TrafficHistory,
    limit: usize,
) -> Vec<ListenerRoute> {
    let listeners = snapshot.config.listeners.iter();
    let all = listeners.flat_map(|listener| {
        listener.routes().iter().take(limit).map(move |route| (listener, route))
    });
    let shown = all.map(|(listener, route)| {
        let (when, action) = route_texts(route);
        let pools = route.action.pools().map(ToString::to_string).collect();
        let shares = match &route.action {
            Action::Split { shares, .. } => shares.iter().map(|(_, share)| *share).collect(),
            _ => Vec::new(),
        };
        ListenerRoute {
            listener: listener.name.to_string(),
            route: route.label.to_string(),
            recent: history.of_route(&listener.name, &route.label),
            when,
            action,
            pools,
            shares,
        }
    });
    // The names of a DNS listener lead to pools as routes do.
    let names = snapshot.config.listeners.iter().flat_map(|listener| {
        listener.dns().into_iter().flat_map(|dns| &dns.names).map(|one| ListenerRoute {
            listener: listener.name.to_string(),
            route: one.name.clone(),
            recent: None,
            when: one.name.clone(),
            action: format!("pool {}", one.pool),
            pools: vec![one.pool.to_string()],
            shares: Vec::new(),
        })
    });
    shown.chain(names).collect()
}
