//! Whether this machine can serve the clients of a virtual router. Its listeners need no check: a
//! configuration is applied only once all of them are bound.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{Pool, Registry, Snapshot, TargetStatus, pools_of_site};
use evenkeel_types::{Backoff, PoolName};

use crate::score::Share;

/// In `track`: all pools together.
pub(crate) const ALL_POOLS: &str = "*";

/// How long a fault counts that only an active machine can see. It grows with each takeover that shows the
/// fault again, since those disturb clients.
pub(crate) const FAULT_TIME: Backoff =
    Backoff::doubling(Duration::from_mins(1), Duration::from_hours(1));

/// What is wrong with the workers or the configuration, if anything.
pub(crate) fn unfit_reason(registry: &Registry) -> Option<String> {
    if *registry.process_stats().stalled.borrow() > 0 {
        return Some("a worker is stalled".to_owned());
    }

    let source = registry.sources().awaited_source()?;
    Some(format!("it has no configuration from {source:?} yet"))
}

/// Names a certificate file that has been unusable since the start, so that its handshakes fail.
pub(crate) fn missing_certificate(snapshot: &Snapshot) -> Option<String> {
    let mut entries = snapshot.certificates.entries();
    let missing = entries.find(|entry| entry.certificate.is_none())?;
    Some(format!("the certificate {} cannot be used", missing.name))
}

/// What is wrong with the pools and sites that the router names, if anything.
pub(crate) fn pool_shortage(router: &VirtualRouter, snapshot: &Snapshot) -> Option<String> {
    names(router).find_map(|name| match resolve(name, snapshot) {
        Some(pools) => pools.iter().find_map(|pool| shortage(pool, router.min_available_percent)),
        None => Some(format!("`track` names {name:?}, which is neither a pool nor a site")),
    })
}

/// How many of the tracked pools this machine serves. With `min_available_percent`, a named pool
/// counts a second time for having enough targets. The other pools of `"*"` count as one. `reached`
/// is the result of `reachability`.
pub(crate) fn served_pools(
    router: &VirtualRouter,
    snapshot: &Snapshot,
    reached: &BTreeMap<PoolName, bool>,
) -> Share {
    let mut share = Share::default();
    for name in names(router) {
        if resolve(name, snapshot).is_none() {
            share.count(false);
        }
    }

    let named = named_pools(router, snapshot);
    let named: BTreeMap<_, _> = named.into_iter().map(|pool| (pool.name(), pool)).collect();
    for (name, pool) in &named {
        let is_reached = reached.get(*name) != Some(&false);
        share.count(is_reached && shortage(pool, 0).is_none());
        if router.min_available_percent > 0 {
            share.count(is_reached && shortage(pool, router.min_available_percent).is_none());
        }
    }

    let mut implied = Share::default();
    for (_, is_reached) in reached.iter().filter(|(name, _)| !named.contains_key(name)) {
        implied.count(*is_reached);
    }
    share.add(implied.as_whole());
    share
}

/// The pools that the router names, directly or by their sites.
pub(crate) fn named_pools<'s>(
    router: &VirtualRouter,
    snapshot: &'s Snapshot,
) -> Vec<&'s Arc<Pool>> {
    names(router).filter_map(|name| resolve(name, snapshot)).flatten().collect()
}

fn names(router: &VirtualRouter) -> impl Iterator<Item = &str> {
    let tracked = router.track.iter().map(String::as_str).filter(|name| *name != ALL_POOLS);
    router.pools.iter().map(PoolName::as_str).chain(tracked)
}

fn resolve<'s>(name: &str, snapshot: &'s Snapshot) -> Option<Vec<&'s Arc<Pool>>> {
    if let Some(pool) = snapshot.pools.get(name) {
        return Some(vec![pool]);
    }

    let names = pools_of_site(&snapshot.config, name)?;
    Some(names.into_iter().filter_map(|name| snapshot.pools.get(name)).collect())
}

/// Why a pool has too few available targets, if it has.
pub(crate) fn shortage(pool: &Pool, min_percent: u8) -> Option<String> {
    // Clients need the address to get the maintenance page, or to be held.
    if pool.admin_state.maintenance || pool.holds_clients() {
        return None;
    }
    let available = pool.available();
    let listed = pool.targets.iter().filter(|target| target.status() != TargetStatus::Leaving);
    let all = listed.filter(|target| !target.emergency).count();
    let is_short = available == 0 && pool.config.emergency.is_none()
        || available * 100 < all * usize::from(min_percent);
    is_short.then(|| format!("pool {} has {available} of {all} targets available", pool.name()))
}
