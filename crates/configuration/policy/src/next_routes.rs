//! The routes that `next_route` leads to, and the chains that they form.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::FieldName;
use evenkeel_types::RouteName;

use crate::route_keys::ROUTE;
use crate::{Action, Route, RouteTimeouts};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

/// The most routes that one request can pass.
pub const MAX_CHAIN_ROUTES: usize = 4;

/// The indices of a listener's routes that some `next_route` names.
#[derive(Debug, Default)]
pub struct NextRoutes(HashMap<RouteName, usize>);

impl NextRoutes {
    /// Finds them among all routes of a listener. A contributed route is never one of them.
    pub fn new(routes: &[Arc<Route>]) -> Self {
        let entries = routes.iter().flat_map(|route| &route.policies.next_route);
        let named: HashSet<&RouteName> = entries.map(|(_, name)| name).collect();

        let mut indices = HashMap::new();
        for (index, route) in routes.iter().enumerate() {
            if let Some(name) = &route.name
                && route.origin.is_none()
                && named.contains(name)
            {
                indices.insert(name.clone(), index);
            }
        }
        Self(indices)
    }

    /// The index of the route that responds if `route` would respond with `status`.
    pub fn find(&self, route: &Route, status: u16) -> Option<usize> {
        let (_, name) = route.policies.next_route.iter().find(|(own, _)| *own == status)?;
        self.0.get(name).copied()
    }

    /// The indices of the routes that `route` hands over to, each once.
    pub fn after(&self, route: &Route) -> BTreeSet<usize> {
        let names = route.policies.next_route.iter().map(|(_, name)| name);
        names.filter_map(|name| self.0.get(name).copied()).collect()
    }

    /// The indices of all routes that a request can pass after `route`.
    pub(crate) fn all_after(&self, route: &Route, routes: &[Arc<Route>]) -> BTreeSet<usize> {
        let mut reached = BTreeSet::new();
        let mut pending = self.after(route);
        while let Some(index) = pending.pop_first() {
            if reached.insert(index) {
                pending.extend(self.after(&routes[index]));
            }
        }
        reached
    }

    fn has_long_chain(&self, first: usize, routes: &[Arc<Route>]) -> bool {
        let mut reached = BTreeSet::from([first]);
        for _ in 0..MAX_CHAIN_ROUTES {
            reached = reached.iter().flat_map(|index| self.after(&routes[*index])).collect();
        }
        !reached.is_empty()
    }
}

/// A message, and its advice.
struct Problem(String, &'static str);

/// `handing_over` has the index of each route with `next_route`, and the position of that key.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    handing_over: &[(usize, Position)],
) {
    let next_routes = NextRoutes::new(routes);

    for (index, position) in handing_over {
        if let Err(Problem(message, advice)) = check_route(*index, routes, &next_routes) {
            cx.problem(position, message, Some(advice.into()));
        }
    }
}

/// Hints at the exceptions of a route to its site, and at the credentials, that do not reach its next
/// routes. `positions` has one entry per route.
pub(crate) fn hint_at_lost_keys(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    positions: &[Position],
) {
    let next_routes = NextRoutes::new(routes);

    for (route, position) in routes.iter().zip(positions).filter(|(route, _)| !route.is_site()) {
        for next in next_routes.all_after(route, routes).into_iter().map(|at| &routes[at]) {
            for key in lost_keys(route, next) {
                cx.hint(
                    position,
                    format!("this route's `{key}` has no effect on the requests that it hands over to route {:?}", next.label),
                    "give this route a pool of its own, or a next route that has the same key",
                );
            }

            for name in ["cookie", "authorization"]
                .into_iter()
                .filter(|name| loses_header(route, next, name))
            {
                cx.hint(
                    position,
                    format!("the next route {:?} does not get the client's `{name}` header, because this route changes it", next.label),
                    format!("give the next route `headers.request.set.{name} = \"{{header:{name}}}\"`, or remove the header there too"),
                );
            }
        }
    }
}

/// Whether the targets of `next` lack a header because `route` sets or removes it.
fn loses_header(route: &Route, next: &Route, name: &str) -> bool {
    let field = FieldName::new(name.as_bytes());
    let has_rule =
        |own: &Route| own.policies.request.drops(|rule| HeaderRules::removes(rule, field));

    let mut own_scripts =
        route.policies.scripts.iter().filter(|it| !next.policies.scripts.contains(it));
    let is_changed =
        has_rule(route) || own_scripts.any(|script| script.code.program.seems_to_remove(name));
    is_changed && !has_rule(next) && next.action.pools().next().is_some()
}

/// The keys with which `route` allows more than `next` does.
fn lost_keys(route: &Route, next: &Route) -> Vec<&'static str> {
    let mut keys = Vec::new();

    let skipped = route.site.iter().flat_map(|site| &site.skipped);
    let of_next = next.guards_skipped_by(route);
    if skipped.into_iter().any(|guard| of_next.contains(&guard.as_str())) {
        keys.push(ROUTE.skip_guards.name());
    }

    let own_limit = route.own_policies().access_control.max_body_bytes;
    let limits = own_limit.zip(next.policies.access_control.max_body_bytes);
    if limits.is_some_and(|(own, of_next)| own > of_next) {
        keys.push(ROUTE.max_body_bytes.name());
    }

    // Files have no use for the timeouts of a target.
    let has_timeouts = route.own_policies().timeouts != RouteTimeouts::default();
    if route.action == Action::Files
        && has_timeouts
        && route.policies.timeouts != next.policies.timeouts
    {
        keys.push(ROUTE.timeouts.name());
    }
    keys
}

/// `positions` has one entry per route.
pub(crate) fn hint_at_unused(cx: &ReadContext<'_>, routes: &[Arc<Route>], positions: &[Position]) {
    let next_routes = NextRoutes::new(routes);

    for (route, position) in routes.iter().zip(positions) {
        let is_named = route.name.as_ref().is_some_and(|name| next_routes.0.contains_key(name));
        if route.when.is_handed_over && !is_named {
            let advice = "give it a `name`, and write that in the `next_route` of another route";
            cx.hint(
                position,
                "this route is never reached: no route hands requests over to it",
                advice,
            );
        }
    }
}

fn check_route(
    index: usize,
    routes: &[Arc<Route>],
    next_routes: &NextRoutes,
) -> Result<(), Problem> {
    let route = &routes[index];
    if !route.action.serves_path() {
        let message = "`next_route` cannot be combined with `respond` or `redirect`";
        return Err(Problem(message.to_owned(), "keep one of them"));
    }
    if route.policies.internal {
        let message = "an `internal` route cannot have `next_route`";
        return Err(Problem(message.to_owned(), "use `files.fallback`, or `files` beside a pool"));
    }

    for (status, name) in &route.policies.next_route {
        let Some(next) = next_routes.find(route, *status) else {
            let message = format!(
                "the route {:?} hands over, but this listener has no route {:?}",
                route.shown_label(),
                name.as_str()
            );
            return Err(Problem(message, "give the route that is to respond this `name`"));
        };
        check_next(route, &routes[next])?;
    }

    let mut later = next_routes.all_after(route, routes).into_iter().map(|at| &routes[at]);
    if route.action == Action::Files
        && let Some(next) = later.find(|next| derives_script_from_path(next))
    {
        let message = format!(
            "the route {:?} could run a script that this route only serves as a file",
            next.label
        );
        return Err(Problem(
            message,
            "let it run a fixed `fastcgi.script`, or write `php` beside these `files`",
        ));
    }

    let is_in_cycle = |at: usize| next_routes.all_after(&routes[at], routes).contains(&at);
    if is_in_cycle(index) {
        let message =
            format!("`next_route` leads back to the route {:?}, in a cycle", route.shown_label());
        return Err(Problem(message, "let the last route respond by itself"));
    }

    // A later cycle is reported at its own routes.
    let mut later = next_routes.all_after(route, routes).into_iter();
    if next_routes.has_long_chain(index, routes) && !later.any(is_in_cycle) {
        let message = format!(
            "with this `next_route`, a request can pass more than {MAX_CHAIN_ROUTES} routes"
        );
        return Err(Problem(message, "shorten the chain"));
    }
    Ok(())
}

fn check_next(route: &Route, next: &Route) -> Result<(), Problem> {
    let name = &next.label;

    let are_outside_sites = route.site.is_none() && next.site.is_none();
    if !are_outside_sites && !next.is_in_site_of(route) {
        let message = format!("the route {name:?} is not in the same site");
        return Err(Problem(
            message,
            "add a route with its keys here, with when.handed_over = true",
        ));
    }
    // The guards of another host's paths would not be consulted.
    let is_for_other_host = next.when.host.is_some() && next.when.host != route.when.host;
    if are_outside_sites && is_for_other_host && !next.when.is_handed_over {
        let message = format!("the route {name:?} is for another host");
        return Err(Problem(message, "add a route with its keys, with when.handed_over = true"));
    }
    // An internal route trusts its paths, because an application has chosen them.
    if next.policies.internal {
        let message =
            format!("the route {name:?} is `internal`, so only X-Accel-Redirect leads there");
        return Err(Problem(message, "write when.handed_over = true instead of internal = true"));
    }
    // A condition such as `from` may be all that protects the route.
    if next.when.has_further_conditions() {
        let message = format!("the route {name:?} has conditions that a hand-over would ignore");
        return Err(Problem(
            message,
            "keep only `host` and `path` in its `when`; `allow` can restrict it",
        ));
    }
    Ok(())
}

/// Whether a path that names no script can run one. The other paths are checked at each hand-over.
fn derives_script_from_path(route: &Route) -> bool {
    let policies = &route.policies;
    let mut params = policies.fastcgi.iter().flat_map(|fastcgi| &fastcgi.params);

    (policies.php.is_some() && policies.rewrite.regex.is_some())
        || params.any(|(name, value)| &**name == "SCRIPT_FILENAME" && !value.is_fixed())
}
