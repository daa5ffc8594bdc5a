//! Warns of a configuration that sends clients where nothing serves them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use evenkeel_config::{Config, LoginProvider};
use evenkeel_state::{
    Pool, Registry, Snapshot, Target, TargetOrigin, TargetStatus, follow_renames, used_pools,
};
use evenkeel_types::PoolName;

/// New targets are probed within 100 ms, and a closed port fails at once.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const MAX_WARNINGS: usize = 10;

/// The warnings for a configuration that is not applied. Nothing is known of its new targets.
pub(crate) fn of_plan(now: &Snapshot, new: &Config) -> Vec<String> {
    warnings(now, now, new)
}

/// The warnings for what has been applied since `before`.
pub(crate) async fn of_change(before: &Snapshot, registry: &Registry) -> Vec<String> {
    let mut changes = registry.subscribe();
    let first_probes = async {
        while registry.snapshot().pools.values().any(|pool| awaits_first_probe(pool)) {
            let _ = changes.changed().await;
        }
    };
    let _ = tokio::time::timeout(FIRST_PROBE_TIMEOUT, first_probes).await;

    let now = registry.snapshot();
    let mut lines = warnings(before, &now, &now.base);
    for list in now.base.lists.iter().filter(|list| !list.content.is_known()) {
        let name = &list.name;
        lines.push(format!(
            "list {name} could not be fetched; until it is, a rule with it rejects every client"
        ));
    }
    for list in now.base.lists.iter().filter(|list| list.has_hosts()) {
        lines.extend(list.content.error().map(|error| format!("list {}: {error}", list.name)));
    }
    lines
}

fn awaits_first_probe(pool: &Pool) -> bool {
    let has = |status| pool.targets.iter().any(|one| !one.emergency && one.status() == status);
    pool.config.health.is_some() && has(TargetStatus::Unknown) && !has(TargetStatus::Available)
}

fn warnings(before: &Snapshot, now: &Snapshot, new: &Config) -> Vec<String> {
    let mut lines = of_deployments(before, new);
    lines.extend(before.base.logins.iter().filter_map(|old| of_login(old, new)));

    let new = now.with_deployed(new);
    let used = used_pools(&new);
    let rerouted = newly_routed_pools(&before.config, &new);
    let used_before = used_pools(&before.config);
    for pool in new.pools.iter().filter(|pool| used.contains(&pool.name)) {
        // `status` reports the outages that have nothing to do with this change.
        let is_same = before.pools.get(&pool.name).is_some_and(|old| old.config == *pool);
        if is_same && used_before.contains(&pool.name) && !rerouted.contains(&pool.name) {
            continue;
        }

        if let Some(why) = why_unavailable(pool, now.pools.get(&pool.name).map(AsRef::as_ref)) {
            lines.push(format!(
                "traffic goes to pool {}, which has no available target: {why}",
                pool.name
            ));
        }
    }

    if lines.len() > MAX_WARNINGS {
        let more = lines.split_off(MAX_WARNINGS).len();
        lines.push(format!("and {more} more; see `evenkeel status`"));
    }
    lines
}

/// The deployments that move to another name, or end while their traffic may continue.
fn of_deployments(before: &Snapshot, new: &Config) -> Vec<String> {
    let names = follow_renames(&before.deployed, new);
    let is_deployed = |pool: &PoolName| names.values().any(|name| name == pool);

    let mut lines = Vec::new();
    for (old, deployed) in &*before.deployed {
        if let Some(name) = names.get(old) {
            if name != old {
                lines.push(format!("pool {old} becomes {name}, and keeps its deployed targets"));
            }
            if new.pool(name.as_str()).is_some_and(|pool| deployed.ignores_edit(&pool.targets)) {
                lines.push(format!(
                    "pool {name}: its deployed targets get only those changed settings on which all \
                     of its `targets` agree"
                ));
            }
        } else if new.pool(old.as_str()).is_some_and(|pool| !deployed.applies_to(pool)) {
            lines.push(format!("pool {old}: the changed `targets` replace the deployed ones"));
        } else if let Some(pool) =
            new.pools.iter().find(|pool| deployed.applies_to(pool) && !is_deployed(&pool.name))
        {
            lines.push(format!(
                "the deployment of pool {old} ends, and pool {} uses the targets that it replaced",
                pool.name
            ));
        }
    }
    lines
}

/// What happens to the users of a login.
fn of_login(old: &LoginProvider, new: &Config) -> Option<String> {
    let sealing = old.keys.as_ref()?.fingerprints().first()?;
    let opens = |login: &LoginProvider| {
        login.keys.as_ref().is_some_and(|keys| keys.fingerprints().contains(sealing))
    };

    if let Some(same) = new.logins.iter().find(|login| login.name == old.name) {
        let effect = "all sessions end, because its secret, client or provider is another";
        return (!opens(same)).then(|| format!("login {}: {effect}", old.name));
    }

    let name = &new.logins.iter().find(|login| opens(login))?.name;
    Some(format!(
        "login {} becomes {name}: all sessions end, and /_login/{name}/callback must be registered",
        old.name
    ))
}

/// The pools of the listeners and routes that are new, or have other conditions or actions.
fn newly_routed_pools<'c>(old: &Config, new: &'c Config) -> HashSet<&'c PoolName> {
    let mut pools = HashSet::new();
    for listener in &new.listeners {
        let before = old.listener(listener.name.as_str());
        if before.and_then(|old| old.pool()) != listener.pool() {
            pools.extend(listener.pool());
        }

        let routes = before.into_iter().flat_map(|old| old.routes());
        let by_label: HashMap<_, _> = routes.map(|route| (&route.label, route)).collect();
        for route in listener.routes() {
            let old = by_label.get(&route.label);
            if old.is_none_or(|old| old.when != route.when || old.action != route.action) {
                pools.extend(route.action.pools());
            }
        }
    }
    pools
}

/// `None` if a target is available, or may be.
fn why_unavailable(new: &evenkeel_config::Pool, running: Option<&Pool>) -> Option<String> {
    if let Some(discover) = &new.discover {
        let is_known = running.is_some_and(|pool| pool.config.discover == new.discover);
        if !is_known || discover.is_for_any_endpoint() {
            return None;
        }
    }

    let weighted = new.targets.iter().filter(|target| target.weight.as_u16() > 0);
    let mut unknown: HashSet<_> = weighted.map(|target| &target.address).collect();
    let mut why = "it has none".to_owned();
    for target in running.iter().flat_map(|pool| &pool.targets) {
        let is_discovered = new.discover.is_some() && target.listing == TargetOrigin::Discovery;
        if unknown.remove(&target.address) || is_discovered {
            why = why_out(target)?;
        }
    }
    unknown.is_empty().then_some(why)
}

/// `None` if a target that is listed with a weight would be available.
fn why_out(target: &Target) -> Option<String> {
    let status = target.status();
    let returns = status == TargetStatus::Leaving || target.weight.as_u16() == 0;
    if returns && target.health.is_available() {
        return None;
    }
    if target.is_in_maintenance() {
        return Some("it is in maintenance".to_owned());
    }
    Some(format!("{} is {} ({})", target.address, status.as_str(), status.reason()?))
}
