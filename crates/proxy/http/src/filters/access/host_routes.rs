//! Finds the routes that serve other paths of a request's host, since browsers send cookies to all paths.

use evenkeel_config::Route;
use evenkeel_state::ListenerView;

/// Those of the routes with these `indices` that a request for this host can reach. `matched` is the route
/// of one such request.
pub(super) fn reachable(
    view: &ListenerView,
    indices: &[usize],
    host: &str,
    matched: Option<&Route>,
) -> impl Iterator<Item = usize> {
    let routes = view.config.routes();
    let owner = matched.filter(|route| takes_whole_host(route, host));

    indices.iter().copied().filter(move |index| {
        let when = &routes[*index].when;
        let is_for_host = when.host.as_ref().is_none_or(|pattern| pattern.matches(host));
        is_for_host && owner.is_none_or(|owner| !owner.when.outranks(when))
    })
}

/// Whether the route names this host exactly, and matches all of its requests.
fn takes_whole_host(route: &Route, host: &str) -> bool {
    let Some(hosts) = &route.when.host else { return false };
    route.when.has_only_hosts() && hosts.entries().iter().any(|entry| entry.exact() == Some(host))
}
