//! Chooses the route that responds to a CORS preflight.
//!
//! A preflight has the method `OPTIONS`, and neither the script's headers nor cookies, so it may
//! miss the route of the request that it announces. It is given to such a route only if that has
//! `cors` and therefore responds locally: no target gets a request that fails its route's
//! conditions.

use evenkeel_config::Route;
use evenkeel_http1::RequestHead;
use evenkeel_route::AnnouncedRequest;
use evenkeel_state::ListenerView;

use super::{CorsFilter, parse_preflight};
use crate::filters::FilterChain;
use crate::message::request_context::RouteMatch;

/// The route for an `OPTIONS` request that itself matches `own`.
#[cold]
pub(crate) fn route_options_request(
    view: &ListenerView,
    request: &RequestHead<'_>,
    input: &impl evenkeel_route::Request,
    own: RouteMatch,
) -> RouteMatch {
    let Some(preflight) = parse_preflight(request) else { return own };
    let cors_of = |route: RouteMatch| Some(&FilterChain::of(route, view)?.find::<CorsFilter>()?.0);
    if cors_of(own).is_none() && own.route(view).is_some_and(is_for_preflights) {
        return own;
    }
    let origin = request.fields.find("origin").unwrap_or_default();
    let announced =
        AnnouncedRequest { preflight: input, method: preflight.method, headers: preflight.headers };
    let plain = RouteMatch::of(view.table.find_announced(&announced), view);
    // A preflight does not say whether credentials follow. A response that allows them suits both
    // kinds of request.
    for needs_credentials in [true, false] {
        let allows = |route| {
            cors_of(route).is_some_and(|cors| {
                (cors.credentials || !needs_credentials) && cors.allows(origin, preflight)
            })
        };
        let possible = view.table.find_possible(&announced, &|at| allows(RouteMatch::Route(at)));
        if let Some(route) = possible.map(RouteMatch::Route).or(allows(plain).then_some(plain)) {
            return route;
        }
    }
    if cors_of(plain).is_some() { plain } else { own }
}

/// Whether a route asks for preflights by its conditions.
fn is_for_preflights(route: &Route) -> bool {
    route.when.methods.iter().any(|method| method == "OPTIONS")
        || route.when.headers.iter().any(|(name, _)| name.starts_with("access-control-request-"))
}
