//! Hints at guards that protect less than their route delivers, or that close other URLs of its site.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

use super::other_urls::{Effect, OpenCause, OtherUrl, other_urls};
use crate::route_keys::ROUTE;
use crate::{Jwt, Route};

const CLOSED_ADVICE: &str = "on that route, set serve_guarded = true to serve this URL, or serve_guarded = false to confirm the 403";
const OPEN_ADVICE: &str =
    "add a route for the path that the target gets, with the same key or with serve_guarded = true";

/// Hints at the protected routes of sites. `positions` has one entry per route.
pub(crate) fn hint(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    positions: &[Position],
    jwt: Option<&Arc<Jwt>>,
) {
    let mut reported_as_open = HashSet::new();

    for other in other_urls(routes, jwt, false) {
        let OtherUrl { url, path, key, .. } = &other;
        let [guarded, route] = [other.guarded, other.route].map(|index| &*routes[index]);
        let label = route.shown_label();

        let message = match other.effect {
            Effect::Open(OpenCause::ServeGuarded | OpenCause::Exception) => continue,
            Effect::Open(cause) if cause != OpenCause::OtherClient => {
                if !is_settled_by_query(guarded, routes) && reported_as_open.insert(other.guarded) {
                    let cause = cause.as_str();
                    let message = format!(
                        "route {label:?} may serve the same content without this route's `{key}`: {cause}"
                    );
                    cx.hint(&positions[other.guarded], message, OPEN_ADVICE);
                }
                continue;
            }
            _ if route.policies.serve_guarded.is_some() => continue,
            Effect::ClosedAsWritten => format!(
                "this route's `{key}` also protects {path} at the target, so route {label:?} responds with 403 for {url}"
            ),
            Effect::ClosedAsDelivered | Effect::Open(_) => {
                let is_by_address = [ROUTE.allow.name(), ROUTE.deny.name()].contains(key);
                let clients = if is_by_address && guarded.has_own_mount() {
                    " to the clients that this route rejects"
                } else {
                    ""
                };
                format!(
                    "route {label:?} lacks this route's `{key}`, so it responds with 403 for the same content at {url}{clients}"
                )
            }
        };
        cx.hint(&positions[other.guarded], message, CLOSED_ADVICE);
    }
}

/// Whether the route turns its path into a query, and a route of its site has a rule for queries.
fn is_settled_by_query(guarded: &Route, routes: &[Arc<Route>]) -> bool {
    let settles = |other: &Route| {
        other.label != guarded.label
            && other.is_in_site_of(guarded)
            && !other.when.query.is_empty()
            && (other.serves_guarded_paths() || guarded.guards_skipped_by(other).is_empty())
    };

    let makes_query = guarded.has_own_script() || !guarded.policies.rewrite.query.is_empty();
    makes_query && routes.iter().any(|other| settles(other))
}
