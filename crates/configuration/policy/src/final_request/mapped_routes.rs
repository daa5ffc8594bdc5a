//! The protected routes whose paths at the destination differ from their URLs.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_types::{PoolName, RouteName};

use crate::{Action, Route};

/// The indices of a listener's protected routes that have prefixes or a folder of their own. No lookup of
/// a served path finds these, so each is tried.
#[derive(Debug, Default)]
pub struct MappedRoutes {
    by_site: HashMap<RouteName, Vec<usize>>,
    /// The routes outside of sites.
    by_pool: HashMap<PoolName, Vec<usize>>,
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
        mapped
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

/// Tells the routes of each site whether it has a mapped route.
pub(crate) fn mark_sites(routes: &mut [Arc<Route>]) {
    let sites = MappedRoutes::new(routes).by_site;
    for route in routes {
        if route.site.as_ref().is_some_and(|site| sites.contains_key(&site.name))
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
