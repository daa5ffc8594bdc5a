//! Which of the targets that a deployment has replaced may be stopped.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_admin_api::Target;
use evenkeel_types::Reason;

/// The targets of all balancers of a deployment.
#[derive(Default)]
pub(super) struct OldTargets {
    /// The addresses that were replaced.
    pub(super) replaced: BTreeSet<String>,
    /// The pool's targets at the beginning, with what their names resolved to.
    pub(super) before: Vec<Target>,
    /// Those of all pools at the end.
    pub(super) after: Vec<Target>,
    /// For an address, the other nodes that may still use it.
    pub(super) nodes: BTreeMap<String, BTreeSet<String>>,
}

impl OldTargets {
    pub(super) fn add_node(&mut self, address: &str, node: &str) {
        self.nodes.entry(address.to_owned()).or_default().insert(node.to_owned());
    }

    /// The pools that still use the server at this address, under whatever name.
    pub(super) fn users(&self, address: &str) -> BTreeSet<&str> {
        let same = self.before.iter().filter(|old| old.address == address);
        let resolved: BTreeSet<_> = same.flat_map(|old| &old.resolved).collect();

        let mut pools = BTreeSet::new();
        for target in &self.after {
            let is_same = target.address == address
                || target.resolved.iter().any(|one| resolved.contains(one));
            if is_same && (!is_delisted(target) || target.in_flight > 0) {
                pools.insert(target.pool.as_str());
            }
        }
        pools
    }
}

pub(super) fn is_delisted(target: &Target) -> bool {
    target.reason.as_deref() == Some(Reason::Delisted.as_str())
}
