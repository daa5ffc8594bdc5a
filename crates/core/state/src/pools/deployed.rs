//! The targets that deployments have put in place of the configured ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evenkeel_config::{Config, Pool, Target};
use evenkeel_types::{PoolName, TargetAddr};

/// The deployed targets of each pool that has some.
pub type DeployedPools = BTreeMap<PoolName, DeployedTargets>;

/// The result of a pool's last deployment.
#[derive(Debug, Clone, PartialEq)]
pub struct DeployedTargets {
    /// What the configuration file listed at that time.
    pub configured: Vec<Target>,
    /// What is used instead.
    pub targets: Vec<Target>,
}

impl DeployedTargets {
    /// Whether the pool still lists what was replaced. Only addresses count, since a new weight or
    /// order must not bring back servers that were stopped long ago.
    pub fn applies_to(&self, pool: &Pool) -> bool {
        pool.discover.is_none() && addresses(&pool.targets) == addresses(&self.configured)
    }
}

/// Puts the deployed targets into the pools that they apply to.
pub(crate) fn substitute(deployed: &DeployedPools, config: &mut Config) {
    for pool in &mut config.pools {
        if let Some(deployment) = deployed.get(&pool.name)
            && deployment.applies_to(pool)
        {
            Arc::make_mut(pool).targets.clone_from(&deployment.targets);
        }
    }
}

fn addresses(targets: &[Target]) -> BTreeSet<&TargetAddr> {
    targets.iter().map(|target| &target.address).collect()
}
