//! Which names to look up.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_state::{Pool, Snapshot, Target, TargetStatus};
use evenkeel_types::TargetAddr;

/// The names of all targets, including emergency targets.
pub fn target_names(snapshot: &Snapshot) -> BTreeSet<Arc<str>> {
    targets(snapshot).filter_map(host).collect()
}

/// The names of the targets whose probes or requests fail.
pub(crate) fn failing_names(snapshot: &Snapshot) -> BTreeSet<Arc<str>> {
    use TargetStatus::{Down, Ejected, Failing, HalfOpen, Open};
    let is_failing = |target: &&Target| {
        matches!(target.status(), Failing(_) | Down(_) | Ejected(_) | Open(_) | HalfOpen(_))
    };
    targets(snapshot).filter(is_failing).filter_map(host).collect()
}

/// The names of one pool's targets.
pub(crate) fn names_of(pool: &Pool) -> impl Iterator<Item = Arc<str>> {
    pool.targets.iter().filter_map(|target| host(target))
}

fn targets(snapshot: &Snapshot) -> impl Iterator<Item = &Target> {
    snapshot.pools.values().flat_map(|pool| &pool.targets).map(Arc::as_ref)
}

fn host(target: &Target) -> Option<Arc<str>> {
    match &target.address {
        TargetAddr::Name { host, .. } => Some(Arc::clone(host)),
        TargetAddr::Ip(_) | TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    }
}
