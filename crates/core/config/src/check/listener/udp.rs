//! Rejects pool settings that a UDP listener cannot use, and ambiguous PROXY protocol settings.

use std::collections::HashSet;

use evenkeel_types::{ProxyVersion, TargetAddr};

use crate::check::NamedSection;
use crate::checked::{Check, Listener, Pool};
use crate::read::ReadContext;
use crate::sections::pool::loops::pools_of;

pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Pool>],
    listeners: &[NamedSection<'_, Listener>],
) {
    listeners.iter().for_each(|listener| check_proxies(cx, listener));
    let listeners = || listeners.iter().filter_map(|listener| listener.value.as_ref());
    let udp = listeners().filter(|listener| listener.udp().is_some());
    let used: HashSet<&str> = udp.flat_map(pools_of).collect();
    let others = listeners().filter(|listener| listener.udp().is_none());
    let shared: HashSet<&str> = others.flat_map(pools_of).collect();
    for placed in pools.iter().filter(|pool| used.contains(pool.name)) {
        let Some(pool) = &placed.value else { continue };
        let targets = pool.targets.iter().map(|target| &target.address).chain(&pool.emergency);
        for unix in targets.filter(|address| matches!(address, TargetAddr::Unix(_))) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, which cannot reach {unix}",
                placed.name
            );
            cx.problem(&placed.position, message, Some("write an address with a port".into()));
        }
        if pool.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint()) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, whose clients cannot name an endpoint",
                placed.name
            );
            cx.problem(
                &placed.position,
                message,
                Some("write the name of one in `discover.agents`".into()),
            );
        }
        if pool.tls.is_some() {
            let message =
                format!("the pool {:?} is used by a UDP listener, but has TLS", placed.name);
            cx.problem(&placed.position, message, Some("remove `tls`".into()));
        }
        if pool.send_proxy_protocol == Some(ProxyVersion::V1) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, but version 1 of the PROXY protocol is only for TCP",
                placed.name
            );
            cx.problem(
                &placed.position,
                message,
                Some("write send_proxy_protocol = \"v2\"".into()),
            );
        }
        let has_tcp_probe = pool.health.as_ref().is_some_and(|health| {
            health.probes.iter().any(|one| one.check == Check::Tcp && one.port.is_none())
        });
        if has_tcp_probe && !shared.contains(placed.name) {
            let message = format!(
                "the targets of the pool {:?} serve UDP, but are probed by TCP",
                placed.name
            );
            cx.hint(
                &placed.position,
                message,
                "write check = \"udp\", or \"dns\", in its `health`",
            );
        }
    }
}

/// A PROXY header forged by a client looks like one from its proxy, so guessing which datagrams
/// carry one would accept forgeries.
fn check_proxies(cx: &ReadContext<'_>, placed: &NamedSection<'_, Listener>) {
    let Some(listener) = &placed.value else { return };
    if listener.proxies.is_some() && listener.udp().is_some_and(|udp| udp.trusted_header.is_none())
    {
        let message = format!(
            "the UDP listener {:?} has `proxy_protocol`, which needs `udp.trusted_header`",
            placed.name
        );
        let advice = "make the proxies put a header on every datagram, and write udp.trusted_header = \"every\"; \
                      with \"first\", their clients can forge addresses";
        cx.problem(&placed.position, message, Some(advice.into()));
    }
}
