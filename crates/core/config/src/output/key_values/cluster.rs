//! `[cluster]`.

use super::{TableEntries, Value, secret};
use crate::checked::{Cluster, ClusterKeySource};
use crate::keys::{CLUSTER, CLUSTER_TLS, REBALANCE};

pub(super) fn cluster(cluster: &Cluster) -> Vec<TableEntries> {
    let mut block = TableEntries::new(&["cluster"]).always_written();
    match &cluster.key_source {
        ClusterKeySource::Secrets(own, other) => {
            block.push(CLUSTER.key, secret(own), false);
            other.iter().for_each(|from| block.push(CLUSTER.other_key, secret(from), false));
        }
        ClusterKeySource::Certificates { ca, server_name, files, .. } => {
            let mut tls = TableEntries::inline();
            tls.texts(CLUSTER_TLS.ca, ca);
            tls.text(CLUSTER_TLS.server_name, server_name);
            tls.text(CLUSTER_TLS.certificate, &files.cert);
            tls.maybe_text(CLUSTER_TLS.key, files.key.as_ref());
            block.push(CLUSTER.tls, tls.table(), false);
        }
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
    let mut rebalance = TableEntries::new(&["cluster", "rebalance"]);
    rebalance.text(REBALANCE.start, &policy.start);
    rebalance.text(REBALANCE.stop, &policy.stop);
    rebalance.text(REBALANCE.shed_rate, &policy.shed_rate);
    rebalance.number(REBALANCE.burst, policy.burst);
    rebalance.number(REBALANCE.min_tunnels, policy.min_tunnels);
    rebalance.flag(REBALANCE.even_out, policy.even_out);
    rebalance.duration(REBALANCE.warm_up, policy.warm_up);
    vec![block, rebalance]
}
