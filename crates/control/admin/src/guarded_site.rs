//! Whether the API's unix socket is the target of sites that have already authenticated their clients.

use std::collections::HashSet;
use std::path::Path;

use evenkeel_config::{Route, pools_of};
use evenkeel_state::Snapshot;
use evenkeel_types::{PoolName, TargetAddr};

/// True if a route leads to the socket, all such routes have `login` or `basic_auth`, and it is no
/// listener's own pool.
pub(crate) fn is_only_behind_guards(socket: &Path, snapshot: &Snapshot) -> bool {
    // A link or a relative path may spell its folder differently.
    let is_socket = |address: &TargetAddr| matches!(address, TargetAddr::Unix(path) if path.file_name() == socket.file_name());
    let pools = snapshot.pools.values();
    let pools = pools.filter(|pool| pool.targets.iter().any(|target| is_socket(&target.address)));
    let pools: HashSet<&PoolName> = pools.map(|pool| pool.name()).collect();

    let listeners = &snapshot.config.listeners;
    if listeners.iter().filter_map(|listener| listener.pool()).any(|own| pools.contains(own)) {
        return false;
    }

    let routes = listeners.iter().flat_map(|listener| listener.routes());
    let mut routes =
        routes.filter(|route| pools_of(route).iter().any(|own| pools.contains(own))).peekable();
    routes.peek().is_some() && routes.all(|route| is_guarded(route))
}

fn is_guarded(route: &Route) -> bool {
    let guards = &route.policies.access_control;
    guards.login.is_some() || guards.basic_auth.is_some()
}
