//! Which pools belong to which sites.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use evenkeel_config::{Config, Route};
use evenkeel_route::HostPattern;
use evenkeel_types::PoolName;

/// The pools that a site's name or address stands for: those of its main route or, if that has none,
/// those of its other routes. `None` if there is no such site.
pub fn pools_of_site<'c>(config: &'c Config, site: &str) -> Option<BTreeSet<&'c PoolName>> {
    let (host, port) = parse_address(site)?;
    let has_host = |route: &Route| host.as_ref().is_some_and(|host| hosts(route).contains(host));

    let mut found: Option<BTreeSet<_>> = None;
    for listener in &config.listeners {
        if port.is_some() && !listener.bind.iter().any(|address| address.port() == port) {
            continue;
        }

        let sites = listener.routes().iter().filter(|route| route.is_site());
        for main in sites.filter(|main| *main.label == *site || has_host(main)) {
            let has_pool = main.action.pools().next().is_some();
            let pools = found.get_or_insert_default();
            pools.extend(main.action.pools());

            for route in listener.routes() {
                let is_member = route.site.as_ref().map(|site| &site.name) == main.name.as_ref();
                let takes_host = route.when.host != main.when.host && route.when.matches_any_path();
                if is_member && (!has_pool || takes_host && has_host(route)) {
                    pools.extend(route.action.pools());
                }
            }
        }
    }
    found
}

/// The pool that is written within a route of a site, and named after it.
pub(crate) fn own_pool(route: &Route) -> Option<&PoolName> {
    route.site.as_ref()?;
    route.action.pools().find(|pool| *pool.as_str() == *route.label)
}

/// For each such pool, a host that its targets get in requests.
pub(crate) fn hosts_by_pool(config: &Config) -> HashMap<&PoolName, Arc<str>> {
    let routes = config.listeners.iter().flat_map(|listener| listener.routes());

    let mut by_pool = HashMap::new();
    for route in routes.filter(|route| route.policies.rewrite.host.is_none()) {
        if let Some(pool) = own_pool(route)
            && let Some(host) = hosts(route).iter().find_map(HostPattern::exact)
        {
            by_pool.insert(pool, host.into());
        }
    }
    by_pool
}

/// For each pool, the routes with `php` or `fastcgi` that lead to it.
pub(crate) fn script_routes_by_pool(config: &Config) -> HashMap<&PoolName, Vec<Arc<Route>>> {
    let routes = config.listeners.iter().flat_map(|listener| listener.routes());

    let mut by_pool: HashMap<_, Vec<_>> = HashMap::new();
    for route in
        routes.filter(|route| route.policies.php.is_some() || route.policies.fastcgi.is_some())
    {
        for pool in route.action.pools() {
            by_pool.entry(pool).or_default().push(Arc::clone(route));
        }
    }
    by_pool
}

fn hosts(route: &Route) -> &[HostPattern] {
    route.when.host.as_ref().map_or(&[], HostPattern::entries)
}

/// The host, unless the text can only be a name, and the port that is written or implied.
fn parse_address(text: &str) -> Option<(Option<HostPattern>, Option<u16>)> {
    let (default_port, authority) = match text.split_once("://") {
        None => (None, text),
        Some(("http", rest)) => (Some(80), rest),
        Some(("https", rest)) => (Some(443), rest),
        Some(_) => return None,
    };

    let (host, port) = match authority.rsplit_once(':') {
        Some((host, digits)) if !authority.ends_with(']') => (host, Some(digits.parse().ok()?)),
        _ => (authority, default_port),
    };
    Some((host.parse().ok(), port))
}
