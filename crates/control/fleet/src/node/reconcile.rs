//! Brings what the node serves in line with the shared document.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::ApiRejection;
use evenkeel_config::Config;
use evenkeel_state::{
    AdminState, DeployedPools, Pool, PoolEdit, Registry, Snapshot, TargetEdit, TargetOrigin,
    continued_deployments,
};
use evenkeel_types::{PoolName, TargetAddr};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::{Node, SOURCE, describe};
use crate::copy::{self, LocalCopy};
use crate::document::{Document, PoolState, deployed_pools};
use crate::host::Deployments;

/// The cause of a rejection may pass, as when a port becomes free or a file arrives.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Reconciler {
    node: Arc<Node>,
    /// The configuration that was last rejected, and when it is tried again.
    rejected: Option<(Arc<str>, Instant)>,
    /// For each pool, the `id` of its last deployment, and whether the old targets were closed.
    deployed: HashMap<String, (String, bool)>,
    stored: Option<LocalCopy>,
}

impl Reconciler {
    pub(super) fn new(node: Arc<Node>) -> Self {
        let known = node.document().unwrap_or_default();
        let deployed =
            known.deployments.iter().map(|(pool, one)| (pool.clone(), (one.id.clone(), false)));
        Self { deployed: deployed.collect(), node, rejected: None, stored: None }
    }

    /// It also runs while the process stops, since others wait for it.
    pub(super) async fn run(mut self) {
        let mut requested = self.node.requested.subscribe();
        let mut snapshots = self.node.registry.subscribe();

        loop {
            let count = *requested.borrow_and_update();
            self.run_once().await;
            self.node.completed.send_replace(count);
            self.node.report_changed.notify_one();

            let base = Arc::clone(&self.node.registry.snapshot().base);
            let must_retry = self.rejected.is_some() || self.node.state().copy_error.is_some();
            let retry_at =
                self.rejected.as_ref().map_or(Instant::now() + RETRY_INTERVAL, |(_, at)| *at);
            loop {
                tokio::select! {
                    _ = requested.changed() => break,
                    () = sleep_until(retry_at), if must_retry => break,
                    Ok(()) = snapshots.changed() => {}
                }

                // A reload of the node's own file may allow what was rejected.
                if !Arc::ptr_eq(&base, &self.node.registry.snapshot().base) {
                    self.rejected = None;
                    break;
                }
                // A target that is drained in the fleet may have just been discovered.
                if let Some(document) = self.shared_state() {
                    apply_listed_states(&self.node, &document);
                }
            }
        }
    }

    pub(super) async fn run_once(&mut self) {
        let node = Arc::clone(&self.node);
        if node.host.is_stopping() {
            self.rejected = None;
            return;
        }
        let document = node.document();

        // A drain does not wait for a reload.
        let shared = self.shared_state();
        shared.iter().for_each(|document| apply_states(&node, document));

        self.apply_config(document.as_deref(), shared.as_deref()).await;
        if let Some(document) = &shared {
            self.apply_deployments(document).await;
            apply_states(&node, document);
        }

        if let Some(document) = document {
            self.store_copy(&document).await;

            let mut state = node.state();
            state.seen_ms = document.written_ms;
            if state.valid.as_deref() == Some(&document.config) {
                state.served_revision = document.revision;
            }
        }
        if node.has_config() {
            node.registry.sources().stop_awaiting(SOURCE);
        }
    }

    /// The document, if it also has the states and deployments of pools.
    fn shared_state(&self) -> Option<Arc<Document>> {
        self.node.document().filter(|_| !self.node.is_read_only() && !self.node.host.is_stopping())
    }

    async fn apply_config(&mut self, document: Option<&Document>, shared: Option<&Document>) {
        let node = Arc::clone(&self.node);
        let trial = node.state().trial.clone();
        if let Some(text) = trial {
            // The document's configuration is tried again after the trial.
            self.rejected = None;
            let Err(rejection) = self.serve(Some(&text), shared).await else { return };

            let mut state = node.state();
            state.trial = None;
            state.trial_rejection = Some(rejection);
        }

        if let Some(document) = document {
            let text = Arc::from(document.config.as_str());
            let is_due =
                |(rejected, at): &(Arc<str>, Instant)| *rejected != text || *at <= Instant::now();

            if self.rejected.as_ref().is_none_or(is_due) {
                let result = self.serve(Some(&text), shared).await;
                self.record(document.revision, text, result);
            }
        }

        // A trial may have ended while the document's own configuration is rejected.
        let valid = node.state().valid.clone();
        if let Err(rejection) = self.serve(valid.as_ref(), shared).await {
            warn!(
                "fleet: the last valid configuration cannot be restored: {}",
                describe(&rejection)
            );
            self.rejected.get_or_insert(("".into(), Instant::now() + RETRY_INTERVAL));
        }
    }

    fn record(&mut self, revision: u64, text: Arc<str>, result: Result<(), ApiRejection>) {
        let node = &self.node;
        let mut state = node.state();

        let Err(rejection) = result else {
            if state.valid.as_ref() != Some(&text) {
                info!("fleet: serving the configuration of revision {revision}");
            }
            state.valid = Some(text);
            state.rejection = None;
            self.rejected = None;
            return;
        };

        let why = describe(&rejection);
        if state.rejection.as_ref() != Some(&why) {
            let line = format!("revision {revision} of the fleet: {why}");
            node.registry.report_rejected(vec![line], rejection.reason);
        }
        state.rejection = Some(why);
        self.rejected = Some((text, Instant::now() + RETRY_INTERVAL));
    }

    /// Applies a shared configuration, unless it is in use.
    async fn serve(
        &self,
        text: Option<&Arc<str>>,
        shared: Option<&Document>,
    ) -> Result<(), ApiRejection> {
        let Node { registry, host, .. } = &*self.node;
        if registry.snapshot().base.texts.shared.as_ref() == text {
            return Ok(());
        }

        let _alone = registry.lock_changes().await;
        let (config, _) = host.load(text.map(|text| &**text)).await?;

        let is_first = !self.node.has_config();
        let deployments = match shared {
            Some(document) => {
                Deployments::Replace(wanted_deployments(&registry.snapshot(), document))
            }
            // The shared pools were missing when the process read its stored deployments.
            None if is_first => {
                let mut all = deployed_pools(&self.node.earlier_deployments(&config));
                all.extend(DeployedPools::clone(&registry.snapshot().deployed));
                Deployments::Replace(all)
            }
            None if self.node.state().valid.as_ref() == text => Deployments::Restore,
            None => Deployments::Keep,
        };
        host.apply(config, deployments).await
    }

    async fn apply_deployments(&mut self, document: &Document) {
        let Node { registry, deployer, .. } = &*self.node;
        let is_behind = self.node.is_behind(document);
        let wanted = || {
            let snapshot = registry.snapshot();
            let mut all =
                continued_deployments(&wanted_deployments(&snapshot, document), &snapshot.base);

            // The new configuration has ended these, but the targets that they replaced may be gone.
            if is_behind {
                for (pool, targets) in &*snapshot.deployed {
                    all.entry(pool.clone()).or_insert_with(|| targets.clone());
                }
            }
            all
        };

        for (name, one) in &document.deployments {
            let known = self.deployed.get(name).filter(|(id, _)| *id == one.id);
            if known.is_some_and(|(_, is_closed)| *is_closed || !one.closes_old) {
                continue;
            }

            if known.is_none() {
                let _alone = registry.lock_changes().await;
                // It does not apply while the node rejects the configuration that it belongs to.
                let Some((pool, targets)) = wanted().remove_entry(name.as_str()) else { continue };
                if is_behind && registry.snapshot().deployed.get(&pool) == Some(&targets) {
                    continue;
                }
                deployer.switch(&pool, targets);
            }
            if one.closes_old {
                let (deployer, pool) = (Arc::clone(deployer), name.clone());
                tokio::spawn(async move { deployer.close_delisted(&pool).await });
            }
            self.deployed.insert(name.clone(), (one.id.clone(), one.closes_old));
        }
        self.deployed.retain(|name, _| document.deployments.contains_key(name));

        if *registry.snapshot().deployed != wanted() {
            let _alone = registry.lock_changes().await;
            registry.deployments().replace(wanted());
        }
    }

    async fn store_copy(&mut self, document: &Document) {
        let (valid, withdrawn) = {
            let state = self.node.state();
            (state.valid.clone(), state.withdrawn.clone())
        };
        let (Some(valid), Some(path)) = (valid, self.node.host.copy_path()) else { return };

        let valid_config = (*valid != document.config).then(|| valid.to_string());
        let peers = self.node.state().peers.addresses.clone();
        let copy = LocalCopy { document: document.clone(), valid_config, withdrawn, peers };
        if self.stored.as_ref() == Some(&copy) {
            return;
        }

        let Ok(result) = spawn_blocking(move || copy::write(&path, &copy).map(|()| copy)).await
        else {
            return;
        };
        let error = result.as_ref().err().map(ToString::to_string);
        self.stored = result.ok();

        let before = std::mem::replace(&mut self.node.state().copy_error, error.clone());
        if let (None, Some(error)) = (before, error) {
            warn!("fleet: {error}");
        }
    }
}

/// Whether the shared configuration defines this pool of `base`.
pub(super) fn is_shared(base: &Config, pool: &PoolName) -> bool {
    base.texts.own.as_ref().is_some_and(|own| !own.pools.contains(pool))
}

/// Those of the document, and those of the node's own pools.
fn wanted_deployments(snapshot: &Snapshot, document: &Document) -> DeployedPools {
    let mut all = deployed_pools(&document.deployments);
    all.retain(|pool, _| is_shared(&snapshot.base, pool));

    let own = snapshot.deployed.iter().filter(|(pool, _)| !is_shared(&snapshot.base, pool));
    all.extend(own.map(|(pool, targets)| (pool.clone(), targets.clone())));
    all
}

fn apply_states(node: &Node, document: &Document) {
    let (snapshot, is_behind) = (node.registry.snapshot(), node.is_behind(document));
    let default = PoolState::default();

    let shared = snapshot.base.pools.iter().filter(|pool| is_shared(&snapshot.base, &pool.name));
    for pool in shared.filter_map(|pool| snapshot.pools.get(&pool.name)) {
        let state = document.pools.get(pool.name().as_str()).unwrap_or(&default);
        apply_state(&node.registry, pool, state, is_behind);
    }
}

/// Like [`apply_states`], only for the pools that differ from the default.
fn apply_listed_states(node: &Node, document: &Document) {
    let (snapshot, is_behind) = (node.registry.snapshot(), node.is_behind(document));
    for (name, state) in &document.pools {
        if let Some(pool) = snapshot.pools.get(name.as_str())
            && pool.config.origin.is_none()
            && is_shared(&snapshot.base, pool.name())
        {
            apply_state(&node.registry, pool, state, is_behind);
        }
    }
}

/// A command fails only if the pool or target has just been removed, so failures are ignored.
fn apply_state(registry: &Registry, pool: &Pool, wanted: &PoolState, is_behind: bool) {
    let (commands, name) = (registry.targets(), pool.name().as_str());
    let PoolState { draining, maintenance, pause_s, ends_affinity, .. } = *wanted;

    let own = pool.own_admin_state;
    if (own.draining, own.maintenance, own.pause_s) != (draining, maintenance, pause_s) {
        let edit = PoolEdit {
            draining: Some(draining),
            maintenance: Some(maintenance),
            pause_s: Some(pause_s),
        };
        let _ = commands.edit_pool(name, edit);
    }
    if ends_affinity && !own.ends_affinity {
        let _ = commands.end_affinity(name, None);
    }

    for target in &pool.targets {
        let is_unchanged = wanted.targets.is_empty() && target.admin_state == AdminState::Enabled;
        let is_member = target.listing != TargetOrigin::Delisted && !target.is_staged();
        if is_unchanged || !is_member || matches!(target.address, TargetAddr::Agent(_)) {
            continue;
        }

        let entry = wanted.targets.get(&target.address.to_string());
        let state = match entry {
            // The document forgets the drain of a target that its own configuration lacks.
            None if is_behind => continue,
            None => AdminState::Enabled,
            Some(entry) if entry.disabled => AdminState::Disabled,
            Some(_) => AdminState::Draining,
        };
        if target.admin_state != state {
            let edit = TargetEdit { admin_state: Some(state), ..TargetEdit::default() };
            let _ = commands.edit(name, &target.address, edit);
        }
        if entry.is_some_and(|entry| entry.ends_affinity) && !target.ends_affinity {
            let _ = commands.end_affinity(name, Some(&target.address));
        }
    }
}
