//! Warns before the last available target of a pool or a subset is taken out of service.

use std::collections::BTreeMap;

use evenkeel_admin_api::{
    Listener, PREFIX, Pool, Route, Target, TargetState, pool_path, routes_path, target_path,
    targets_path,
};
use evenkeel_types::{AgentId, TargetAddr};

use crate::client::ApiClient;
use crate::output::sanitize;

/// The warning, if no other target of the pool is available. Errors are left to the change that
/// follows, which reports them.
pub(in crate::commands) fn warning(
    client: &mut ApiClient,
    pool: &str,
    address: &str,
) -> Option<String> {
    let counts: Pool = client.read(&pool_path(pool)).ok()?;
    let target: Target = client.read(&target_path(pool, address)).ok()?;
    let all: Vec<Target> = client.read(&targets_path(pool)).ok()?;
    describe(&counts, &target, &all).or_else(|| {
        let subsets = if target.labels.is_empty() { Vec::new() } else { subsets_of(client, pool) };
        subsets.iter().find_map(|subset| describe_subset(&counts, subset, &target, &all))
    })
}

/// The warnings for all pools that have this agent.
pub(in crate::commands) fn agent_warnings(client: &mut ApiClient, agent: AgentId) -> Vec<String> {
    let address = TargetAddr::Agent(agent).to_string();
    let mut targets: Vec<Target> = client.read(&format!("{PREFIX}/targets")).unwrap_or_default();
    targets.retain(|target| target.address == address);
    targets.iter().filter_map(|target| warning(client, &target.pool, &address)).collect()
}

/// The labels by which routes select targets of this pool.
fn subsets_of(client: &mut ApiClient, pool: &str) -> Vec<BTreeMap<String, String>> {
    let listeners: Vec<Listener> = client.read(&format!("{PREFIX}/listeners")).unwrap_or_default();

    let mut subsets = Vec::new();
    for listener in listeners {
        let routes: Vec<Route> = client.read(&routes_path(&listener.name)).unwrap_or_default();
        for Route { keys, .. } in routes {
            let share = keys.0.get("split").and_then(|shares| shares[pool].as_u64());
            let uses_pool = keys.0.get("pool").is_some_and(|own| own == pool) || share > Some(0);
            if uses_pool && let Some(subset) = keys.0.get("subset") {
                subsets.extend(serde_json::from_value::<BTreeMap<_, _>>(subset.clone()).ok());
            }
        }
    }
    subsets
}

fn describe_subset(
    pool: &Pool,
    subset: &BTreeMap<String, String>,
    target: &Target,
    all: &[Target],
) -> Option<String> {
    let serves = |one: &Target| {
        is_working(one) && subset.iter().all(|(name, value)| one.labels.get(name) == Some(value))
    };
    if !serves(target) || all.iter().any(|other| other.id != target.id && serves(other)) {
        return None;
    }

    let labels: Vec<_> = subset.iter().map(|(name, value)| format!("{name}={value}")).collect();
    Some(sanitize(&format!(
        "{} is the last available target with {} in pool {}; without it, the routes to that subset have none",
        target.address,
        labels.join(" "),
        pool.name
    )))
}

/// A target that awaits a probe may be stopped.
fn is_working(target: &Target) -> bool {
    matches!(target.state, TargetState::Up | TargetState::Unknown)
        && !target.pending
        && !target.emergency
}

fn describe(pool: &Pool, target: &Target, all: &[Target]) -> Option<String> {
    let others = || all.iter().filter(|other| other.id != target.id);
    if target.emergency || others().any(is_working) {
        return None;
    }

    let has_pending = others().any(|other| other.pending);
    let (what, last_resort) = match target.state {
        _ if is_working(target) => ("is the last available target of", pool.last_resort),
        // It is not available, but gets the pool's traffic.
        TargetState::Failing | TargetState::Ejected | TargetState::HalfOpen
            if !has_pending && pool.last_resort == 1 =>
        {
            ("is the last target in use in", 0)
        }
        _ => return None,
    };
    let effect = match &pool.emergency {
        _ if has_pending => "new clients go to targets that have not passed a probe".to_owned(),
        Some(address) => format!("new clients go to the emergency target {address}"),
        None if last_resort > 0 => "new clients go to targets that fail their checks".to_owned(),
        None => "the pool rejects new clients".to_owned(),
    };
    Some(sanitize(&format!("{} {what} pool {}; without it, {effect}", target.address, pool.name)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::target::tests::seen;

    #[test]
    fn the_warning_says_where_clients_go() {
        use TargetState::{Down, Draining, Failing, Unknown, Up};
        for (state, available, last_resort, emergency, expected) in [
            (Up, 1, 0, None, Some("the pool rejects new clients")),
            (Unknown, 1, 0, None, Some("the pool rejects new clients")),
            (Up, 1, 1, None, Some("new clients go to targets that fail their checks")),
            (Up, 1, 1, Some("e:1"), Some("new clients go to the emergency target e:1")),
            (Failing, 0, 1, None, Some("the pool rejects new clients")),
            (Failing, 1, 1, None, None),
            (Up, 2, 0, None, None),
            (Down, 1, 0, None, None),
            (Draining, 0, 0, None, None),
        ] {
            let pool = json!({
                "name": "app", "algorithm": "random", "targets": 2, "available": available,
                "last_resort": last_resort, "emergency": emergency, "in_flight": 0, "waiting": 0,
            });
            let target = seen(state, 0);
            let has_sibling = available > usize::from(is_working(&target));
            let sibling = Target { id: 2, ..seen(if has_sibling { Up } else { Down }, 0) };
            let warning = describe(&serde_json::from_value(pool).unwrap(), &target, &[sibling]);
            let effect = warning.as_ref().map(|text| text.split_once("without it, ").unwrap().1);
            assert_eq!(effect, expected, "{state} {available} {last_resort}");
        }
    }
}
