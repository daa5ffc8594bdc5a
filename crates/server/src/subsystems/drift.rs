//! Connects the comparison of routes between nodes to the balancer.

use std::sync::Arc;

use evenkeel_peer_channel::Topic;

use crate::balancer::Balancer;

/// Subscribes at once, and returns the work.
pub(super) fn compare(balancer: Arc<Balancer>) -> impl Future<Output = ()> {
    let streams = balancer.peers.subscribe(Topic::Drift);
    let registry = Arc::clone(&balancer.registry);
    let node = balancer.peers.own().name.clone();
    Arc::clone(&balancer.drift).run(registry, node, streams, move || balancer.is_stopping())
}
