//! Hints at guarded routes that another route outranks.

use evenkeel_route::shadowed_routes;

use crate::outranked_guards::missing_guards;
use crate::{OutrankedGuards, RouteSet};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

/// Hints once at each guarded route that loses requests to a route without its guards. `positions`
/// has one entry per route.
pub(crate) fn hint(cx: &ReadContext<'_>, set: RouteSet<'_>, positions: &[Position]) {
    let routes = set.routes;
    let outranked = OutrankedGuards::new(routes);
    let in_force = outranked.pairs(set);
    for &(route, guard) in &in_force {
        if routes[route].policies.serve_guarded.is_none() {
            let message = format!(
                "this route leads to what route {:?} protects, so its `{}` applies to the requests that match both",
                routes[guard].shown_label(),
                missing_guards(&routes[route], &routes[guard]).join("`, `"),
            );
            let advice =
                "set serve_guarded = false to confirm this, or serve_guarded = true to serve them";
            cx.hint(&positions[route], message, advice);
        }
    }

    let whens: Vec<_> = routes.iter().map(|route| &route.when).collect();
    let guarded = (0..routes.len()).filter(|at| routes[*at].is_protected());
    let skipped = |guard: usize, taken: usize| routes[guard].guards_skipped_by(&routes[taken]);
    let matters = |guard, taken: usize| {
        in_force.binary_search(&(taken, guard)).is_err()
            && routes[taken].policies.serve_guarded != Some(true)
            && !skipped(guard, taken).is_empty()
    };
    // Targets can change at run time, so only the proxy knows whether two pools have one in common.
    let has_pool = |index: usize| routes[index].action.pools().next().is_some();
    let may_share = |one, other: Option<usize>| has_pool(one) && other.is_none_or(has_pool);
    let possible = outranked.pairs_if(set, &may_share);

    for (guard, taken) in shadowed_routes(&whens, guarded, matters) {
        let mut message = format!(
            "route {:?} is shadowed by route {:?}: requests that match both skip its `{}`",
            routes[guard].shown_label(),
            routes[taken].shown_label(),
            skipped(guard, taken).join("`, `"),
        );
        let first = match routes[taken].when.order {
            None => "add order = 1 to this route, so that it comes first",
            Some(_) => "give this route a lower `order` than the route that shadows it",
        };
        let mut advice = format!("{first}; or add a route with the conditions of both");
        if possible.binary_search(&(taken, guard)).is_ok() {
            message.push_str(", unless the two pools have a target in common");
            advice.push_str("; or set serve_guarded = true on the other route to serve them");
        }
        cx.hint(&positions[guard], message, advice);
    }
}
