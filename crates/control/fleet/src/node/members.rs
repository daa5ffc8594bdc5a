//! Follows the other nodes of the fleet, and describes what is wrong with them.

use std::collections::BTreeMap;

use evenkeel_admin_api::OtherNode;
use tracing::{info, warn};

use super::Node;
use crate::store::Member;

impl Node {
    /// Keeps the latest list of nodes, and logs the nodes that were lost or have returned.
    pub(super) fn set_members(&self, mut members: BTreeMap<String, Member>) {
        members.remove(&self.listed_name());

        self.set_peers(&members);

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

    /// The stopped nodes whose copies have some of these targets.
    pub(super) async fn stopped_users(&self, addresses: &[String]) -> Vec<OtherNode> {
        let (Ok(members), Ok(stopped)) = (self.store.members().await, self.store.stopped().await)
        else {
            return vec![OtherNode { node: None, targets: addresses.to_vec() }];
        };

        let mut users = Vec::new();
        for (name, record) in stopped {
            let mut targets = addresses.to_vec();
            targets.retain(|address| record.targets.contains(address));

            // Release 0.5.0 registers without deleting the record.
            if !members.contains_key(&name) && !targets.is_empty() {
                users.push(OtherNode { node: Some(name), targets });
            }
        }
        users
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
