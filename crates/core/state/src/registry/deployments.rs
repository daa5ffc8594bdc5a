//! The steps of a deployment.

use evenkeel_types::PoolName;

use super::Registry;
use crate::pools::deployed::{DeployedPools, DeployedTargets};
use crate::store::{ChangeOrigin, Command};

/// The part of the registry for these changes; see [`Registry::deployments`].
#[derive(Debug, Clone, Copy)]
pub struct DeploymentCommands<'r>(&'r Registry);

impl Registry {
    /// The steps of a deployment.
    pub fn deployments(&self) -> DeploymentCommands<'_> {
        DeploymentCommands(self)
    }
}

impl DeploymentCommands<'_> {
    /// Sets the new targets of a pool's deployment, which get `canary_percent` of its new clients.
    /// Those that were staged before are removed once they have drained.
    pub fn stage(self, pool: &str, targets: Vec<evenkeel_config::Target>, canary_percent: u8) {
        // An earlier canary may have had the same addresses.
        if let Some(pool) = self.0.snapshot().pools.get(pool) {
            pool.live.canary_version.advance();
        }

        let _ =
            self.0.change(Command::Stage { pool, targets, canary_percent }, ChangeOrigin::Operator);
    }

    /// Replaces the targets of a pool in one swap. The old ones are removed once they have drained.
    pub fn switch(self, pool: &PoolName, deployed: DeployedTargets) {
        let _ = self.0.change(Command::Switch { pool, deployed }, ChangeOrigin::Operator);

        // A new version may run at the addresses of the old one.
        if let Some(pool) = self.0.snapshot().pools.get(pool) {
            self.0.cache.retire_pool(pool.name().as_str(), || pool.live.content_version.advance());
        }
    }

    /// Replaces all deployments. Targets change as in a reload.
    pub fn replace(self, pools: DeployedPools) {
        let _ = self.0.change(Command::SetDeployed { config: None, pools }, ChangeOrigin::Operator);
    }

    /// Continues the deployments of an earlier process, for the pools that they still apply to.
    pub fn resume(self, pools: DeployedPools) {
        if !pools.is_empty() {
            let _ = self.0.change(Command::ResumeDeployments(pools), ChangeOrigin::Operator);
        }
    }
}
