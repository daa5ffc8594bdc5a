//! Starts, shows and cancels the deployments of a process, and keeps their results stored.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::{
    Deployment, DeploymentState, EditDeployment, FailedProbe, NewDeployment, Resumed,
};
use evenkeel_config::Target;
use evenkeel_health_check::{MAX_PROBES, RECOVERY_INTERVAL};
use evenkeel_net::WorkerDialer;
use evenkeel_net::task::spawn;
use evenkeel_state::{
    DeployedPools, DeployedTargets, PoolEdit, PoolIdentity, Registry, Snapshot, TargetOrigin,
    TargetStatus, follow_renames,
};
use evenkeel_types::{PoolName, Reason, TargetAddr};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::error;

use crate::changed_checks::{self, FailingCheck};
use crate::checks::Checks;
use crate::comparison::Comparison;
use crate::context::{Context, Host};
use crate::error::DeployError;
use crate::readiness::{Readiness, probe_once};
use crate::request::{DEFAULT_TIMEOUT_MS, Request, has_address};
use crate::rollback;
use crate::rollout::{POLL_INTERVAL, Progress, Rollout};
use crate::storage::{self, StorageError};
use crate::warnings;

/// How often a failed write of the deployed targets is repeated.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The deployments of a process.
pub struct Deployer {
    context: Arc<Context>,
    /// What the file had at the start.
    restored: Arc<DeployedPools>,
    /// The latest deployment of each pool.
    latest: Mutex<HashMap<PoolName, watch::Sender<Progress>>>,
}

impl Deployer {
    /// Applies the stored deployments. This blocks, so call it before the process serves.
    ///
    /// # Errors
    /// If they cannot be read. The configured targets may be an old version, or gone.
    pub fn restore(
        registry: Arc<Registry>,
        dialer: WorkerDialer,
        host: Arc<dyn Host>,
    ) -> Result<Self, StorageError> {
        let stored = host.storage_path().map(|path| storage::read(&path)).transpose()?;
        let stored = stored.unwrap_or_default();
        registry.deployments().resume(stored.clone());

        let context = Arc::new(Context { registry, dialer, host });
        Ok(Self { context, restored: Arc::new(stored), latest: Mutex::default() })
    }

    /// The deployments that were stored at the start, including those of pools that were missing.
    pub fn restored(&self) -> &DeployedPools {
        &self.restored
    }

    /// Stores what reloads and edits do to deployed targets, until dropped.
    pub async fn store_changes(self: Arc<Self>) {
        let Context { registry, host, .. } = &*self.context;
        let mut changes = registry.subscribe();
        let mut stored = Arc::clone(&self.restored);
        let mut path = host.storage_path();
        let mut has_failed = false;

        loop {
            let has_moved = !stored.is_empty() && host.storage_path() != path;
            if has_failed || has_moved || registry.snapshot().deployed != stored {
                let _alone = registry.lock_changes().await;
                let current = Arc::clone(&registry.snapshot().deployed);
                match self.context.store(Arc::clone(&current)).await {
                    // The file belongs to the new process of an upgrade.
                    Err(DeployError::Stopping) => return,
                    Err(error) => {
                        registry.limits().report_unstored("deployed targets", STORE_RETRY_INTERVAL);
                        if !std::mem::replace(&mut has_failed, true) {
                            error!("{error}");
                        }
                    }
                    Ok(()) => has_failed = false,
                }

                let continued = follow_renames(&stored, &registry.snapshot().base);
                for pool in stored.keys() {
                    if !continued.get(pool).is_some_and(|name| current.contains_key(name)) {
                        let what = "it is gone, or its changed `targets` replace the deployed ones";
                        self.context.report(pool, Reason::DeploymentEnded, what, Vec::new());
                    }
                }
                stored = current;
                path = host.storage_path();
            }

            if has_failed {
                sleep(STORE_RETRY_INTERVAL).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Stores the deployed targets now. The caller must hold the change lock.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub async fn store(&self) -> Result<(), DeployError> {
        self.context.store(Arc::clone(&self.context.registry.snapshot().deployed)).await
    }

    /// Begins a deployment, which continues in the background.
    ///
    /// # Errors
    /// If it is invalid, could not be stored, or the pool has one in progress.
    pub async fn start(&self, name: &str, new: &NewDeployment) -> Result<Deployment, DeployError> {
        let _alone = self.context.registry.lock_changes().await;
        let snapshot = self.context.registry.snapshot();
        let pool = self.context.pool(name)?;
        let mut request = Request::new(new, &pool.config, &snapshot.config)?;
        if let Some(configured) = snapshot.base.pools.iter().find(|one| one.name == *pool.name()) {
            request.restore_names(configured);
        }
        if let Ok(other) = self.show(name)
            && other.state.is_in_progress()
        {
            return Err(DeployError::InProgress(other.targets.join(", ")));
        }

        // A read-only folder must show now, and not when other nodes have switched.
        self.store().await?;

        // Targets that still drain are included, so that repeating an interrupted command completes it.
        let old = pool
            .targets
            .iter()
            .filter(|old| !old.emergency && !has_address(&request.targets, &old.address));
        let view = Deployment {
            id: format!("{:016x}", RandomState::new().hash_one(())),
            state: DeploymentState::Waiting,
            reason: None,
            message: format!("0 of {} healthy", request.targets.len()),
            targets: request.targets.iter().map(|target| target.address.to_string()).collect(),
            old_targets: old.map(|target| target.address.to_string()).collect(),
            probes: Vec::new(),
            warnings: warnings::of_pool(&snapshot, name),
            other_nodes: Vec::new(),
        };
        let progress = watch::Sender::new(Progress {
            view: view.clone(),
            released: DeploymentState::Waiting,
            last_contact: Instant::now(),
            is_cancelled: false,
            is_switched: false,
            canary: None,
        });

        let mut latest = self.latest();
        latest.retain(|pool, _| snapshot.pools.contains_key(pool));
        latest.insert(pool.name().clone(), progress.clone());

        let context = Arc::clone(&self.context);
        let identity = PoolIdentity::of(&snapshot.config, &pool.config);
        let pool = Arc::clone(&pool.config);
        spawn(Rollout { context, pool, identity, request, progress }.run());
        Ok(view)
    }

    /// The latest deployment of a pool.
    ///
    /// # Errors
    /// If it has had none.
    pub fn show(&self, pool: &str) -> Result<Deployment, DeployError> {
        let progress = self.find(pool, None)?;
        let mut view = progress.borrow().view.clone();

        let snapshot = self.context.registry.snapshot();
        view.warnings = warnings::of_pool(&snapshot, pool);
        if let Some(canary) = &progress.borrow().canary {
            view.warnings.extend(canary.warnings());
        }

        let mut members = snapshot.listed_pool(pool).into_iter().flat_map(|pool| &pool.targets);
        if view.state == DeploymentState::Draining
            && !members.any(|target| target.listing == TargetOrigin::Delisted)
        {
            view.state = DeploymentState::Done;
        }
        Ok(view)
    }

    /// Records that the client of a deployment with `hold` is still there, and how far it may go.
    ///
    /// # Errors
    /// If it is not the pool's latest deployment.
    pub fn proceed(&self, pool: &str, edit: &EditDeployment) -> Result<Deployment, DeployError> {
        if !matches!(edit.proceed, None | Some(DeploymentState::Ready | DeploymentState::Passed)) {
            return Err(DeployError::invalid(
                "proceed",
                "a deployment stops only in `ready` and `passed`",
            ));
        }

        self.find(pool, Some(&edit.id))?.send_modify(|progress| {
            progress.last_contact = Instant::now();
            progress.released = edit.proceed.unwrap_or(progress.released);
        });
        self.show(pool)
    }

    /// Ends a deployment unless it has switched, and returns its result.
    ///
    /// # Errors
    /// If the pool has had none, or its latest has another `id`.
    pub async fn cancel(&self, pool: &str, id: Option<&str>) -> Result<Deployment, DeployError> {
        let progress = self.find(pool, id)?;
        progress.send_modify(|progress| progress.is_cancelled = true);

        // It cannot fail while this function has a sender.
        let _ = progress.subscribe().wait_for(|now| !now.view.state.is_in_progress()).await;
        self.show(pool)
    }

    /// The targets that a deployment would switch to, with their settings.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn check(&self, name: &str, new: &NewDeployment) -> Result<Vec<Target>, DeployError> {
        let pool = self.context.pool(name)?;
        Ok(Request::new(new, &pool.config, &self.context.registry.snapshot().config)?.targets)
    }

    /// Runs the health checks of the pools that have changed since `before`.
    ///
    /// # Errors
    /// The first check that would take working targets out of their pool.
    pub async fn probe_changed_pools(&self, before: &Snapshot) -> Result<(), Box<FailingCheck>> {
        changed_checks::probe_all(&self.context, before).await
    }

    /// The traffic during the canary of a pool's latest deployment, once that has begun.
    pub fn canary(&self, pool: &str) -> Option<Comparison> {
        self.find(pool, None).ok()?.borrow().canary.clone()
    }

    /// Switches because the fleet has decided so. That completes a deployment in progress. The caller
    /// must hold the change lock.
    pub fn switch(&self, pool: &PoolName, deployed: DeployedTargets) {
        if let Ok(progress) = self.find(pool.as_str(), None) {
            progress.send_modify(|progress| progress.is_switched = true);
        }
        self.context.registry.deployments().switch(pool, deployed);
    }

    /// Closes the connections of the targets that are no longer listed in a pool.
    pub async fn close_delisted(&self, pool: &str) {
        let Ok(members) = self.context.pool(pool) else { return };
        let all = members.targets.iter().map(|target| target.id).collect();
        rollback::drain(&self.context.registry, pool, all, Duration::ZERO).await;
    }

    /// Ends the pause of a pool as soon as one of its targets is healthy, or else after the timeout.
    ///
    /// # Errors
    /// If there is no such pool, or another process has taken over meanwhile.
    pub async fn resume(
        &self,
        name: &str,
        timeout_ms: Option<u32>,
    ) -> Result<Resumed, DeployError> {
        let Context { registry, host, .. } = &*self.context;
        let resumed = self.wait_to_resume(name, timeout_ms).await?;

        let _alone = registry.lock_changes().await;
        if host.is_stopping() {
            return Err(DeployError::Stopping);
        }

        let released = self.context.pool(name)?.live.waiting_in_all();
        let edit = PoolEdit { pause_s: Some(0), ..PoolEdit::default() };
        registry
            .targets()
            .edit_pool(name, edit)
            .map_err(|_| DeployError::NoPool(name.to_owned()))?;
        Ok(Resumed { released, ..resumed })
    }

    /// The wait of [`Deployer::resume`], which leaves the pool paused.
    ///
    /// # Errors
    /// If there is no such pool.
    pub async fn wait_to_resume(
        &self,
        name: &str,
        timeout_ms: Option<u32>,
    ) -> Result<Resumed, DeployError> {
        let Context { registry, host, .. } = &*self.context;
        let pool = self.context.pool(name)?;
        let timeout = Duration::from_millis(timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).into());
        let deadline = Instant::now() + timeout;

        let usable = pool.targets.iter().filter(|target| {
            use TargetStatus::{Disabled, Draining, Leaving};
            !target.emergency
                && !target.is_staged()
                && !matches!(target.status(), Disabled | Draining | Leaving)
        });
        let addresses: Vec<_> =
            usable.take(MAX_PROBES).map(|target| target.address.clone()).collect();
        let count = addresses.len();
        let checks = Checks::new(&pool.config, &registry.snapshot().config, None);
        let readiness = Readiness::start(&self.context, pool.name(), addresses, &checks);

        let mut probes = Vec::new();
        // The held clients will wake an application that sleeps.
        while count > 0 && !pool.is_asleep() && Instant::now() < deadline && !host.is_stopping() {
            sleep(POLL_INTERVAL).await;
            probes = readiness.failures();
            if probes.len() < count {
                probes.clear();
                break;
            }
        }

        // They hold requests too, and only their own probes tell them that the server is back.
        if let Some(health) = &pool.config.health
            && host.has_old_processes()
        {
            sleep(RECOVERY_INTERVAL * (u32::from(health.rise) + 1)).await;
        }

        Ok(Resumed { released: pool.live.waiting_in_all(), probes })
    }

    /// Probes a target once, as a deployment would. Returns the failure, if there is one.
    ///
    /// # Errors
    /// If there is no such pool.
    pub async fn probe(
        &self,
        name: &str,
        address: &TargetAddr,
    ) -> Result<Option<FailedProbe>, DeployError> {
        let pool = self.context.pool(name)?;
        let checks = Checks::new(&pool.config, &self.context.registry.snapshot().config, None);
        Ok(probe_once(&self.context, pool.name(), address, checks).await)
    }

    fn find(&self, pool: &str, id: Option<&str>) -> Result<watch::Sender<Progress>, DeployError> {
        let latest = self.latest().get(pool).cloned();
        let same = latest.filter(|progress| id.is_none_or(|id| progress.borrow().view.id == id));
        same.ok_or(DeployError::NoDeployment)
    }

    fn latest(&self) -> MutexGuard<'_, HashMap<PoolName, watch::Sender<Progress>>> {
        self.latest.lock()
    }
}

impl std::fmt::Debug for Deployer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Deployer")
    }
}
