//! Checks the pools that receive subrequests.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_types::PoolName;

use crate::sections::pool::pools::Pool;
use crate::{Firewall, Listener, Script};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

/// Rejects subrequest pools that expose the client's address per connection, because subrequests do
/// not belong to a client connection.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
    scripts: &[Arc<Script>],
    firewalls: &[Arc<Firewall>],
) {
    let listeners = listeners.iter().filter_map(|listener| listener.value.as_ref());
    let subrequest_pools: HashSet<&PoolName> = listeners
        .flat_map(Listener::routes)
        .flat_map(|route| route.policies.subrequests.pools())
        .chain(scripts.iter().flat_map(|script| script.all_pools()))
        .chain(firewalls.iter().map(|firewall| &firewall.pool))
        .collect();
    for named in pools {
        if let Some(pool) = &named.value
            && subrequest_pools.contains(&pool.name)
        {
            check_pool(cx, &named.position, pool);
        }
    }
}

/// Checks a pool that receives subrequests.
pub(crate) fn check_pool(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    if pool.protocol.is_cgi() {
        let message = format!(
            "the pool {:?} speaks FastCGI, so it cannot receive subrequests",
            pool.name.as_str()
        );
        cx.problem(
            position,
            message,
            Some(
                "serve the script on an HTTP listener of its own, and use a pool that has that \
                listener as its target"
                    .into(),
            ),
        );
    }
    if pool.exposes_client_addr() {
        let message = format!(
            "the pool {:?} passes the client address per connection, so it cannot receive subrequests",
            pool.name.as_str()
        );
        let advice = "subrequests carry the client address in X-Forwarded-For: use a pool without \
             `send_proxy_protocol` and `source = \"client\"`";
        cx.problem(position, message, Some(advice.into()));
    }
}
