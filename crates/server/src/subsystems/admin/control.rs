//! The operations that the admin API can perform on the balancer.

mod files;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use evenkeel_admin::{
    ApiRejection, BoundPlan, ConnectionSelector, ControlFuture, DeploymentCommand, EditMode,
    ExplainError, FileEdit, FileStatus, FleetControl, ProcessControl, ProcessInfo, ReloadMode,
    RouteLocator, SavedEdit, SharedEdit, StoredFiles,
};
use evenkeel_admin_api::{
    Connection, Deployment, Explain, Explanation, FailedProbe, OldProcess, OtherNode, Plan, Purged,
    Resumed,
};
use evenkeel_cache::{Purge, PurgeKind};
use evenkeel_config::edit::{RouteChange, RouteKeys};
use evenkeel_config::{Change, Check, Config, Hints, certificate_errors, effective_config};
use evenkeel_deploy::{DeployError, Deployer};
use evenkeel_fleet::{Node, deploy_rejection};
use evenkeel_history::History;
use evenkeel_peer_sync::purge::PurgeOutcome;
use evenkeel_state::{PoolEdit, Snapshot};
use evenkeel_types::{Reason, TargetAddr};
use parking_lot::Mutex;

use crate::balancer::{Balancer, Reloaded};
use crate::config::edit_route::{self, EditedConfig};
use crate::config::file_watcher::run_in_background;
use crate::config::loader::{reload_text, with_shared_of};
use crate::config::plan;
use crate::config::reload_error::{ReloadError, no_thread};
use crate::config::rollback;
use crate::config::save::save;
use crate::config::warnings;
use crate::explain::explain_with;
use crate::process::seed::seed;
use crate::subsystems::orders::OrderStore;
use crate::upgrade::spawn::replace_process;

#[derive(Debug, Clone)]
pub(super) struct BalancerControl {
    pub(super) balancer: Arc<Balancer>,
    pub(super) deployer: Arc<Deployer>,
    pub(super) fleet: Option<Arc<Node>>,
    pub(super) orders: Arc<OrderStore>,
    /// The configuration that was printed last, and its etag.
    pub(super) last_etag: Arc<Mutex<(Weak<Config>, String)>>,
}

impl BalancerControl {
    /// The fleet, if changes of this pool go through its store.
    fn fleet_of(&self, pool: &str) -> Option<&Arc<Node>> {
        self.fleet.as_ref().filter(|fleet| fleet.shares_pool(pool))
    }

    /// Rejects what would make this node differ from its fleet.
    fn reject_in_fleet(&self, advice: &str) -> Result<(), ApiRejection> {
        if self.fleet.as_ref().is_some_and(|fleet| !fleet.is_read_only()) {
            return Err(in_fleet(advice));
        }
        Ok(())
    }

    /// An earlier configuration is stored as a whole, so it would make the shared part the node's own.
    fn reject_with_shared_part(&self, advice: &str) -> Result<(), ApiRejection> {
        self.fleet.as_ref().map_or(Ok(()), |_| Err(in_fleet(advice)))
    }

    /// The connected nodes that may still use these targets.
    fn other_users(&self, old: &[String]) -> Vec<OtherNode> {
        let compared = self.balancer.drift.users_of(old);
        let (connected, expected) = self.balancer.peers.counts();
        let has_unknown = compared.len() < connected.max(expected);

        let known =
            compared.into_iter().map(|(node, targets)| OtherNode { node: Some(node), targets });
        let unknown = has_unknown.then(|| OtherNode { node: None, targets: old.to_vec() });
        known.chain(unknown).filter(|other| !other.targets.is_empty()).collect()
    }

    /// The text of a configuration, and its etag. With thousands of sites, printing would delay probes.
    async fn print(&self, config: &Arc<Config>) -> Result<(String, String), ApiRejection> {
        let printed = Arc::clone(config);
        let print = move || {
            let text = evenkeel_config::to_toml(&printed);
            let etag = format!("{:016x}", evenkeel_balance::hash_bytes(text.as_bytes()));
            (text, etag)
        };
        let (text, etag) = run_in_background(print).await.ok_or_else(no_thread)?;

        *self.last_etag.lock() = (Arc::downgrade(config), etag.clone());
        Ok((text, etag))
    }

    async fn etag_of(&self, config: &Arc<Config>) -> Result<String, ApiRejection> {
        let (printed, etag) = self.last_etag.lock().clone();
        if printed.ptr_eq(&Arc::downgrade(config)) {
            return Ok(etag);
        }
        Ok(self.print(config).await?.1)
    }

    /// What applying a configuration has changed.
    async fn applied_plan(&self, before: &Snapshot, changes: &[Change], hints: &Hints) -> Plan {
        let mut warnings = warnings::of_change(before, &self.balancer.registry).await;
        warnings.extend(plan::mount_warnings(&self.balancer).await);
        Plan {
            warnings,
            rollback_in_s: self.balancer.revisions().rollback_in_s(),
            ..plan::of_changes(changes, hints)
        }
    }
}

fn in_fleet(advice: &str) -> ApiRejection {
    ApiRejection::new(Reason::BadInput, format!("this is a node of a fleet; {advice}"))
}

impl ProcessControl for BalancerControl {
    fn history(&self) -> Option<&Arc<History>> {
        Some(&self.balancer.history)
    }

    fn reload(&self, how: ReloadMode) -> ControlFuture<'_, Plan> {
        Box::pin(async move {
            let before = self.balancer.registry.snapshot();
            let Reloaded { changes, hints, faults } = match how {
                ReloadMode::Now => self.balancer.reload().await?,
                ReloadMode::DryRun => {
                    let file = self.balancer.load().await?;
                    return plan::dry_run(&self.balancer, &file.config, &file.hints).await;
                }
                ReloadMode::UntilConfirmed(time) => {
                    self.reject_with_shared_part("reload it without --confirm")?;

                    // Spawn a task, so that the rollback timer is set even if the reload closes the
                    // caller's connection.
                    let task = tokio::spawn(rollback::reload_until_confirmed(
                        Arc::clone(&self.balancer),
                        time,
                    ));
                    task.await.map_err(|_| {
                        ApiRejection::new(Reason::Internal, "an internal error; see the log")
                    })??
                }
            };
            let plan = self.applied_plan(&before, &changes, &hints).await;
            let config = Arc::clone(&self.balancer.registry.snapshot().config);
            let certificate_errors = certificate_errors(&config, &hints);
            let file_faults = (!certificate_errors.is_empty()).then_some(faults);
            Ok(Plan { certificate_errors, file_faults, ..plan })
        })
    }

    fn confirm(&self) -> ControlFuture<'_, bool> {
        Box::pin(async move {
            let was_pending = self.balancer.revisions().confirm().is_some();
            self.balancer.store_rollback().await;
            Ok(was_pending)
        })
    }

    fn revisions(&self) -> Vec<(SystemTime, Vec<String>)> {
        self.balancer
            .revisions()
            .earlier
            .iter()
            .map(|kept| (kept.until, kept.changes.clone()))
            .collect()
    }

    fn revision_text(&self, steps: usize) -> ControlFuture<'_, Option<String>> {
        Box::pin(rollback::earlier_text(&self.balancer, steps))
    }

    fn rollback(&self, steps: usize, dry_run: bool) -> ControlFuture<'_, Plan> {
        Box::pin(async move {
            self.reject_with_shared_part("publish the earlier configuration at its URL")?;

            let config = rollback::earlier(&self.balancer, steps).await?;
            if let Some(program) = new_program(&self.balancer.registry.snapshot().base, &config) {
                return Err(ApiRejection::new(Reason::BadConfig, program_not_allowed(program)));
            }
            if dry_run {
                return plan::dry_run(&self.balancer, &config, &Hints::default()).await;
            }
            let before = self.balancer.registry.snapshot();
            let changes = self.balancer.roll_back(config).await?;
            self.balancer
                .revisions()
                .returned_to(&self.balancer.registry.snapshot().running_config());
            Ok(self.applied_plan(&before, &changes, &Hints::default()).await)
        })
    }

    fn upgrade(&self) -> ControlFuture<'_, u32> {
        Box::pin(async move {
            let replaced = replace_process(&self.balancer).await;
            replaced.map_err(|error| {
                let message = format!("this process keeps serving: {}", error.summary);
                let problems = error.problems;
                ApiRejection { problems, ..ApiRejection::new(Reason::UpgradeFailed, message) }
            })
        })
    }

    fn replace(
        &self,
        text: String,
        if_match: Option<String>,
        dry_run: bool,
    ) -> ControlFuture<'_, Plan> {
        Box::pin(async move {
            if let Some(etag) = if_match
                && etag != self.config_etag().await?
            {
                let message = "the configuration has changed since it was read; read it again";
                return Err(ApiRejection::new(Reason::Conflict, message));
            }
            if !dry_run {
                self.reject_in_fleet(
                    "change it with `evenkeel fleet apply`, or reload its own file",
                )?;
            }

            let path = self.balancer.file.clone().unwrap_or_else(|| PathBuf::from("config"));
            let now = self.balancer.registry.snapshot().running_config();
            let running = Arc::clone(&now);
            let load =
                move || with_shared_of(reload_text(&text, &path, &running)?, &path, &running);
            let loaded = run_in_background(load).await.ok_or_else(no_thread)?;
            let (config, hints) =
                loaded.map_err(|error| ApiRejection::from(ReloadError::from(error)))?;
            let only_in_file = new_program(&now, &config).map(program_not_allowed);
            if dry_run {
                // The caller may intend to write the text to the file, so this is only a hint.
                let mut plan = plan::dry_run(&self.balancer, &config, &hints).await?;
                plan.hints.extend(only_in_file);
                return Ok(plan);
            }
            if let Some(message) = only_in_file {
                return Err(ApiRejection::new(Reason::BadConfig, message));
            }
            let before = self.balancer.registry.snapshot();
            let changes = self.balancer.apply(config).await?;
            Ok(self.applied_plan(&before, &changes, &hints).await)
        })
    }

    fn change_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> ControlFuture<'_, (Plan, Option<RouteKeys>)> {
        Box::pin(async move {
            let now = self.balancer.registry.snapshot().running_config();
            let path = self.balancer.file.clone().unwrap_or_else(|| PathBuf::from("config"));
            // With ten thousand routes, checking them takes a while.
            let edited =
                run_in_background(move || edit_route::edit(&now, &path, &place, change)).await;
            let EditedConfig { config, keys, hints } = edited.ok_or_else(no_thread)??;
            let before = self.balancer.registry.snapshot();
            let changes = self.balancer.apply(config).await.map_err(ApiRejection::from)?;
            Ok((
                Plan { hints, ..self.applied_plan(&before, &changes, &Hints::default()).await },
                keys,
            ))
        })
    }

    fn config(&self) -> ControlFuture<'_, (String, String)> {
        Box::pin(async { self.print(&self.balancer.registry.snapshot().base).await })
    }

    fn config_etag(&self) -> ControlFuture<'_, String> {
        Box::pin(async { self.etag_of(&self.balancer.registry.snapshot().base).await })
    }

    fn save(&self, edit: SavedEdit) -> ControlFuture<'_, ()> {
        Box::pin(async move {
            // Writing them to the file would end the deployment.
            if let SavedEdit::Add { pool, .. }
            | SavedEdit::Remove { pool, .. }
            | SavedEdit::Set { pool, .. } = &edit
                && self.balancer.registry.snapshot().deployed.contains_key(pool)
            {
                return self.deployer.store().await.map_err(|error| deploy_rejection(&error));
            }

            let Some(path) = &self.balancer.file else {
                return Err(ApiRejection::new(
                    Reason::SaveFailed,
                    "the change is in effect, but the process has no configuration file",
                ));
            };
            let save_failed = |cause: String| {
                ApiRejection::new(
                    Reason::SaveFailed,
                    format!("the change is in effect, but was not saved: {cause}"),
                )
            };
            let path = path.clone();
            let running = self.balancer.registry.snapshot().running_config();
            let saved = run_in_background(move || save(&path, &edit, &running)).await;
            let saved =
                saved.ok_or_else(|| save_failed("no thread could be started".to_owned()))?;
            // Earlier changes may still be unsaved.
            if let Some(file) = saved.map_err(|error| save_failed(error.to_string()))? {
                let saved = effective_config(&self.balancer.registry.snapshot().config, &file);
                self.balancer.file_state().set_saved(Arc::new(saved));
                self.balancer.store_rollback().await;
            }
            Ok(())
        })
    }

    fn config_files(&self) -> ControlFuture<'_, StoredFiles> {
        Box::pin(self.read_files())
    }

    fn edit_file(&self, edit: FileEdit, mode: EditMode) -> ControlFuture<'_, BoundPlan> {
        Box::pin(async move {
            let EditMode::Save(digest) = mode else {
                return self.plan_file_edit(&edit).await;
            };

            // In a task, so that a caller that goes away cannot leave the file written but not applied.
            let task = tokio::spawn(self.clone().apply_file_edit(edit, digest));
            task.await.map_err(|_| {
                ApiRejection::new(Reason::Internal, "an internal error; see the log")
            })?
        })
    }

    fn deployment<'c>(
        &'c self,
        pool: &'c str,
        command: DeploymentCommand,
    ) -> ControlFuture<'c, Deployment> {
        Box::pin(async move {
            if let Some(fleet) = self.fleet_of(pool)
                && let Some(deployment) = fleet.deployment(pool, &command).await?
            {
                return Ok(deployment);
            }

            let result = match command {
                DeploymentCommand::Start(new) => self.deployer.start(pool, &new).await,
                DeploymentCommand::Show => self.deployer.show(pool),
                DeploymentCommand::Proceed(edit) => self.deployer.proceed(pool, &edit),
                DeploymentCommand::Cancel(id) => self.deployer.cancel(pool, id.as_deref()).await,
            };

            let mut deployment = result.map_err(|error| deploy_rejection(&error))?;
            deployment.other_nodes = self.other_users(&deployment.old_targets);
            Ok(deployment)
        })
    }

    fn resume<'c>(&'c self, pool: &'c str, timeout_ms: Option<u32>) -> ControlFuture<'c, Resumed> {
        let deployer = Arc::clone(&self.deployer);
        let fleet = self.fleet_of(pool).cloned();
        let pool = pool.to_owned();

        // In a task, so that the pool does not stay paused if the caller goes away.
        let task = tokio::spawn(async move {
            let Some(fleet) = fleet else {
                return deployer
                    .resume(&pool, timeout_ms)
                    .await
                    .map_err(|error| deploy_rejection(&error));
            };

            fleet.check_store().await?;
            let ready = deployer.wait_to_resume(&pool, timeout_ms).await;
            let resumed = ready.map_err(|error| deploy_rejection(&error))?;

            let edit = PoolEdit { pause_s: Some(0), ..PoolEdit::default() };
            fleet.edit_pool(&pool, SharedEdit::State(edit)).await.map(|()| resumed)
        });
        Box::pin(async {
            task.await.unwrap_or_else(|_| Err(deploy_rejection(&DeployError::Stopping)))
        })
    }

    fn probe<'c>(
        &'c self,
        pool: &'c str,
        target: &'c TargetAddr,
    ) -> ControlFuture<'c, Option<FailedProbe>> {
        Box::pin(async {
            self.deployer.probe(pool, target).await.map_err(|error| deploy_rejection(&error))
        })
    }

    fn store_orders(&self) -> ControlFuture<'_, ()> {
        Box::pin(async {
            let stored = self.orders.flush().await;
            stored.map_err(|error| ApiRejection::new(Reason::SaveFailed, error.to_string()))
        })
    }

    fn storage_error(&self) -> Option<String> {
        self.orders.last_error()
    }

    fn explain(&self, request: &Explain) -> Result<Explanation, ExplainError> {
        explain_with(&self.balancer.registry, &self.balancer.bound(), seed(), request)
    }

    fn bound_addrs(&self) -> Vec<(String, Vec<String>)> {
        self.balancer.addresses().into_iter().collect()
    }

    fn purge_cache(&self, purge: Purge) -> ControlFuture<'_, Purged> {
        Box::pin(async move {
            let also_on_disk = purge.kind() != PurgeKind::Url
                && self.balancer.registry.cache().second_level().is_some();
            let PurgeOutcome { removed, confirmed, late } = self.balancer.purger.purge(purge).await;

            // A connected node without the topic runs a release that has no cache.
            let (connected, expected) = self.balancer.peers.counts();
            let unconfirmed_nodes = late + expected.saturating_sub(connected);
            Ok(Purged { removed, also_on_disk, confirmed_nodes: confirmed, unconfirmed_nodes })
        })
    }

    fn fleet(&self) -> Option<&dyn FleetControl> {
        self.fleet.as_deref().map(|node| node as _)
    }

    fn node_differences(&self) -> BTreeMap<String, Vec<String>> {
        self.balancer.drift.differences()
    }

    fn file_status(&self) -> FileStatus {
        if self.balancer.file.is_none() {
            return FileStatus::default();
        }
        self.balancer.file_state().status(&self.balancer.registry.snapshot().base)
    }

    fn saved_config(&self) -> Option<Arc<evenkeel_config::Config>> {
        self.balancer.file.as_ref().map(|_| self.balancer.file_state().saved())
    }

    fn is_replaced(&self) -> bool {
        self.balancer.new_process_id().is_some()
    }

    fn old_processes(&self) -> Vec<OldProcess> {
        self.balancer.old_processes.list()
    }

    fn sync_old_processes(&self) -> ControlFuture<'_, ()> {
        Box::pin(async {
            self.balancer.old_processes.sync().await;
            Ok(())
        })
    }

    fn old_connections(&self, limit: usize) -> ControlFuture<'_, Vec<Connection>> {
        Box::pin(async move { Ok(self.balancer.old_processes.connections(limit).await) })
    }

    fn close_old_connections<'c>(
        &'c self,
        which: ConnectionSelector<'c>,
    ) -> ControlFuture<'c, usize> {
        Box::pin(async move {
            let closed = self.balancer.old_processes.close(which).await;
            closed.map_err(|error| ApiRejection::new(Reason::Overloaded, error.to_string()))
        })
    }

    fn process_info(&self) -> ProcessInfo {
        let draining = self.balancer.draining.load(Relaxed);
        ProcessInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            started: self.balancer.started,
            workers: self.balancer.workers,
            config_file: self.balancer.file.clone(),
            rollback_in_s: self.balancer.revisions().rollback_in_s(),
            draining,
            ready: !draining
                && self.balancer.registry.sources().awaited_source().is_none()
                && !self.balancer.registry.awaits_sessions(),
        }
    }
}

/// Finds a program that only the new configuration would run. Access to the API must not allow
/// running arbitrary programs.
fn new_program<'c>(now: &Config, new: &'c Config) -> Option<&'c str> {
    let known: Vec<_> = programs(now).collect();
    programs(new).find(|command| !known.contains(command))?.first().map(String::as_str)
}

fn program_not_allowed(program: &str) -> String {
    format!("a program ({program:?}) can only be configured in the file")
}

fn programs(config: &Config) -> impl Iterator<Item = &Vec<String>> {
    let health = config.pools.iter().filter_map(|pool| pool.health.as_ref());
    let probes =
        health.flat_map(|health| &health.probes).filter_map(|request| match &request.check {
            Check::Exec { command } => Some(command),
            _ => None,
        });
    let of_routers = config.routers.iter().flat_map(|router| [&router.check, &router.on_change]);
    let of_issuers = config.issuers.iter().filter_map(|issuer| Some(&issuer.dns.as_ref()?.command));
    let sleeping = config.pools.iter().filter_map(|pool| pool.sleep.as_deref());
    let of_sleep = sleeping.flat_map(|sleep| [&sleep.start, &sleep.stop]);
    probes.chain(of_routers.chain(of_issuers).chain(of_sleep).filter(|command| !command.is_empty()))
}
