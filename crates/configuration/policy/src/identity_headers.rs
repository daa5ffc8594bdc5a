//! Identity headers: those in which guards tell targets who the client is. A target cannot know
//! which route a request took, so a client must not send them on any route to the same pool,
//! or of the same site. The snapshot adds the routes to other pools with the same target.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::FieldName;
use evenkeel_types::{PoolName, RouteName};

use crate::next_routes::NextRoutes;
use crate::policies::guard::tables::jwt::Jwt;
use crate::route_keys::Policies;
use crate::routes::Route;

/// A set of header names and prefixes, which match in any spelling that a target may read alike.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderPatterns(Box<[Box<str>]>);

impl HeaderPatterns {
    /// Whether it matches nothing.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it matches this field.
    #[inline]
    pub fn matches(&self, field: FieldName<'_>) -> bool {
        self.0.iter().any(|pattern| HeaderRules::removes(pattern, field))
    }

    /// The names and prefixes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(AsRef::as_ref)
    }

    /// Whether it matches a field with this name.
    #[inline]
    pub fn has(&self, name: &str) -> bool {
        self.matches(FieldName::new(name.as_bytes()))
    }
}

impl<S: AsRef<str>> FromIterator<S> for HeaderPatterns {
    fn from_iter<I: IntoIterator<Item = S>>(names: I) -> Self {
        let names: BTreeSet<_> = names.into_iter().map(|name| name.as_ref().into()).collect();
        Self(names.into_iter().collect())
    }
}

/// The identity headers of a listener.
#[derive(Debug, Default)]
pub struct IdentityHeaders {
    /// Those of all its routes. The conditions of routes never see them.
    pub all: Arc<HeaderPatterns>,
    /// The indices of its routes that have `login`. If there are any, no route passes on a login's cookies.
    pub login_routes: Vec<usize>,
    /// The indices of its routes that have `challenge`. No route of their hosts passes on a pass.
    pub challenge_routes: Vec<usize>,
    /// Those that the targets of each pool get from its guards.
    pub of_pools: Vec<(PoolName, HeaderPatterns)>,
    of_routes: Vec<HeaderPatterns>,
    of_default: HeaderPatterns,
}

impl IdentityHeaders {
    /// For a listener with these routes, tokens and default pool.
    pub fn new(routes: &[Arc<Route>], jwt: Option<&Arc<Jwt>>, pool: Option<&PoolName>) -> Self {
        let no_policies = Policies::default();
        let common: BTreeSet<&str> = no_policies.effective(jwt).identity_headers().collect();
        let mut all = common.clone();
        let mut by_pool = HashMap::<&PoolName, BTreeSet<&str>>::new();
        let mut by_site = HashMap::<&RouteName, BTreeSet<&str>>::new();
        let next_routes = NextRoutes::new(routes);
        for route in routes {
            for name in route.policies.effective(jwt).identity_headers() {
                all.insert(name);
                if let Some(site) = &route.site {
                    by_site.entry(&site.name).or_default().insert(name);
                }
                let later = next_routes.all_after(route, routes).into_iter().map(|at| &routes[at]);
                for pool in later.chain([route]).flat_map(|route| pools_of(route)) {
                    by_pool.entry(pool).or_default().insert(name);
                }
            }
        }

        if let Some(pool) = pool
            && !common.is_empty()
        {
            by_pool.entry(pool).or_default().extend(&common);
        }

        let indices = |has: fn(&Policies) -> bool| -> Vec<usize> {
            (0..routes.len()).filter(|index| has(&routes[*index].policies)).collect()
        };
        let login_routes = indices(|policies| policies.access_control.login.is_some());
        let challenge_routes = indices(|policies| policies.challenge.is_some());
        if all.is_empty() {
            return Self { login_routes, challenge_routes, ..Self::default() };
        }

        let removed = |pools: Vec<&PoolName>, site: Option<&RouteName>| {
            let shared = if pools.is_empty() { &all } else { &common };
            let of_pools = pools.iter().filter_map(|pool| by_pool.get(*pool)).flatten();
            let of_site = site.and_then(|site| by_site.get(site)).into_iter().flatten();
            of_pools.chain(of_site).chain(shared).collect()
        };
        let of_route = |route: &Arc<Route>| {
            removed(pools_of(route), route.site.as_ref().map(|site| &site.name))
        };
        Self {
            of_pools: by_pool
                .iter()
                .map(|(pool, names)| ((*pool).clone(), names.iter().collect()))
                .collect(),
            of_routes: routes.iter().map(of_route).collect(),
            of_default: removed(pool.into_iter().collect(), None),
            all: Arc::new(all.iter().collect()),
            login_routes,
            challenge_routes,
        }
    }

    /// Those that are removed from a request before the filters of this route see it.
    #[inline]
    pub fn of_route(&self, index: Option<usize>) -> &HeaderPatterns {
        index.and_then(|index| self.of_routes.get(index)).unwrap_or(&self.of_default)
    }
}

/// The pools that get the requests of a route, or copies of them.
pub fn pools_of(route: &Route) -> Vec<&PoolName> {
    let mut pools: Vec<_> = route.action.pools().collect();
    if !pools.is_empty() {
        pools.extend(route.policies.further_pools());
    }
    pools
}
