//! The problem of a subset without an available target, in a pool that has some.

use std::collections::BTreeMap;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_config::edit::AdminState;
use evenkeel_diagnosis::{Finding, FindingKey};
use evenkeel_state::{Pool, RouteAction, Snapshot};

/// One finding for each such pool, by its name. The pools of a split and a `next_route` stand in for
/// a subset, so their routes do not count.
pub(super) fn find(snapshot: &Snapshot) -> BTreeMap<&str, Finding> {
    let mut found = BTreeMap::new();
    for view in snapshot.listeners.values() {
        for (plan, route) in view.routes.iter().zip(view.config.routes()) {
            if let RouteAction::Pool(pool) = &plan.action
                && pool.subset().is_some()
                && !route.policies.maintenance
                && route.policies.next_route.is_empty()
                && let Some(finding) = of_subset(pool, snapshot)
            {
                found.entry(pool.name().as_str()).or_insert(finding);
            }
        }
    }
    found
}

fn of_subset(pool: &Pool, snapshot: &Snapshot) -> Option<Finding> {
    let whole = snapshot.pools.get(pool.name())?;
    let mut members = pool.targets.iter().filter(|target| !target.emergency);
    let has_failed = pool.available() == 0
        && pool.expectation().is_none()
        && members.any(|target| target.admin_state == AdminState::Enabled);
    if !has_failed || whole.available() == 0 {
        return None;
    }

    let name = pool.name().as_str();
    let labels = pool.subset()?.labels.iter().map(|(name, value)| format!("{name}={value}"));
    let labels = labels.collect::<Vec<_>>().join(" ");
    let severity =
        if pool.config.emergency.is_some() { Severity::Warning } else { Severity::Critical };

    let key = FindingKey::new(ProblemKind::PoolUnavailable, Some(name));
    Some(Finding::new(key, severity, &format!("Pool {name} has no available target with {labels}")))
}
