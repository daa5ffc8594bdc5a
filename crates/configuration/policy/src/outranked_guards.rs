//! Keeps a guard in force where a more specific route leads to the same destination.
//!
//! A site outranks a listener's guard for `/admin/**`, and `/api/**` outranks one for `~.*\.sql`. If the
//! guard could reject a request that both match, the request takes the guarded route, as it did before the
//! other route was added. A route is a deliberate exception if it has `serve_guarded`, has an `order` and a
//! path or networks, or matches only requests that the guarded route matches too.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_route::{HostPattern, Request, RequestPath, RouteConditions, split_at_script};
use evenkeel_types::Reason;

use crate::guards::has_role;
use crate::route_keys::ROUTE;
use crate::{Role, Route, RouteSet};

/// The guarded routes that each route of a listener outranks. Contributed routes have rules of their own.
#[derive(Debug, Default)]
pub struct OutrankedGuards {
    /// By the index of the outranking route, with the highest precedence first.
    by_route: HashMap<usize, Vec<Arc<Guard>>>,
}

/// A guarded route with one of its hosts and one of its paths.
#[derive(Debug)]
struct Guard {
    route: usize,
    when: RouteConditions,
    /// The conditions of the routes that are exceptions to it.
    exceptions: Vec<RouteConditions>,
    /// The routes that would get its requests without it.
    wider_routes: Vec<usize>,
}

/// A route with one of its hosts and one of its paths.
struct Rule<'r> {
    route: usize,
    when: Cow<'r, RouteConditions>,
}

/// Whether the pools of two routes have a target in common. `None` is the listener's own pool.
type SharesTarget<'s> = &'s dyn Fn(usize, Option<usize>) -> bool;

impl OutrankedGuards {
    /// Compares all routes of a listener.
    pub fn new(routes: &[Arc<Route>]) -> Self {
        let of_file = || routes.iter().enumerate().filter(|(_, route)| route.origin.is_none());
        if !of_file().any(|(_, route)| guards_a_part(route)) {
            return Self::default();
        }

        let mut by_host = HashMap::<_, Vec<_>>::new();
        for (index, route) in of_file() {
            for when in route.when.expanded() {
                let host = when.host.as_ref().and_then(HostPattern::exact).map(str::to_owned);
                by_host.entry(host).or_default().push(Rule { route: index, when });
            }
        }

        let mut table = Self::default();
        for (host, rules) in &by_host {
            let others: Vec<&Rule<'_>> = match host {
                Some(_) => rules.iter().chain(by_host.get(&None).into_iter().flatten()).collect(),
                None => by_host.values().flatten().collect(),
            };
            for rule in rules.iter().filter(|rule| guards_a_part(&routes[rule.route])) {
                table.add(rule, &others, routes);
            }
        }
        table.by_route.values_mut().for_each(|guards| {
            guards.sort_by(|one, other| {
                let is_lower = other.when.outranks(&one.when);
                is_lower.cmp(&one.when.outranks(&other.when)).then(one.route.cmp(&other.route))
            });
        });
        table
    }

    /// Whether no route outranks a guard.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_route.is_empty()
    }

    /// The route that serves a request for which the table has found `found`.
    ///
    /// # Errors
    /// If the request needs the guards of two routes, or only another reading of its path has the guard.
    pub fn route(
        &self,
        routes: RouteSet<'_>,
        request: &impl Request,
        path: &RequestPath<'_>,
        found: usize,
        shares_target: SharesTarget<'_>,
    ) -> Result<usize, Reason> {
        let Some(guards) = self.by_route.get(&found) else { return Ok(found) };
        let readings = other_readings(&routes.routes[found], path);
        let mut taken = found;

        for guard in guards.iter().filter(|guard| guard.when.matches_apart_from_path(request)) {
            let is_protected = |path: &str| guard.protects(request, path);
            let may_match = is_protected(path)
                || readings.as_ref().is_none_or(|all| all.iter().any(|path| is_protected(path)));
            let guarded = &*routes.routes[guard.route];
            let own = &*routes.routes[taken];
            let could_reject = || {
                let comparison = routes.compare(&own.policies, &guarded.policies);
                guarded.action.rejects_all() || comparison.lacks_guard_against(request.client())
            };
            if !may_match || !could_reject() || !guard.leads_like(found, routes, shares_target) {
                continue;
            }

            if !guard.when.matches(request) || path.is_unresolved() {
                return Err(Reason::BadTarget);
            }
            if guarded.action.rejects_all() {
                return Ok(guard.route);
            }
            if routes.compare(&guarded.policies, &own.policies).is_weaker_in(Role::Guard) {
                return Err(Reason::GuardsConflict);
            }
            taken = guard.route;
        }
        Ok(taken)
    }

    /// Each outranking route with a guarded one, as far as the configuration shows that they lead to the
    /// same destination.
    pub(crate) fn pairs(&self, routes: RouteSet<'_>) -> Vec<(usize, usize)> {
        let has_same_pool = |one: usize, other: Option<usize>| {
            routes.routes[one].action.pools().any(|pool| match other {
                Some(other) => routes.routes[other].action.pools().any(|own| own == pool),
                None => routes.pool == Some(pool),
            })
        };
        self.pairs_if(routes, &has_same_pool)
    }

    /// The same, if `shares` says which pools have a target in common.
    pub(crate) fn pairs_if(
        &self,
        routes: RouteSet<'_>,
        shares: SharesTarget<'_>,
    ) -> Vec<(usize, usize)> {
        let mut pairs = Vec::new();
        for (route, guards) in &self.by_route {
            let alike = guards.iter().filter(|one| one.leads_like(*route, routes, shares));
            // A regular expression does not show whether it matches any path of the other route.
            let has_path = routes.routes[*route].when.path.is_some();
            let alike = alike.filter(|one| {
                !has_path || one.when.path.as_ref().is_none_or(|path| path.regex().is_none())
            });
            pairs.extend(alike.map(|guard| (*route, guard.route)));
        }
        pairs.sort_unstable();
        pairs.dedup();
        pairs
    }

    fn add(&mut self, guarded: &Rule<'_>, others: &[&Rule<'_>], routes: &[Arc<Route>]) {
        let mut guard = Guard {
            route: guarded.route,
            when: RouteConditions::clone(&guarded.when),
            exceptions: Vec::new(),
            wider_routes: Vec::new(),
        };
        let mut outranking = Vec::new();

        for other in others.iter().filter(|other| other.route != guarded.route) {
            if !other.when.outranks(&guard.when) {
                guard.wider_routes.extend(other.when.covers(&guard.when).then_some(other.route));
            } else if is_exception(&other.when, &guard.when) {
                guard.exceptions.push(RouteConditions::clone(&other.when));
            } else if lifts_guard(&routes[other.route], &routes[guard.route])
                && other.when.may_overlap(&guard.when)
            {
                outranking.push(other.route);
            }
        }

        outranking.sort_unstable();
        outranking.dedup();
        let guard = Arc::new(guard);
        for route in outranking {
            self.by_route.entry(route).or_default().push(Arc::clone(&guard));
        }
    }
}

impl RouteSet<'_> {
    /// The routes whose guards also apply to the requests of this one, which outranks them.
    pub fn guards_outranked_by(&self, route: usize) -> Vec<usize> {
        let pairs = OutrankedGuards::new(self.routes).pairs(*self).into_iter();
        pairs.filter(|pair| pair.0 == route).map(|(_, guard)| guard).collect()
    }
}

impl Guard {
    fn protects(&self, request: &impl Request, path: &str) -> bool {
        let applies = |exception: &RouteConditions| {
            exception.matches_loosely_at(request, path)
                && exception.path.as_ref().is_none_or(|pattern| pattern.matches(path))
        };
        self.when.matches_loosely_at(request, path) && !self.exceptions.iter().any(applies)
    }

    /// Whether `route` leads to what this guard protects. A route that only rejects protects what its
    /// requests would reach without it, or everything if they would reach nothing.
    fn leads_like(&self, route: usize, routes: RouteSet<'_>, shares: SharesTarget<'_>) -> bool {
        let leads_like = |other: usize| {
            let folders = [route, other].map(|index| routes.routes[index].policies.files.as_ref());
            match folders {
                // Applications in different folders often share one PHP pool.
                [Some(one), Some(other)] => one.folder == other.folder,
                _ => shares(route, Some(other)),
            }
        };

        if routes.routes[self.route].action.serves_path() {
            return leads_like(self.route);
        }
        match (&self.wider_routes[..], routes.pool) {
            ([], None) => true,
            ([], Some(_)) => shares(route, None),
            (wider, _) => wider.iter().copied().any(leads_like),
        }
    }
}

/// The keys of `guarded` that could reject a request, and that `route` lacks.
pub(crate) fn missing_guards(route: &Route, guarded: &Route) -> Vec<&'static str> {
    let mut keys = guarded.guards_skipped_by(route);
    keys.retain(|key| *key == ROUTE.respond.name() || has_role(key, Role::Guard));
    keys
}

fn lifts_guard(route: &Route, guarded: &Route) -> bool {
    !route.serves_guarded_paths() && !missing_guards(route, guarded).is_empty()
}

/// Whether the route has a guard for some requests of its hosts. A client can leave out a header or a
/// cookie, so a condition on those selects a route, and protects nothing.
fn guards_a_part(route: &Route) -> bool {
    let when = &route.when;
    let is_part = !when.matches_any_path()
        || !when.methods.is_empty()
        || !when.query.is_empty()
        || when.selects_clients();
    let has_content = route.action.serves_path() || route.action.rejects_all();
    is_part && when.order.is_none() && has_content && !route.guard_keys().is_empty()
}

/// Both must be expanded, and `when` must outrank `guarded`.
fn is_exception(when: &RouteConditions, guarded: &RouteConditions) -> bool {
    let is_within_regex = || {
        let Some((own, pattern)) = when.path.as_ref().zip(guarded.path.as_ref()) else {
            return false;
        };
        let folder = format!("{}/", own.literal_prefix().trim_end_matches('/'));
        pattern.regex().is_some()
            && pattern.matches_all_in(&folder)
            && RouteConditions { path: None, ..guarded.clone() }.covers(when)
    };
    let is_ordered = when.order.is_some() && (!when.matches_any_path() || when.selects_clients());
    guarded.covers(when) || is_ordered || (!when.matches_any_path() && is_within_regex())
}

/// The paths for which the route's target may also take this one; `None` if that may be any.
fn other_readings(route: &Route, path: &RequestPath<'_>) -> Option<Vec<String>> {
    let mut readings = path.variants().ok()?;
    if route.runs_scripts()
        && let Some((script, rest)) = split_at_script(path)
        && !rest.is_empty()
    {
        let folder = script.rsplit_once('/').unwrap_or_default().0;
        readings.extend([script.to_owned(), format!("{folder}{rest}")]);
    }
    Some(readings)
}
