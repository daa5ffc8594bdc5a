//! Looks a request up in the route table of its listener.

use evenkeel_state::Pool;

use super::request_context::RouteMatch;
use super::route_input::RouteInput;

/// The route that the table selects, or the guarded one that this route outranks.
#[inline]
pub(crate) fn find_route(input: &RouteInput<'_>) -> RouteMatch {
    let view = input.view;
    match view.config.route_set().find_route(&view.table, input, &input.target.path) {
        Ok(Some(found)) if !view.guards.outranked.is_empty() => route_with_guards(input, found),
        Ok(found) => RouteMatch::of(found, view),
        Err(reason) => RouteMatch::Reject(reason),
    }
}

/// The route of a request whose own route may outrank a guarded one.
#[inline(never)]
fn route_with_guards(input: &RouteInput<'_>, found: usize) -> RouteMatch {
    let view = input.view;
    let pools = |route: Option<usize>| {
        let plan = route.map_or(view.default.as_ref(), |index| view.routes.get(index));
        plan.into_iter().flat_map(|plan| plan.action.pools())
    };
    let shares_target = |one, other| {
        pools(Some(one)).any(|one| pools(other).any(|other| have_common_target(one, other)))
    };

    let routes = view.config.route_set();
    let taken =
        view.guards.outranked.route(routes, input, &input.target.path, found, &shares_target);
    taken.map_or_else(RouteMatch::Reject, RouteMatch::Route)
}

fn have_common_target(one: &Pool, other: &Pool) -> bool {
    let mut regular = one.targets.iter().filter(|target| !target.emergency);
    one.name() == other.name()
        || regular.any(|target| other.targets.iter().any(|own| own.address == target.address))
}
