//! The protected routes whose paths at the destination differ from their URLs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use evenkeel_types::{PoolName, RouteName};

use crate::next_routes::NextRoutes;
use crate::{Action, Route};

/// The indices of a listener's protected routes that have prefixes or a folder of their own. No lookup of
/// a served path finds these, so each is tried.
#[derive(Debug, Default)]
pub struct MappedRoutes {
    by_site: HashMap<RouteName, Vec<usize>>,
    /// The routes outside of sites.
    by_pool: HashMap<PoolName, Vec<usize>>,
    /// The next routes of each site, each with the labels of the routes that lead there.
    next_by_site: HashMap<RouteName, BTreeMap<usize, HashSet<Arc<str>>>>,
}

impl MappedRoutes {
    /// Finds them among all routes of a listener.
    pub fn new(routes: &[Arc<Route>]) -> Self {
        let mut mapped = Self::default();
        for (at, route) in routes.iter().enumerate().filter(|(_, route)| is_mapped(route)) {
            if let Some(site) = &route.site {
                mapped.by_site.entry(site.name.clone()).or_default().push(at);
                continue;
            }
            for pool in route.action.pools() {
                mapped.by_pool.entry(pool.clone()).or_default().push(at);
            }
        }

        let next_routes = NextRoutes::new(routes);
        for route in routes {
            let Some(site) = &route.site else { continue };
            for next in next_routes.all_after(route, routes) {
                let of_site = mapped.next_by_site.entry(site.name.clone()).or_default();
                of_site.entry(next).or_default().insert(Arc::clone(&route.label));
            }
        }
        mapped
    }

    /// The next routes in the site of `taken`, each with the labels of the routes that lead there.
    pub(super) fn next_routes(
        &self,
        taken: &Route,
    ) -> impl Iterator<Item = (&usize, &HashSet<Arc<str>>)> {
        taken.site.as_ref().and_then(|site| self.next_by_site.get(&site.name)).into_iter().flatten()
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_site.is_empty() && self.by_pool.is_empty()
    }

    /// The routes that may deliver the same as `taken` does at this destination.
    pub(super) fn beside(
        &self,
        taken: &Route,
        destination: &Action,
    ) -> impl Iterator<Item = usize> {
        let of_site = taken.site.as_ref().and_then(|site| self.by_site.get(&site.name));
        let of_pools = destination.pools().filter_map(|pool| self.by_pool.get(pool));
        of_site.into_iter().chain(of_pools).flatten().copied()
    }
}

/// Tells the routes of each site whether it has a mapped route or a next route.
pub(crate) fn mark_sites(routes: &mut [Arc<Route>]) {
    let MappedRoutes { by_site, next_by_site, .. } = MappedRoutes::new(routes);
    let is_marked =
        |name: &RouteName| by_site.contains_key(name) || next_by_site.contains_key(name);
    for route in routes {
        if route.site.as_ref().is_some_and(|site| is_marked(&site.name))
            && let Some(site) = &mut Arc::make_mut(route).site
        {
            Arc::make_mut(site).has_mapped_routes = true;
        }
    }
}

fn is_mapped(route: &Route) -> bool {
    !route.when.is_handed_over
        && route.has_own_mount()
        && route.policies.effective(None).restricts_access()
}
