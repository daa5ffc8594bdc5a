//! Rejects pools whose settings do not suit the protocol of their listeners. For example, a pool
//! must not offer HTTP/2 to its targets but speak HTTP/1: a target that chooses HTTP/2 would not
//! understand the requests.

use std::collections::HashSet;
use std::sync::Arc;

use crate::sections::pool::loops::pools_of;
use crate::{Listener, Pool, Route, Service};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::{NamedSection, ReadContext};

pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    listeners.iter().for_each(|listener| check_agent_ports(cx, listener, pools));
    listeners.iter().for_each(|listener| check_sleep(cx, listener, pools));

    let listeners = listeners.iter().filter_map(|listener| listener.value.as_ref());
    let routes = listeners.clone().flat_map(Listener::routes).filter(|route| needs_fastcgi(route));
    let script_pools: HashSet<_> = routes.flat_map(|route| route.action.pools()).collect();
    let (http, tcp): (Vec<_>, Vec<_>) =
        listeners.partition(|listener| matches!(listener.service, Service::Http(_)));
    let relayed: HashSet<&str> = tcp.into_iter().flat_map(pools_of).collect();
    // A TCP listener relays whatever its clients speak.
    let http_pools: HashSet<&str> = http.into_iter().flat_map(pools_of).collect();
    for named in pools {
        let Some(pool) = &named.value else { continue };
        if relayed.contains(named.name) {
            check_relayed(cx, &named.position, pool);
        }
        if script_pools.contains(&pool.name) {
            check_fastcgi(cx, &named.position, pool);
        }
        if http_pools.contains(named.name) {
            check_http(cx, &named.position, pool);
        }
    }
}

/// Whether a route has keys that mean nothing to a target that speaks HTTP.
pub(crate) fn needs_fastcgi(route: &Route) -> bool {
    route.policies.php.is_some() || route.policies.fastcgi.is_some()
}

/// Checks the pool of such a route.
pub(crate) fn check_fastcgi(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    if !pool.protocol.is_cgi() {
        let message = format!(
            "a route with `php` or `fastcgi` leads to the pool {:?}, which speaks HTTP",
            pool.name.as_str()
        );
        cx.problem(position, message, Some("add protocol = \"fastcgi\" to the pool".into()));
    }
}

/// Checks a pool of a listener that does not speak HTTP.
pub(crate) fn check_relayed(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    let name = pool.name.as_str();
    if pool.limits.adaptive {
        let message = format!("the limit of the pool {name:?} cannot adapt to a TCP listener");
        let advice = "remove `adaptive`: TCP connections last as long as their clients want";
        cx.problem(position, message, Some(advice.into()));
    }
    if pool.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint()) {
        let message = format!(
            "a TCP listener cannot tell which endpoint of the pool {name:?} its clients want"
        );
        let advice = "add a pool for this endpoint, with its name instead of \"*\"";
        cx.problem(position, message, Some(advice.into()));
    }
}

/// Without `keep_port`, an agent would send all ports of its range to one.
fn check_agent_ports(
    cx: &ReadContext<'_>,
    named: &NamedSection<'_, Listener>,
    pools: &[NamedSection<'_, Arc<Pool>>],
) {
    let Some(listener) = &named.value else { return };
    if listener.agent.as_ref().is_none_or(|agent| agent.ports.is_empty()) {
        return;
    }

    let used = pools_of(listener);
    let mut own_pools = pools.iter().filter(|pool| used.contains(pool.name));
    if !own_pools.any(|pool| pool.value.as_ref().is_none_or(|pool| pool.keep_port)) {
        let message = format!("`agent.ports` of the listener {:?} has no effect", named.name);
        let advice = "it needs protocol = \"tcp\" or \"udp\", and keep_port = true in its pool";
        cx.problem(&named.position, message, Some(advice.into()));
    }
}

/// The clients of DNS and DSR listeners reach their targets without a worker, so nothing would wake those.
fn check_sleep(
    cx: &ReadContext<'_>,
    named: &NamedSection<'_, Listener>,
    pools: &[NamedSection<'_, Arc<Pool>>],
) {
    let Some(listener) = &named.value else { return };
    if listener.dns().is_none() && listener.dsr().is_none() {
        return;
    }

    let mut used = pools_of(listener);
    used.extend(listener.dns().iter().flat_map(|dns| &dns.names).map(|name| name.pool.as_str()));
    for pool in pools.iter().filter(|pool| used.contains(pool.name)) {
        if pool.value.as_ref().is_some_and(|pool| pool.sleep.is_some()) {
            let message = format!(
                "the clients of the listener {:?} cannot wake the pool {:?}",
                named.name, pool.name
            );
            cx.problem(&pool.position, message, Some("remove `sleep`".into()));
        }
    }
}

fn reject_keep_port(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    if pool.keep_port {
        let message = format!(
            "`keep_port` of the pool {:?} works only for TCP and UDP listeners",
            pool.name.as_str()
        );
        cx.problem(position, message, Some("remove it, and use a pool for each port".into()));
    }
}

/// Checks a pool of an HTTP listener.
pub(crate) fn check_http(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    reject_keep_port(cx, position, pool);

    let offers_http2 =
        pool.tls.as_ref().is_some_and(|tls| tls.alpn.iter().any(|name| name == "h2"));
    if offers_http2 && !pool.protocol.allows_http2() {
        let message = format!(
            "the pool {:?} offers HTTP/2 to its targets in `alpn`, but uses HTTP/1",
            pool.name.as_str()
        );
        let advice = "write `protocol = \"http2\"`, or \"auto\", and remove `alpn`";
        cx.problem(position, message, Some(advice.into()));
    }
}
