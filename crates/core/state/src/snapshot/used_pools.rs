//! Which pools a configuration sends clients to.

use std::collections::HashSet;

use evenkeel_config::{Action, Config, DiscoverySource, Route};
use evenkeel_types::PoolName;

/// The pools that clients depend on. Mirrors and the pools of a split with a share of 0 are not
/// among them.
pub fn used_pools(config: &Config) -> HashSet<&PoolName> {
    used_with_routes(config, &|_| true)
}

/// The [used](used_pools) pools that only routes with the key `maintenance` need.
pub fn switched_off_pools(config: &Config) -> HashSet<&PoolName> {
    let mut routes = config.listeners.iter().flat_map(|listener| listener.routes());
    if !routes.any(|route| route.policies.maintenance) {
        return HashSet::new();
    }

    &used_pools(config) - &used_with_routes(config, &|route| !route.policies.maintenance)
}

fn used_with_routes<'c>(
    config: &'c Config,
    counts: &dyn Fn(&Route) -> bool,
) -> HashSet<&'c PoolName> {
    let mut used = HashSet::new();
    if config
        .listeners
        .iter()
        .filter_map(|listener| listener.tunnel())
        .any(|tunnel| tunnel.forwards)
    {
        // Clients of `forward` get the first pool that names their endpoint.
        let mut endpoints = HashSet::new();
        for pool in &config.pools {
            if let Some(discover) = &pool.discover
                && let DiscoverySource::Agents(endpoint) = &discover.discovery_source
                && endpoints.insert(endpoint)
            {
                used.insert(&pool.name);
            }
        }
    }
    for listener in &config.listeners {
        used.extend(listener.pool());
        used.extend(listener.dns().into_iter().flat_map(|dns| &dns.names).map(|name| &name.pool));
        let routes = || listener.routes().iter().filter(|route| counts(route));
        for route in routes() {
            match &route.action {
                Action::Split { shares, .. } => {
                    used.extend(
                        shares.iter().filter(|(_, share)| *share > 0).map(|(pool, _)| pool),
                    );
                }
                action => used.extend(action.pools()),
            }
        }
        let of_routes = routes().map(|route| &route.policies);
        for policies in of_routes.chain(listener.http().map(|http| &http.policies)) {
            used.extend(policies.subrequests.forward_auth.iter().map(|auth| &auth.pool));
            used.extend(policies.scripts.iter().flat_map(|script| script.all_pools()));
            used.extend(policies.subrequests.external.iter().map(|filter| &filter.pool));

            let firewall = policies.subrequests.firewall.iter().filter(|own| own.fails_closed());
            used.extend(firewall.map(|own| &own.service.pool));
        }
    }
    used
}
