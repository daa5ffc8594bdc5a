//! Says what a virtual router cannot notice about the pools that it tracks.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_route::HostPattern;
use evenkeel_schema::prelude::*;
use evenkeel_types::{PoolName, TargetAddr};

use super::VirtualRouter;
use crate::{DiscoverySource, Listener, Pool, Route};

const MAX_LISTED_POOLS: usize = 3;

/// Gives one hint for each virtual router that tracks pools without `health`.
pub(crate) fn hint_at_missing_probes(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
    routers: &[NamedSection<'_, VirtualRouter>],
) {
    for placed in routers {
        let Some(router) = &placed.value else { continue };
        let names = unprobed_pools(router, pools, listeners);
        if names.is_empty() {
            continue;
        }

        let mut listed = names[..names.len().min(MAX_LISTED_POOLS)].join(", ");
        if names.len() > MAX_LISTED_POOLS {
            listed = format!("{listed} and {} more", names.len() - MAX_LISTED_POOLS);
        }

        let message = format!(
            "this virtual router tracks pools without `health` ({listed}), so a machine notices \
             that it has lost one only after clients have failed, and never for UDP"
        );
        let advice = "set `health` in these pools";
        cx.hint(&placed.position, message, advice);
    }
}

fn unprobed_pools<'p>(
    router: &VirtualRouter,
    pools: &'p [NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) -> Vec<&'p str> {
    let is_tracked = |name: &str| router.track.iter().any(|tracked| tracked == name);

    let mut named: HashSet<&PoolName> = router.pools.iter().collect();
    let mut used = HashSet::new();
    for listener in listeners.iter().filter_map(|placed| placed.value.as_ref()) {
        used.extend(listener.pool());
        for route in listener.routes() {
            used.extend(route.action.pools());
            if route.is_site() && site_names(route).any(is_tracked) {
                named.extend(route.action.pools());
            }
        }
    }

    let mut found = Vec::new();
    for pool in pools.iter().filter_map(|placed| placed.value.as_deref()) {
        let is_named = named.contains(&pool.name) || is_tracked(pool.name.as_str());
        let is_implied = is_tracked("*") && used.contains(&pool.name) && is_remote(pool);
        if (is_named || is_implied) && pool.health.is_none() && !has_agents(pool) {
            found.push(pool.name.as_str());
        }
    }
    found
}

fn site_names(route: &Route) -> impl Iterator<Item = &str> {
    let hosts =
        route.when.host.iter().flat_map(HostPattern::entries).filter_map(HostPattern::exact);
    hosts.chain([&*route.label])
}

fn is_remote(pool: &Pool) -> bool {
    pool.discover.is_some()
        || pool.targets.iter().any(|target| match &target.address {
            TargetAddr::Ip(address) => !address.ip().is_loopback(),
            other => matches!(other, TargetAddr::Name { .. }),
        })
}

/// The tunnel of an agent shows whether it can be reached.
fn has_agents(pool: &Pool) -> bool {
    let source = pool.discover.as_ref().map(|discover| &discover.discovery_source);
    matches!(source, Some(DiscoverySource::Agents(_)))
}
