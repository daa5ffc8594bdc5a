//! Follows the other nodes of the fleet, and describes what is wrong with them.

use std::collections::BTreeMap;

use tracing::{info, warn};

use super::Node;
use crate::store::Member;

impl Node {
    /// Keeps the latest list of nodes, and logs the nodes that were lost or have returned.
    pub(super) fn set_members(&self, mut members: BTreeMap<String, Member>) {
        members.remove(&self.listed_name());

        let mut state = self.state();
        for (name, member) in &members {
            let was_running = state.others.get(name).is_none_or(|known| known.lease.is_some());
            match (was_running, member.lease.is_some()) {
                (true, false) => warn!("fleet: node {name} is unreachable"),
                (false, true) => info!("fleet: node {name} has returned"),
                _ => {}
            }
        }
        state.others = members;
    }
}

/// A sentence for each node that has lost its lease.
pub(super) fn unreachable_warnings(others: &BTreeMap<String, Member>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, member) in others {
        if member.lease.is_none() {
            warnings.push(format!(
                "Node {name} has crashed or cannot reach etcd, and may still serve revision {}; \
                 if it has gone for good, run `evenkeel fleet forget {name}`",
                member.report.revision
            ));
        }
    }
    warnings
}
