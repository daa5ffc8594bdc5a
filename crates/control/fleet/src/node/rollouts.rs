//! Takes this node through the deployments that any node coordinates.
//!
//! Each one is an ordinary deployment with `hold`, whose last hold is never released: the node switches
//! when the document says so. If the rollout vanishes instead, or etcd does, it is cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::{DeploymentState, EditDeployment};
use evenkeel_deploy::DeployError;
use tokio::time::timeout;

use super::Node;
use crate::records::{Rollout, RolloutProgress};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// This bounds the size of a report.
const MAX_REPORTED_PROBES: usize = 5;

/// A rollout that this node has joined.
struct Joined {
    id: String,
    /// The `id` of its own deployment.
    local: Result<String, DeployError>,
}

impl Node {
    pub(super) async fn join_rollouts(self: Arc<Self>) {
        let mut changes = self.rollouts.subscribe();
        let mut joined: BTreeMap<String, Joined> = BTreeMap::new();

        while !self.host.is_stopping() {
            let wanted = changes.borrow_and_update().clone();
            let has_ended = |pool: &String, one: &mut Joined| {
                wanted.get(pool).is_none_or(|now| now.id != one.id)
            };
            for (pool, ended) in Vec::from_iter(joined.extract_if(.., has_ended)) {
                // If the document has the switch, that comes first, and the cancellation does nothing.
                self.reconciled().await;
                if let Ok(local) = ended.local {
                    let _ = self.deployer.cancel(&pool, Some(&local)).await;
                }
            }

            let mut progress = BTreeMap::new();
            for (pool, rollout) in &wanted {
                if !joined.contains_key(pool) && !self.has_switched(pool, rollout) {
                    self.reconciled().await;
                    let local =
                        self.deployer.start(pool, &rollout.request).await.map(|view| view.id);
                    joined.insert(pool.clone(), Joined { id: rollout.id.clone(), local });
                }
                if let Some(own) = joined.get(pool) {
                    progress.insert(pool.clone(), self.advance(pool, rollout, own));
                }
            }
            self.set_progress(progress);

            if joined.is_empty() {
                let _ = changes.changed().await;
            } else {
                let _ = timeout(POLL_INTERVAL, changes.changed()).await;
            }
        }
    }

    fn has_switched(&self, pool: &str, rollout: &Rollout) -> bool {
        let document = self.document().unwrap_or_default();
        document.deployments.get(pool).is_some_and(|deployed| deployed.id == rollout.id)
    }

    fn advance(&self, pool: &str, rollout: &Rollout, own: &Joined) -> RolloutProgress {
        let failed = |error: &DeployError| RolloutProgress {
            id: rollout.id.clone(),
            state: DeploymentState::Failed,
            reason: Some(error.reason().to_string()),
            message: error.to_string(),
            probes: Vec::new(),
            canary_requests: 0,
            canary: None,
        };
        let id = match &own.local {
            Ok(id) => id.clone(),
            Err(error) => return failed(error),
        };

        // Without this contact, the deployment ends by itself.
        let is_connected = self.state().store_error.is_none();
        let proceed = rollout.is_released.then_some(DeploymentState::Ready);
        let view = match is_connected {
            true => self.deployer.proceed(pool, &EditDeployment { id, proceed }),
            false => self.deployer.show(pool),
        };

        let canary = self.deployer.canary(pool);
        match view {
            Ok(view) => RolloutProgress {
                id: rollout.id.clone(),
                state: view.state,
                reason: view.reason,
                message: view.message,
                probes: view.probes.into_iter().take(MAX_REPORTED_PROBES).collect(),
                canary_requests: canary.as_ref().map_or(0, |traffic| traffic.new.requests),
                canary,
            },
            Err(error) => failed(&error),
        }
    }

    /// A new state is reported at once, and new figures with the next heartbeat.
    fn set_progress(&self, progress: BTreeMap<String, RolloutProgress>) {
        let states = |all: &BTreeMap<String, RolloutProgress>| {
            Vec::from_iter(all.values().map(|one| (one.id.clone(), one.state)))
        };

        let mut state = self.state();
        if states(&state.progress) != states(&progress) {
            self.report_changed.notify_one();
        }
        state.progress = progress;
    }
}
