//! Brings what a balancer had on its own into the fleet that it joins for the first time.
//!
//! The configured targets of a pool may have been stopped since a deployment or a drain. The first
//! node therefore stores its deployments and drains. A later node must not change what others serve.
//!
//! These steps run before the reconciler does, so they write to etcd without waiting for it.

use std::sync::Arc;

use evenkeel_config::{Config, diff};
use evenkeel_state::{AdminState, TargetOrigin, continued_deployments};
use evenkeel_types::TargetAddr;

use super::changes::{check_size, shortened};
use super::reconcile::is_shared;
use super::{Node, describe, new_id, now_ms};
use crate::document::{Deployed, DeployedById, Document};
use crate::error::{JoinError, StoreError};
use crate::store::Shared;

impl Node {
    /// Stores the drains, pauses and maintenance that the first node has inherited in an upgrade.
    ///
    /// # Errors
    /// If they cannot be stored.
    pub async fn share_pool_states(&self) -> Result<(), JoinError> {
        if !self.state().is_first_member {
            return Ok(());
        }

        let read = self.sync().await?;
        let Some(base) = &read.document else { return Ok(()) };
        let mut next = base.successor(new_id(), now_ms());

        let snapshot = self.registry.snapshot();
        for pool in snapshot.base.pools.iter().filter(|pool| is_shared(&snapshot.base, &pool.name))
        {
            let Some(pool) = snapshot.pools.get(&pool.name) else { continue };

            next.edit_pool(pool.name().as_str(), |state| {
                let own = pool.own_admin_state;
                state.draining |= own.draining;
                state.maintenance |= own.maintenance;
                state.pause_s = state.pause_s.max(own.pause_s);

                for target in &pool.targets {
                    let is_listed = target.listing != TargetOrigin::Delisted
                        && !matches!(target.address, TargetAddr::Agent(_));
                    if is_listed && target.admin_state != AdminState::Enabled {
                        state.set_target(target.address.to_string(), target.admin_state);
                    }
                }
            });
        }

        if next.pools == base.pools {
            return Ok(());
        }
        self.store_at_start(next, &read).await
    }

    /// Stores the first document. If the fleet has one, its configuration must mean the same.
    pub(super) async fn share_config(&self, text: String) -> Result<(), JoinError> {
        let invalid = |rejection| JoinError::Invalid(describe(&rejection));
        check_size(&text).map_err(invalid)?;
        let (own, _) = self.host.load(Some(&text)).await.map_err(invalid)?;

        let read = self.sync().await?;
        if let Some(document) = &read.document {
            let (of_fleet, _) = self.host.load(Some(&document.config)).await.map_err(invalid)?;
            let changes: Vec<_> = diff(&own, &of_fleet).iter().map(ToString::to_string).collect();
            if changes.is_empty() {
                return Ok(());
            }
            return Err(JoinError::OtherConfig(shortened(&changes).join("; ")));
        }

        let mut first = Document::default().successor(new_id(), now_ms());
        first.set_config(text, &own);
        first.deployments = self.earlier_deployments(&own);
        self.state().is_first_member = true;
        self.store_at_start(first, &read).await
    }

    /// Stores the node's earlier deployments, or fails if the fleet would undo them.
    pub(super) async fn share_deployments(&self) -> Result<(), JoinError> {
        let read = self.sync().await?;
        let Some(base) = &read.document else { return Ok(()) };

        let is_alone = self.store.members().await?.keys().all(|name| *name == self.name);
        self.state().is_first_member |= is_alone;

        // The reconciler reports a configuration that cannot be loaded.
        let Ok((config, _)) = self.host.load(Some(&base.config)).await else { return Ok(()) };
        let mut missing = self.earlier_deployments(&config);
        missing.retain(|pool, _| !base.deployments.contains_key(pool));
        let Some((pool, deployed)) = missing.first_key_value() else { return Ok(()) };

        if !is_alone {
            let targets = deployed.targets.targets.iter().map(|target| target.address.to_string());
            let targets = Vec::from_iter(targets).join(" ");
            return Err(JoinError::DeploymentMissing { pool: pool.clone(), targets });
        }

        let mut next = base.successor(new_id(), now_ms());
        next.deployments.extend(missing);
        self.store_at_start(next, &read).await
    }

    /// The deployments from before the start that apply to the shared pools of `config`.
    pub(super) fn earlier_deployments(&self, config: &Config) -> DeployedById {
        let mut all = DeployedById::new();
        for (pool, targets) in continued_deployments(self.deployer.restored(), config) {
            if is_shared(config, &pool) && targets.targets != targets.configured {
                all.insert(pool.to_string(), Deployed { id: new_id(), closes_old: false, targets });
            }
        }
        all
    }

    async fn store_at_start(&self, document: Document, read: &Shared) -> Result<(), JoinError> {
        if !self.store.put_document(&document, read).await? {
            return Err(StoreError::Contended.into());
        }

        self.accept(&Arc::new(document));
        Ok(())
    }
}
