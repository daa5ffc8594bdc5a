//! Hints at guards that some of their requests never reach.

use std::sync::Arc;

use evenkeel_route::shadowed_routes;

use crate::Route;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

/// Hints once at each guarded route that loses requests to a route without its guards. `positions`
/// has one entry per route.
pub(crate) fn hint(cx: &ReadContext<'_>, routes: &[Arc<Route>], positions: &[Position]) {
    let whens: Vec<_> = routes.iter().map(|route| &route.when).collect();
    let guarded = (0..routes.len()).filter(|at| routes[*at].is_protected());
    let skipped = |guard: usize, taken: usize| routes[guard].guards_skipped_by(&routes[taken]);
    let matters = |guard, taken| !skipped(guard, taken).is_empty();
    for (guard, taken) in shadowed_routes(&whens, guarded, matters) {
        let message = format!(
            "route {:?} is shadowed by route {:?}: requests that match both skip its `{}`",
            routes[guard].shown_label(),
            routes[taken].shown_label(),
            skipped(guard, taken).join("`, `"),
        );
        let first = match routes[taken].when.order {
            None => "add order = 1 to this route, so that it comes first",
            Some(_) => "give this route a lower `order` than the route that shadows it",
        };
        let advice = format!("{first}; or add a route with the conditions of both");
        cx.hint(&positions[guard], message, advice);
    }
}
