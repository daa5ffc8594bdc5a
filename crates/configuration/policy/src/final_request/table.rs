//! The paths that the guards of a listener protect at each destination.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use evenkeel_types::{PoolName, RouteName};

use super::mapping::{Mapping, NextRoute, Origin};
use crate::next_routes::NextRoutes;
use crate::{Action, OutrankedGuards, Route};

/// The mappings that concern a route outside of sites, apart from the second URLs of its pools.
static WITHOUT_SITE: [Mapping; 2] =
    [Mapping::new(Origin::Route), Mapping::new(Origin::WrittenAtRoute)];

/// What the guards of a listener protect, apart from their own URLs.
#[derive(Debug, Default)]
pub struct GuardTable {
    by_site: HashMap<RouteName, Vec<Mapping>>,
    /// The second URLs outside of sites.
    by_pool: HashMap<PoolName, Vec<Mapping>>,
    has_second_urls: bool,
    /// The guards that stay in force although another route outranks them.
    pub outranked: OutrankedGuards,
}

impl GuardTable {
    /// Maps the guards among all routes of a listener forward.
    pub fn new(routes: &[Arc<Route>]) -> Self {
        let mut table = Self { outranked: OutrankedGuards::new(routes), ..Self::default() };
        let mut sites = HashMap::<_, Vec<_>>::new();

        for (index, route) in routes.iter().enumerate() {
            let is_second_url = is_second_url(route);
            table.has_second_urls |= is_second_url;

            if let Some(site) = &route.site {
                sites.entry(&site.name).or_default().push((index, route));
            } else if is_second_url {
                for pool in route.action.pools() {
                    let mapping = Mapping::new(Origin::SecondUrl(Arc::clone(route)));
                    table.by_pool.entry(pool.clone()).or_default().push(mapping);
                }
            }
        }

        let next_routes = NextRoutes::new(routes);
        table.by_site.reserve(sites.len());
        for (name, members) in sites {
            table.by_site.insert(name.clone(), map_site(&members, routes, &next_routes));
        }
        table
    }

    /// Whether a protected route has prefixes or a folder of its own.
    #[inline]
    pub fn has_second_urls(&self) -> bool {
        self.has_second_urls
    }

    /// The mappings that may concern what `taken` serves from `destination`.
    pub(super) fn mappings<'t>(
        &'t self,
        taken: &Route,
        destination: &'t Action,
    ) -> impl Iterator<Item = &'t Mapping> + use<'t> {
        let of_site = taken.site.as_ref().and_then(|site| self.by_site.get(&site.name));
        let of_pools = destination.pools().filter_map(|pool| self.by_pool.get(pool));

        of_site.map_or(&WITHOUT_SITE[..], Vec::as_slice).iter().chain(of_pools.flatten())
    }
}

/// Tells the routes of each site whether it has a second URL or a next route.
pub(crate) fn mark_sites(routes: &mut [Arc<Route>]) {
    let mut marked = HashSet::new();
    for route in routes.iter() {
        if let Some(site) = &route.site
            && (is_second_url(route) || !route.policies.next_route.is_empty())
        {
            marked.insert(site.name.clone());
        }
    }

    for route in routes {
        if route.site.as_ref().is_some_and(|site| marked.contains(&site.name))
            && let Some(site) = &mut Arc::make_mut(route).site
        {
            Arc::make_mut(site).has_mapped_routes = true;
        }
    }
}

fn map_site(
    members: &[(usize, &Arc<Route>)],
    routes: &[Arc<Route>],
    next_routes: &NextRoutes,
) -> Vec<Mapping> {
    let (_, first) = members[0];
    let main = first.site.as_ref().and_then(|site| site.main.as_ref()).unwrap_or(first);

    let mut origins = vec![
        Origin::Route,
        Origin::Site(Arc::clone(main)),
        Origin::WrittenAtRoute,
        Origin::WrittenAtSite(Arc::clone(main)),
    ];

    let mut first_routes = BTreeMap::<_, HashSet<_>>::new();
    for (_, route) in members {
        for next in next_routes.all_after(route, routes) {
            first_routes.entry(next).or_default().insert(Arc::clone(&route.label));
        }
    }
    for (index, first_routes) in first_routes {
        let next = NextRoute { route: Arc::clone(&routes[index]), first_routes };
        if next.route.changes_prefixes() {
            origins.push(Origin::WrittenAtNextRoute(next.clone()));
        }
        if next.route.action.serves_path() {
            origins.push(Origin::NextRoute(next));
        }
    }

    let mut mappings: Vec<_> =
        origins.into_iter().map(|origin| Mapping::of_site(origin, main, members)).collect();
    for member in members.iter().filter(|(_, route)| is_second_url(route)) {
        let origin = Origin::SecondUrl(Arc::clone(member.1));
        mappings.push(Mapping::of_site(origin, main, &[*member]));
    }
    mappings
}

/// Whether the route is protected, and its paths at the destination differ from its URLs.
fn is_second_url(route: &Route) -> bool {
    !route.when.is_handed_over
        && route.has_own_mount()
        && route.policies.effective(None).restricts_access()
}
