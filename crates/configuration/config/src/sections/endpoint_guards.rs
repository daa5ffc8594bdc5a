//! Finds the guards that wildcard pools must respect; see [`EndpointGuards`].

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_policy::{Action, AgentPools, EndpointGuards, Entrance, Mirror, WildcardRoute};
use evenkeel_schema::prelude::*;
use evenkeel_types::{BindAddr, PoolName, is_private_ip};

use crate::{ClientPolicy, DiscoverySource, Listener, Pool};

const MAX_NAMED_ENDPOINTS: usize = 10;

/// `None` if there is no wildcard pool, or no guarded endpoint.
pub(super) fn find(
    pools: &AgentPools<'_>,
    listeners: &mut dyn Iterator<Item = &Listener>,
) -> Option<EndpointGuards> {
    if !pools.values().any(Option::is_none) {
        return None;
    }

    let listeners: Vec<&Listener> = listeners.collect();
    let with_wildcard = listeners.iter().filter(|listener| has_wildcard(listener, pools));
    let public: Vec<_> = with_wildcard.flat_map(|listener| &listener.bind).collect();

    let mut guards = EndpointGuards::default();
    if listeners.iter().any(|listener| listener.tunnel().is_some_and(|tunnel| tunnel.forwards)) {
        // An endpoint that has a pool, but no route, is for the clients of `forward`.
        let routed: HashSet<_> = listeners.iter().flat_map(|listener| pools_of(listener)).collect();
        let unrouted = pools.iter().filter(|(pool, _)| !routed.contains(**pool));
        let endpoints = unrouted.filter_map(|(_, endpoint)| *endpoint).map(PoolName::as_str);
        guards.restrict(endpoints, Entrance { is_closed: true, ..Entrance::default() });
    }

    for listener in listeners {
        guards.add(&listener.name, listener.route_set(), pools);
        if let Some(entrance) = entrance(listener, &public) {
            guards.restrict_listener(listener.route_set(), pools, entrance);
        }

        let services = listener.routes().iter().flat_map(|route| route.policies.guard_pools());
        let mirrors = listener.routes().iter().flat_map(|route| &route.policies.subrequests.mirror);
        let services = services.chain(mirrors.flat_map(Mirror::pools));
        let endpoints = services.filter_map(|pool| *pools.get(pool)?).map(PoolName::as_str);
        guards.restrict(endpoints, Entrance { is_closed: true, ..Entrance::default() });
    }
    (!guards.is_empty()).then_some(guards)
}

fn pools_of(listener: &Listener) -> impl Iterator<Item = &PoolName> {
    listener.routes().iter().flat_map(|route| route.action.pools()).chain(listener.pool())
}

/// Whether a listener's clients can choose an endpoint.
fn has_wildcard(listener: &Listener, pools: &AgentPools<'_>) -> bool {
    let actions = listener.routes().iter().map(|route| &route.action);
    let unfixed = actions.filter(|action| !matches!(action, Action::Endpoint { .. }));
    let mut own = unfixed.flat_map(Action::pools).chain(listener.pool());
    own.any(|pool| pools.get(pool) == Some(&None))
}

/// Whether fewer clients reach `own` than any address of a listener with a wildcard pool.
fn is_internal(own: &BindAddr, public: &[&BindAddr]) -> bool {
    match own {
        BindAddr::Ip(own) => {
            let is_same =
                |other: &&BindAddr| matches!(other, BindAddr::Ip(it) if it.ip() == own.ip());
            is_private_ip(own.ip()) && !public.iter().all(is_same)
        }
        BindAddr::Unix(_) => !public.iter().all(|other| matches!(other, BindAddr::Unix(_))),
        BindAddr::Any(_) => false,
    }
}

/// `None` for an HTTP listener that admits every client. `public` has the addresses of the listeners
/// with wildcard pools.
fn entrance(listener: &Listener, public: &[&BindAddr]) -> Option<Entrance> {
    let Some(http) = listener.http() else {
        return Some(Entrance { is_closed: true, ..Entrance::default() });
    };

    let clients = listener.tls.as_ref().and_then(|tls| tls.clients.as_ref());
    let is_closed = clients.is_some_and(|clients| clients.policy == ClientPolicy::Required)
        || listener.jwt().is_some_and(|jwt| !jwt.is_optional)
        || http.policies.may_reject_by_code()
        || (!listener.bind.is_empty() && listener.bind.iter().all(|own| is_internal(own, public)));
    let access = listener.access.clone();
    let is_restricted = is_closed || access.allow.is_some() || !access.deny.is_empty();
    is_restricted.then(|| Entrance { listener: Some(listener.name.clone()), access, is_closed })
}

/// The entry of [`AgentPools`] for a pool, if its targets are agents.
pub(super) fn agent_pool(pool: &Arc<Pool>) -> Option<(&PoolName, Option<&PoolName>)> {
    match &pool.discover.as_ref()?.discovery_source {
        DiscoverySource::Agents(endpoint) => Some((&pool.name, endpoint.as_ref())),
        _ => None,
    }
}

/// Hints once for each listener on which a wildcard pool does not reach all endpoints.
pub(super) fn hint(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let pools: AgentPools<'_> =
        pools.iter().filter_map(|named| agent_pool(named.value.as_ref()?)).collect();
    let mut valid = listeners.iter().filter_map(|named| named.value.as_ref());
    let Some(guards) = find(&pools, &mut valid) else { return };

    for named in listeners {
        if let Some(listener) = &named.value
            && let Some(message) = describe_closed_endpoint(listener, &pools, &guards)
        {
            let advice = "use the wildcard pool only in sites or routes with serve_guarded = false to confirm this, or with serve_guarded = true to serve all endpoints";
            cx.hint(&named.position, message, advice);
        }
    }
}

fn describe_closed_endpoint(
    listener: &Listener,
    pools: &AgentPools<'_>,
    guards: &EndpointGuards,
) -> Option<String> {
    let undecided = listener.routes().iter().filter(|route| route.policies.serve_guarded.is_none());
    let of_routes = undecided.filter_map(|route| match &route.action {
        Action::Pool(pool) => Some((pool, Some(&**route))),
        _ => None,
    });
    let of_listener = listener.pool().map(|pool| (pool, None));
    let mut wildcards =
        of_routes.chain(of_listener).filter(|(pool, _)| pools.get(pool) == Some(&None));

    wildcards.find_map(|(pool, route)| {
        let taken = WildcardRoute { listener: &listener.name, routes: listener.route_set(), route };
        let closed = guards.closed_to(taken);
        let mut names = closed[..closed.len().min(MAX_NAMED_ENDPOINTS)].join(", ");
        if closed.len() > MAX_NAMED_ENDPOINTS {
            names = format!("{names} and {} more", closed.len() - MAX_NAMED_ENDPOINTS);
        }

        let pool = pool.as_str();
        (!closed.is_empty()).then(|| format!("the wildcard pool {pool:?} responds with 403 to requests that would avoid the guards of these endpoints: {names}"))
    })
}
