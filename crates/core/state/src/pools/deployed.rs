//! The targets that deployments have put in place of the configured ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_config::{Config, Pool, Target};
use evenkeel_types::{PoolName, TargetAddr};

use super::identity::{PoolIdentity, PoolIndex, addresses};

/// The deployed targets of each pool that has some.
pub type DeployedPools = BTreeMap<PoolName, DeployedTargets>;

/// The result of a pool's last deployment.
#[derive(Debug, Clone, PartialEq)]
pub struct DeployedTargets {
    /// What the configuration file listed at that time.
    pub configured: Vec<Target>,
    /// What is used instead.
    pub targets: Vec<Target>,
    /// Finds the pool after its name has changed.
    pub identity: PoolIdentity,
}

impl DeployedTargets {
    /// Whether the pool still lists what was replaced. Only addresses count, since a new weight or
    /// order must not bring back servers that were stopped long ago.
    pub fn applies_to(&self, pool: &Pool) -> bool {
        pool.discover.is_none() && addresses(&pool.targets) == addresses(&self.configured)
    }

    /// Whether the replaced targets, which are now `listed`, have got settings that differ between
    /// them, so that a deployed target at another address cannot follow.
    pub fn ignores_edit(&self, listed: &[Target]) -> bool {
        let settings = |one: &Target| (one.labels.clone(), one.weight, one.priority);
        let is_edited = |one: &Target| {
            entries_for(&one.address, &self.configured)
                .iter()
                .any(|old| settings(old) != settings(one))
        };
        let differ = listed.windows(2).any(|pair| settings(&pair[0]) != settings(&pair[1]));
        differ
            && listed.iter().any(is_edited)
            && !addresses(&self.targets).is_subset(&addresses(listed))
    }

    /// Passes on what has changed in the settings of the replaced targets, which are now `listed`. A
    /// deployed target follows its own entry, or else the value that all entries have.
    fn follow_settings(&mut self, listed: &[Target]) {
        let before = std::mem::replace(&mut self.configured, listed.to_vec());
        for target in &mut self.targets {
            let old = entries_for(&target.address, &before);
            let change = SettingsChange { old, new: entries_for(&target.address, listed) };

            change.apply(&mut target.labels, |one| one.labels.clone());
            change.apply(&mut target.weight, |one| one.weight);
            change.apply(&mut target.priority, |one| one.priority);
            if change.new.iter().all(|one| one.address == target.address) {
                change.apply(&mut target.name, |one| one.name.clone());
            }
            // Beside another port for traffic, the port for probes is that of another version.
            if change.new.iter().all(|one| port(&one.address) == port(&target.address)) {
                change.apply(&mut target.health_port, |one| one.health_port);
            }

            // As in a deployment, the lowest limit applies.
            let limit = |all: &[Target]| all.iter().filter_map(|one| one.max_connections).min();
            if limit(change.old) != limit(change.new) {
                target.max_connections = limit(change.new);
            }
        }
    }
}

/// The entries of the file that stand for one deployed target, before and after an edit.
struct SettingsChange<'t> {
    old: &'t [Target],
    new: &'t [Target],
}

impl SettingsChange<'_> {
    /// Sets a value if the edit has changed it, and all entries agree on it.
    fn apply<T: PartialEq>(&self, value: &mut T, read: impl Fn(&Target) -> T) {
        let Some(new) = self.new.first().map(&read) else { return };
        let all_have = |entries: &[Target]| entries.iter().all(|one| read(one) == new);
        if all_have(self.new) && !all_have(self.old) {
            *value = new;
        }
    }
}

/// The deployments that continue in `base`: the old name of each pool, and its name there.
pub fn follow_renames(deployed: &DeployedPools, base: &Config) -> BTreeMap<PoolName, PoolName> {
    carry_over(deployed, base).names
}

/// The same deployments, under their names in `base`.
pub fn continued_deployments(deployed: &DeployedPools, base: &Config) -> DeployedPools {
    carry_over(deployed, base).pools
}

/// The deployments that continue in another configuration.
#[derive(Default)]
pub(crate) struct CarriedOver {
    /// With their new names and identities.
    pub(crate) pools: DeployedPools,
    /// The new name for each old one.
    pub(crate) names: BTreeMap<PoolName, PoolName>,
}

pub(crate) fn carry_over(deployed: &DeployedPools, base: &Config) -> CarriedOver {
    let mut kept = CarriedOver::default();
    if deployed.is_empty() {
        return kept;
    }

    let index = PoolIndex::new(base);
    for (old_name, old) in deployed {
        if let Some(name) = index.find(old_name, &old.configured, &old.identity)
            && !kept.pools.contains_key(name)
        {
            let identity = index.identity(name, &old.configured);
            let mut continued = DeployedTargets { identity, ..old.clone() };
            if let Some(pool) = base.pool(name.as_str())
                && pool.targets != old.configured
            {
                continued.follow_settings(&pool.targets);
            }
            kept.pools.insert(name.clone(), continued);
            kept.names.insert(old_name.clone(), name.clone());
        }
    }
    kept
}

/// Puts the deployed targets into the pools that they apply to.
pub fn substitute(deployed: &DeployedPools, config: &mut Config) {
    for pool in &mut config.pools {
        if let Some(deployment) = deployed.get(&pool.name)
            && deployment.applies_to(pool)
        {
            Arc::make_mut(pool).targets.clone_from(&deployment.targets);
        }
    }
}

/// The entry with this address, or else all.
fn entries_for<'t>(address: &TargetAddr, all: &'t [Target]) -> &'t [Target] {
    all.iter().find(|one| one.address == *address).map_or(all, std::slice::from_ref)
}

fn port(address: &TargetAddr) -> Option<u16> {
    match address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    fn config(first: &str, second: &str) -> Config {
        let text = format!(
            "[site.'http://a.test']\ntargets = [\
             {{ address = '10.0.0.1:1', {first} }}, {{ address = '10.0.0.1:2', {second} }}]"
        );
        load(&text, "test", &EmptySource).unwrap()
    }

    #[test]
    fn edited_settings_reach_the_deployed_targets_where_they_are_unambiguous() {
        let before = config("", "");
        let pool = &before.pools[0];
        let mut targets = ["10.0.0.1:2", "10.0.0.1:3"].map(|one| Target::new(one.parse().unwrap()));
        // This was set at run time, and the edit does not concern it.
        targets[1].priority = 4;
        let deployed = DeployedTargets {
            configured: pool.targets.clone(),
            targets: targets.into(),
            identity: PoolIdentity::of(&before, pool),
        };
        let deployed = DeployedPools::from([(pool.name.clone(), deployed)]);

        let edited = config(
            "labels.zone = 'a', max_connections = 2, weight = 3",
            "labels.zone = 'a', max_connections = 5, weight = 7",
        );
        let continued = continued_deployments(&deployed, &edited);
        let targets = &continued["a.test"].targets;
        let settings = |one: &Target| (one.max_connections, one.weight.as_u16(), one.priority);
        assert_eq!([&targets[0], &targets[1]].map(settings), [(Some(5), 7, 0), (Some(2), 1, 4)]);
        assert!(targets.iter().all(|one| one.labels == edited.pools[0].targets[0].labels));

        assert_eq!(continued_deployments(&continued, &edited), continued);
        assert_eq!(continued_deployments(&continued, &before), deployed);
    }
}
