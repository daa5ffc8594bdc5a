//! Keeps the clients of a wildcard pool from the endpoints that other routes guard.
//!
//! Such a client chooses the endpoint itself, so `admin.x.example.com` and `x-piko-endpoint: admin`
//! lead to the same agent as the guarded `admin.example.com`. The request is rejected if that route has a
//! guard for its path that the request's own route lacks.
//!
//! The same holds for the guards of a whole listener. An endpoint that a TCP or UDP listener uses, or that a
//! guard asks, is not served at all.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_route::{HostPattern, Request};
use evenkeel_types::{ListenerName, PoolName};

use super::mount::Mount;
use crate::model::description::{Comparison, Policy};
use crate::model::list::POLICIES;
use crate::policies::guard::addresses::{Allow, Deny};
use crate::{AccessList, Action, Authentication, Policies, Route, RouteSet};

/// The pools that have `discover.agents`, each with its endpoint; `None` for a wildcard pool.
pub type AgentPools<'p> = HashMap<&'p PoolName, Option<&'p PoolName>>;

/// The guarded routes of each endpoint.
#[derive(Debug, Default)]
pub struct EndpointGuards {
    by_endpoint: BTreeMap<String, Vec<Guard>>,
    /// What other listeners require of all clients of each endpoint.
    entrances: BTreeMap<String, Vec<Arc<Entrance>>>,
    /// The policies of a request that has no route.
    no_policies: Policies,
}

/// The restrictions on a way to an endpoint, apart from those of routes.
#[derive(Debug, Default)]
pub struct Entrance {
    /// The HTTP listener, whose own requests meet them anyway.
    pub listener: Option<ListenerName>,
    /// The clients that it admits.
    pub access: AccessList,
    /// It requires more than an address, or is not for HTTP clients.
    pub is_closed: bool,
}

/// A way to a wildcard pool.
#[derive(Debug, Clone, Copy)]
pub struct WildcardRoute<'r> {
    /// The name of its listener.
    pub listener: &'r ListenerName,
    /// All routes of that listener.
    pub routes: RouteSet<'r>,
    /// `None` for the listener's own `pool`.
    pub route: Option<&'r Route>,
}

#[derive(Debug)]
struct Guard {
    listener: ListenerName,
    route: Arc<Route>,
    /// The route that leads to the endpoint. It differs from `route` if that one only rejects requests.
    serving: Arc<Route>,
}

impl EndpointGuards {
    /// Adds the guards of one listener.
    pub fn add(&mut self, listener: &ListenerName, routes: RouteSet<'_>, pools: &AgentPools<'_>) {
        let to_agents: Vec<_> = routes
            .routes
            .iter()
            .filter(|route| route.action.pools().any(|pool| pools.contains_key(pool)))
            .collect();
        let mut add = |endpoints: Vec<&str>, route: &Arc<Route>, serving: &Arc<Route>| {
            for endpoint in endpoints {
                let guard = Guard {
                    listener: listener.clone(),
                    route: Arc::clone(route),
                    serving: Arc::clone(serving),
                };
                self.by_endpoint.entry(endpoint.to_owned()).or_default().push(guard);
            }
        };

        for route in &to_agents {
            if route.policies.effective(routes.jwt).restricts_access() {
                add(endpoints(route, route, pools), route, route);
            }
        }

        let has_wildcard_default = routes.pool.is_some_and(|pool| pools.get(pool) == Some(&None));
        for route in routes.routes.iter().filter(|route| blocks_requests(route)) {
            // In a site, the rejected requests would otherwise go to a route of that site.
            let is_member = route.site.is_some() && !route.is_site();

            for serving in &to_agents {
                let is_behind = match is_member {
                    true => serving.is_in_site_of(route),
                    false => exact_hosts(route)
                        .any(|host| serving.when.host.as_ref().is_none_or(|own| own.matches(host))),
                };
                if is_behind {
                    add(endpoints(serving, route, pools), route, serving);
                }
            }
            if has_wildcard_default && !is_member {
                add(exact_hosts(route).map(first_label).collect(), route, route);
            }
        }

        // An endpoint to which only routes for some networks lead is not for other clients.
        let endpoints_of = |for_some: bool| {
            let chosen = to_agents.iter().filter(|route| route.when.selects_clients() == for_some);
            chosen.flat_map(|route| endpoints(route, route, pools)).collect::<BTreeSet<_>>()
        };
        let restricted = &endpoints_of(true) - &endpoints_of(false);
        self.restrict(restricted.into_iter(), Entrance { is_closed: true, ..Entrance::default() });
    }

    /// Restricts all endpoints to which the routes of a listener lead.
    pub fn restrict_listener(
        &mut self,
        routes: RouteSet<'_>,
        pools: &AgentPools<'_>,
        entrance: Entrance,
    ) {
        let of_routes = routes.routes.iter().flat_map(|route| endpoints(route, route, pools));
        let of_listener = routes.pool.and_then(|pool| *pools.get(pool)?).map(PoolName::as_str);
        self.restrict(of_routes.chain(of_listener), entrance);
    }

    /// Restricts these endpoints.
    pub fn restrict<'e>(&mut self, endpoints: impl Iterator<Item = &'e str>, entrance: Entrance) {
        let entrance = Arc::new(entrance);
        for endpoint in endpoints {
            self.entrances.entry(endpoint.to_owned()).or_default().push(Arc::clone(&entrance));
        }
    }

    /// Whether no endpoint has a guard.
    pub fn is_empty(&self) -> bool {
        self.by_endpoint.is_empty() && self.entrances.is_empty()
    }

    /// Whether a request would avoid a guard of this endpoint. `path` is its path as it is forwarded.
    pub fn rejects(
        &self,
        taken: WildcardRoute<'_>,
        endpoint: &str,
        request: &impl Request,
        path: &str,
    ) -> bool {
        let guards = self.by_endpoint.get(endpoint);
        let entrances = self.entrances.get(endpoint);
        if guards.is_none() && entrances.is_none() {
            return false;
        }

        // A route that names the endpoint's host publishes it on purpose.
        let is_own_label = first_label(request.host()) == endpoint;
        if taken.route.is_some_and(|route| is_own_label && has_exact_host(route, request.host())) {
            return false;
        }

        let mut entrances = entrances.into_iter().flatten().filter(|one| one.concerns(taken));
        if entrances.any(|one| one.is_closed || !one.access.admits(request.client())) {
            return true;
        }

        guards.into_iter().flatten().any(|guard| {
            let Some(comparison) = self.compare(taken, guard) else { return false };

            // Under the guard's own host, routing has already decided whether the guard applies.
            let is_routed = is_own_label
                && guard.listener == *taken.listener
                && has_exact_host(&guard.route, request.host());
            let is_stricter = self.is_stricter(guard, comparison, request.client());

            !is_routed
                && is_stricter
                && (taken.may_change_request(guard) || guard.covers(request, path))
        })
    }

    /// The endpoints for which some requests through `taken` are rejected.
    pub fn closed_to(&self, taken: WildcardRoute<'_>) -> Vec<&str> {
        let closes = |guard: &Guard| {
            self.compare(taken, guard).is_some_and(|comparison| {
                self.is_stricter(guard, comparison, None)
                    || Allow.is_weaker(comparison)
                    || Deny.is_weaker(comparison)
            })
        };

        let closed = self.by_endpoint.iter().filter(|(_, guards)| guards.iter().any(closes));
        let restricted =
            self.entrances.iter().filter(|(_, all)| all.iter().any(|one| one.concerns(taken)));
        let names = closed.map(|(name, _)| name).chain(restricted.map(|(name, _)| name));
        Vec::from_iter(names.map(String::as_str).collect::<BTreeSet<_>>())
    }

    fn is_stricter(
        &self,
        guard: &Guard,
        comparison: Comparison<'_>,
        client: Option<IpAddr>,
    ) -> bool {
        // A service or a script may decide by the host, so its consent under another host is not enough.
        let alone = Comparison { taken: &self.no_policies, ..comparison };
        let may_decide_by_host = POLICIES.iter().map(|entry| entry.policy).any(|policy| {
            matches!(
                policy.authentication(),
                Some(Authentication::Service | Authentication::Custom)
            ) && policy.is_weaker(alone)
                && policy.may_reject(alone, client)
        });

        guard.route.action.rejects_all()
            || may_decide_by_host
            || comparison.lacks_guard_against(client)
    }

    /// `None` if the guard does not concern this route.
    fn compare<'c>(&'c self, taken: WildcardRoute<'c>, guard: &'c Guard) -> Option<Comparison<'c>> {
        let is_same_listener = guard.listener == *taken.listener;
        if taken.route.is_some_and(Route::serves_guarded_paths) {
            return None;
        }

        Some(Comparison {
            taken: taken.route.map_or(&self.no_policies, |route| &route.policies),
            other: &guard.route.policies,
            listener_jwt: if is_same_listener { taken.routes.jwt } else { None },
            listener_body_bytes: None,
        })
    }
}

impl Entrance {
    fn concerns(&self, taken: WildcardRoute<'_>) -> bool {
        self.listener.as_ref() != Some(taken.listener)
            && !taken.route.is_some_and(Route::serves_guarded_paths)
    }
}

impl WildcardRoute<'_> {
    /// Whether the endpoint may get another URL than the client has sent, in a part that `guard` reads.
    fn may_change_request(self, guard: &Guard) -> bool {
        let when = &guard.route.when;
        let reads_query = !when.query.is_empty() || !when.constraints.is_empty();

        let mut all =
            self.route.map(|route| &route.policies).into_iter().chain(self.routes.policies);
        all.any(|policies| {
            !policies.rewrite.keeps_path()
                || (reads_query && !policies.rewrite.query.is_empty())
                || policies.effective(None).has_custom_guard()
        })
    }
}

impl Guard {
    /// Whether the guard protects what the endpoint serves for this request.
    fn covers(&self, request: &impl Request, path: &str) -> bool {
        // The conditions of a route with its own destination select the endpoint, and not a part of it.
        let is_part = self.route.action.rejects_all()
            || self.route.site.as_ref().is_some_and(|site| site.inherits_action);
        if is_part && !self.route.when.further_match(request) {
            return false;
        }

        let Some(pattern) = &self.route.when.path else { return true };
        let mount = Mount::of(&self.serving);

        self.serving.policies.rewrite.regex.is_some()
            || pattern.matches_any_reading(path)
            || mount
                .any_url(mount.without_prefixes(), path, &|url| pattern.matches_any_reading(url))
    }
}

/// The endpoints to which `serving` leads under the hosts of `addressed`.
fn endpoints<'r>(serving: &'r Route, addressed: &'r Route, pools: &AgentPools<'r>) -> Vec<&'r str> {
    match &serving.action {
        Action::Endpoint { endpoint, .. } => vec![endpoint.as_str()],
        Action::Pool(pool) if pools.get(pool) == Some(&None) => {
            exact_hosts(addressed).map(first_label).collect()
        }
        action => {
            action.pools().filter_map(|pool| *pools.get(pool)?).map(PoolName::as_str).collect()
        }
    }
}

/// A 404 or 410 for a whole host only says that this name is not in use.
fn blocks_requests(route: &Route) -> bool {
    let is_unused = matches!(route.action, Action::Respond { status: 404 | 410, .. })
        && route.when.has_only_hosts();
    route.action.rejects_all() && !is_unused
}

fn exact_hosts(route: &Route) -> impl Iterator<Item = &str> {
    route.when.host.iter().flat_map(HostPattern::entries).filter_map(HostPattern::exact)
}

fn has_exact_host(route: &Route, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    exact_hosts(route).any(|own| own.eq_ignore_ascii_case(host))
}

fn first_label(host: &str) -> &str {
    host.split_once('.').map_or(host, |(label, _)| label)
}
