//! `[cluster]`.

use super::{Block, Value, secret};
use crate::checked::Cluster;
use crate::keys::{CLUSTER, REBALANCE};

pub(super) fn cluster(cluster: &Cluster) -> Vec<Block> {
    let mut block = Block::new(&["cluster"]).telling();
    block.push(CLUSTER.key, secret(&cluster.keys_from.0), false);
    if let Some(from) = &cluster.keys_from.1 {
        block.push(CLUSTER.other_key, secret(from), false);
    }
    block.texts(CLUSTER.join, &cluster.join);
    block.flag(CLUSTER.require_join, cluster.require_join);
    block.maybe_text(CLUSTER.node, cluster.node.as_ref());
    block.text(CLUSTER.bind, &cluster.bind);
    block.maybe_text(CLUSTER.advertise, cluster.advertise);
    block.maybe_text(CLUSTER.advertise_agents, cluster.advertise_agents.as_ref());
    block.maybe_text(CLUSTER.zone, cluster.zone.as_ref());
    block.flag(CLUSTER.prefer_near, cluster.prefer_near);
    block.number(CLUSTER.weight, cluster.weight);
    block.text(CLUSTER.overload, &cluster.overload);
    block.maybe(CLUSTER.bandwidth, cluster.bandwidth_mbit);
    let Some(policy) = &cluster.rebalance else {
        block.push(CLUSTER.rebalance, Value::Plain("false".to_owned()), false);
        return vec![block];
    };
    let mut rebalance = Block::new(&["cluster", "rebalance"]);
    rebalance.text(REBALANCE.start, &policy.start);
    rebalance.text(REBALANCE.stop, &policy.stop);
    rebalance.text(REBALANCE.shed_rate, &policy.shed_rate);
    rebalance.number(REBALANCE.burst, policy.burst);
    rebalance.number(REBALANCE.min_tunnels, policy.min_tunnels);
    rebalance.duration(REBALANCE.warm_up, policy.warm_up);
    vec![block, rebalance]
}
