//! Leads a deployment that all nodes go through, on the node that was asked.
//!
//! It waits until the slowest node is ready, releases the canary, and then writes the switch to the
//! document. The rollout has this node's lease, so the others cancel it if this node dies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::{ApiRejection, DeploymentCommand};
use evenkeel_admin_api::{
    Deployment, DeploymentState, EditDeployment, FailedProbe, FleetNodeState, NewDeployment,
};
use evenkeel_config::Target;
use evenkeel_deploy::{CLIENT_TIMEOUT, DEFAULT_MIN_REQUESTS, DeployError, pool_warnings};
use evenkeel_state::{DeployedTargets, PoolIdentity};
use evenkeel_types::Reason;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::changes::{MAX_ATTEMPTS, state_of};
use super::{Node, describe, new_id};
use crate::document::Deployed;
use crate::error::StoreError;
use crate::records::{Rollout, RolloutProgress};
use crate::store::Member;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long etcd, or the report of a running node, may be missing. It is longer than a lease.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(14);

/// What a coordinator and its client tell each other.
pub(super) struct Coordination {
    view: Deployment,
    /// The last state that the client has allowed it to leave.
    released: DeploymentState,
    /// `None` without `hold`.
    last_contact: Option<Instant>,
    is_cancelled: bool,
}

struct Coordinator {
    node: Arc<Node>,
    pool: String,
    lease: String,
    rollout: Rollout,
    targets: Vec<Target>,
    /// For all nodes together.
    min_requests: u64,
    shared: watch::Sender<Coordination>,
}

/// Why a deployment does not switch.
struct Failure {
    reason: String,
    message: String,
    probes: Vec<FailedProbe>,
}

impl Failure {
    fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason: reason.to_string(), message: message.into(), probes: Vec::new() }
    }
}

impl From<ApiRejection> for Failure {
    fn from(rejection: ApiRejection) -> Self {
        Self::new(rejection.reason, describe(&rejection))
    }
}

impl Node {
    /// Acts on the deployment of a shared pool; `None` if this node has not coordinated one, so that
    /// the command concerns its own part in another node's.
    ///
    /// # Errors
    /// If the command is invalid, or the store cannot be used.
    pub async fn deployment(
        self: &Arc<Self>,
        pool: &str,
        command: &DeploymentCommand,
    ) -> Result<Option<Deployment>, ApiRejection> {
        if let DeploymentCommand::Start(new) = command {
            return self.start_rollout(pool, new).await.map(Some);
        }

        let Some(shared) = self.state().coordinated.get(pool).cloned() else { return Ok(None) };
        let own_id = shared.borrow().view.id.clone();
        let is_replaced = self.rollouts.borrow().get(pool).is_some_and(|now| now.id != own_id);

        match command {
            DeploymentCommand::Proceed(edit) if edit.id == own_id => {
                self.proceed(pool, &shared, edit).await?;
            }
            DeploymentCommand::Cancel(id)
                if id.as_ref().map_or(!is_replaced, |id| *id == own_id) =>
            {
                shared.send_modify(|now| now.is_cancelled = true);
                // It cannot fail while this function has a sender.
                let _ = shared.subscribe().wait_for(|now| !now.view.state.is_in_progress()).await;
            }
            DeploymentCommand::Show if !is_replaced => {}
            _ => return Ok(None),
        }

        let mut view = shared.borrow().view.clone();
        view.warnings = pool_warnings(&self.registry.snapshot(), pool);
        if view.state == DeploymentState::Draining {
            view.other_nodes = self.stopped_users(&view.old_targets).await;
            for name in view.other_nodes.iter().filter_map(|other| other.node.as_ref()) {
                view.warnings.push(format!(
                    "node {name} was stopped, and uses the old targets if it has started again without \
                     etcd; if it has gone for good, run `evenkeel fleet forget {name}`"
                ));
            }

            if self.are_unused(pool, &view.old_targets).await {
                view.state = DeploymentState::Done;
            }
        }
        Ok(Some(view))
    }

    async fn start_rollout(
        self: &Arc<Self>,
        pool: &str,
        new: &NewDeployment,
    ) -> Result<Deployment, ApiRejection> {
        let draft = self.draft(new_id()).await?;
        let targets = self.deployer.check(pool, new).map_err(|error| deploy_rejection(&error))?;
        let busy = |other: &Rollout| {
            deploy_rejection(&DeployError::InProgress(other.request.targets.join(", ")))
        };
        if let Some(other) = draft.read.rollouts.get(pool) {
            return Err(busy(other));
        }

        // A node may have no traffic, so the requests of all nodes are added up.
        let mut request = NewDeployment { hold: true, ..new.clone() };
        let min_requests =
            request.canary.as_mut().and_then(|canary| canary.min_requests.replace(0));
        let rollout = Rollout { id: draft.next.id.clone(), request, is_released: false };

        let unregistered = || {
            ApiRejection::new(
                Reason::StoreUnavailable,
                "this node is not registered in etcd yet; try again",
            )
        };
        let lease = self.state().lease.clone().ok_or_else(unregistered)?;
        if !self.store.put_rollout(pool, &rollout, &lease, &draft.read).await? {
            match self.store.read().await?.rollouts.get(pool) {
                Some(stored) if stored.id == rollout.id => {}
                Some(other) => return Err(busy(other)),
                None => return Err(StoreError::Contended.into()),
            }
        }

        let view = self.first_view(pool, &rollout.id, &targets);
        let shared = watch::Sender::new(Coordination {
            view: view.clone(),
            released: if new.hold { DeploymentState::Waiting } else { DeploymentState::Passed },
            last_contact: new.hold.then(Instant::now),
            is_cancelled: false,
        });
        self.state().coordinated.insert(pool.to_owned(), shared.clone());

        let min_requests = min_requests.unwrap_or(DEFAULT_MIN_REQUESTS).into();
        let (node, pool) = (Arc::clone(self), pool.to_owned());
        tokio::spawn(
            Coordinator { node, pool, lease, rollout, targets, min_requests, shared }.run(),
        );
        Ok(view)
    }

    fn first_view(&self, pool: &str, id: &str, targets: &[Target]) -> Deployment {
        let snapshot = self.registry.snapshot();
        let targets: Vec<_> = targets.iter().map(|target| target.address.to_string()).collect();

        let members = snapshot.pools.get(pool).into_iter().flat_map(|pool| &pool.targets);
        let old = members.filter(|one| !one.emergency).map(|one| one.address.to_string());
        Deployment {
            id: id.to_owned(),
            state: DeploymentState::Waiting,
            reason: None,
            message: "for the nodes of the fleet".to_owned(),
            old_targets: old.filter(|address| !targets.contains(address)).collect(),
            targets,
            probes: Vec::new(),
            warnings: pool_warnings(&snapshot, pool),
            other_nodes: Vec::new(),
        }
    }

    async fn proceed(
        &self,
        pool: &str,
        shared: &watch::Sender<Coordination>,
        edit: &EditDeployment,
    ) -> Result<(), ApiRejection> {
        match edit.proceed {
            None | Some(DeploymentState::Ready | DeploymentState::Passed) => {
                shared.send_modify(|now| {
                    now.last_contact = now.last_contact.map(|_| Instant::now());
                    now.released = now.released.max(edit.proceed.unwrap_or(now.released));
                });
                Ok(())
            }
            Some(DeploymentState::Draining) => self.close_old_targets(pool, &edit.id).await,
            Some(_) => {
                let message = "a deployment stops only in `ready`, `passed` and `draining`";
                Err(ApiRejection::new(Reason::BadInput, message).at("proceed"))
            }
        }
    }

    async fn close_old_targets(&self, pool: &str, id: &str) -> Result<(), ApiRejection> {
        let _writing = self.writing.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let mut draft = self.draft(new_id()).await?;
            if let Some(deployed) = draft.next.deployments.get_mut(pool) {
                deployed.closes_old |= deployed.id == id;
            }
            if self.commit(draft).await?.is_some() {
                return Ok(());
            }
        }
        Err(StoreError::Contended.into())
    }

    /// Whether every node is known to have finished with these targets.
    async fn are_unused(&self, pool: &str, addresses: &[String]) -> bool {
        let written_ms = self.document().unwrap_or_default().written_ms;
        let has_finished = |member: &Member| {
            let mut busy = member.report.busy.iter();
            state_of(member, written_ms) == FleetNodeState::Current
                && !busy.any(|one| one.pool == pool && addresses.contains(&one.address))
        };
        self.store.members().await.is_ok_and(|members| members.values().all(has_finished))
    }
}

impl Coordinator {
    async fn run(mut self) {
        let result = match self.wait_for_nodes().await {
            Ok(figures) => self.switch().await.map(|()| figures),
            Err(failure) => Err(failure),
        };
        self.remove_rollout().await;

        self.shared.send_modify(|now| {
            let view = &mut now.view;
            match result {
                Ok(figures) => {
                    view.state = DeploymentState::Draining;
                    view.reason = Some(Reason::Deployed.to_string());
                    view.message = format!("switched to {} {figures}", view.targets.join(", "));
                    view.probes.clear();
                }
                Err(Failure { reason, message, probes }) => {
                    view.state = DeploymentState::Failed;
                    (view.reason, view.message, view.probes) = (Some(reason), message, probes);
                }
            }
        });
    }

    /// Returns a phrase about the nodes once all of them may switch.
    async fn wait_for_nodes(&mut self) -> Result<String, Failure> {
        let has_canary = self.rollout.request.canary.is_some();
        let last_hold = if has_canary { DeploymentState::Passed } else { DeploymentState::Ready };
        let mut last_complete = Instant::now();

        loop {
            sleep(POLL_INTERVAL).await;
            self.check_wanted()?;

            let members = self.node.store.members().await;
            let all =
                match members.map_err(|error| error.to_string()).and_then(|all| self.progress(all))
                {
                    Ok(all) => all,
                    Err(why) if last_complete.elapsed() > SILENCE_TIMEOUT => {
                        return Err(Failure::new(
                            Reason::DeploymentCancelled,
                            format!("did not deploy: {why}"),
                        ));
                    }
                    Err(_) => continue,
                };
            last_complete = Instant::now();

            if let Some((name, failed)) = all.iter().find(|(_, one)| !one.state.is_in_progress()) {
                let reason = failed.reason.clone().unwrap_or_default();
                let message = format!("node {name}: {}", failed.message);
                return Err(Failure { reason, message, probes: failed.probes.clone() });
            }
            let Some((name, slowest)) = all.iter().min_by_key(|(_, one)| one.state) else {
                continue;
            };

            let requests = all.values().map(|one| one.canary_requests).sum();
            if slowest.state == DeploymentState::Passed {
                self.check_requests(requests)?;
            }

            let may_leave = self.shared.borrow().released >= slowest.state;
            if may_leave && slowest.state == last_hold {
                let canary =
                    if has_canary { format!(", after {requests} requests") } else { String::new() };
                return Ok(format!("on all running nodes ({}){canary}", all.len()));
            }
            if may_leave && slowest.state == DeploymentState::Ready && !self.rollout.is_released {
                self.release().await?;
            }

            self.shared.send_modify(|now| {
                now.view.state = slowest.state;
                now.view.message = format!("node {name}: {}", slowest.message);
                now.view.probes.clone_from(&slowest.probes);
            });
        }
    }

    /// That of each running node, or why one of them has none.
    fn progress(
        &self,
        members: BTreeMap<String, Member>,
    ) -> Result<BTreeMap<String, RolloutProgress>, String> {
        let running = members.into_iter().filter(|(_, member)| member.lease.is_some());
        running
            .map(|(name, mut member)| match member.report.rollouts.remove(&self.pool) {
                Some(progress) if progress.id == self.rollout.id => Ok((name, progress)),
                _ => Err(format!("node {name} does not report its progress")),
            })
            .collect()
    }

    fn check_wanted(&self) -> Result<(), Failure> {
        let now = self.shared.borrow();
        let why = if now.is_cancelled {
            "it was cancelled"
        } else if now.last_contact.is_some_and(|at| at.elapsed() > CLIENT_TIMEOUT) {
            "the command that started it has gone"
        } else if self.node.host.is_stopping()
            || self.node.state().lease.as_ref() != Some(&self.lease)
        {
            "this node has stopped, or lost its lease in etcd"
        } else {
            return Ok(());
        };
        Err(Failure::new(Reason::DeploymentCancelled, format!("did not deploy: {why}")))
    }

    fn check_requests(&self, requests: u64) -> Result<(), Failure> {
        if requests >= self.min_requests {
            return Ok(());
        }

        let message = format!(
            "rolled back: too few requests to compare: {requests} on all nodes, and {} are needed; \
             raise the share or the time, or lower --min-requests",
            self.min_requests
        );
        Err(Failure::new(Reason::CanaryTooFewRequests, message))
    }

    async fn release(&mut self) -> Result<(), ApiRejection> {
        let store = &self.node.store;
        let read = store.read().await?;

        if read.rollouts.get(&self.pool).is_some_and(|stored| stored.id == self.rollout.id) {
            let released = Rollout { is_released: true, ..self.rollout.clone() };
            self.rollout.is_released =
                store.put_rollout(&self.pool, &released, &self.lease, &read).await?;
        }
        Ok(())
    }

    async fn switch(&self) -> Result<(), Failure> {
        let node = &self.node;
        let _writing = node.writing.lock().await;

        for _ in 0..MAX_ATTEMPTS {
            let mut draft = node.draft(new_id()).await?;
            let is_switched =
                draft.base.deployments.get(&self.pool).is_some_and(|one| one.id == self.rollout.id);
            if is_switched {
                return Ok(());
            }

            // This node may be trying another configuration.
            let (config, _) = node.host.load(Some(&draft.base.config)).await?;
            let gone =
                || Failure::new(Reason::DeploymentCancelled, "the pool was removed meanwhile");
            let pool = config.pool(&self.pool).ok_or_else(gone)?;

            let targets = DeployedTargets {
                identity: PoolIdentity::of(&config, pool),
                configured: pool.targets.clone(),
                targets: self.targets.clone(),
            };
            let deployed = Deployed { id: self.rollout.id.clone(), closes_old: false, targets };
            draft.next.deployments.insert(self.pool.clone(), deployed);
            draft.next.edit_pool(&self.pool, |state| state.targets.clear());

            if let Some(document) = node.commit(draft).await? {
                node.confirm(document.written_ms).await;
                return Ok(());
            }
        }
        Err(ApiRejection::from(StoreError::Contended).into())
    }

    /// If this fails, the rollout would block the pool for as long as the lease lasts. So it is
    /// repeated in the background.
    async fn remove_rollout(&self) {
        let (node, pool, id) = (Arc::clone(&self.node), self.pool.clone(), self.rollout.id.clone());
        let removal = tokio::spawn(async move {
            let remove = async || -> Result<(), StoreError> {
                if node
                    .store
                    .read()
                    .await?
                    .rollouts
                    .get(&pool)
                    .is_some_and(|stored| stored.id == id)
                {
                    node.store.delete_rollout(&pool).await?;
                }
                Ok(())
            };
            while remove().await.is_err() && !node.host.is_stopping() {
                sleep(Duration::from_secs(1)).await;
            }
        });
        let _ = tokio::time::timeout(Duration::from_secs(3), removal).await;
    }
}

/// The response of the API to an error of a deployment.
pub fn deploy_rejection(error: &DeployError) -> ApiRejection {
    let rejection = ApiRejection::new(error.reason(), error.to_string());
    match error {
        DeployError::Invalid { at, .. } => rejection.at(*at),
        _ => rejection,
    }
}
