//! What the admin API can ask of a node.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use evenkeel_admin::{
    ApiRejection, ChangeOptions, ControlFuture, FleetControl, RouteLocator, SharedEdit,
};
use evenkeel_admin_api::{
    Fleet, FleetChange, FleetChangeState, FleetConfig, FleetNode, FleetStatus, FleetTraffic, Plan,
};
use evenkeel_config::edit::RouteChange;
use evenkeel_types::Reason;
use tokio::time::timeout;

use super::changes::state_of;
use super::reconcile::is_shared;
use super::{Node, members, proposals};
use crate::error::{ETCD_FULL, StoreError};
use crate::store::Member;

/// The command line waits five seconds for a read.
const SHOW_TIMEOUT: Duration = Duration::from_millis(3_500);

impl Node {
    /// Fails unless a change could be stored now.
    ///
    /// # Errors
    /// Why it could not.
    pub async fn check_store(&self) -> Result<(), ApiRejection> {
        self.draft(String::new()).await.map(drop)
    }

    /// All nodes and the change in trial, or only this node and why the others are unknown.
    async fn read_fleet(&self) -> (BTreeMap<String, Member>, Option<FleetChange>, Option<String>) {
        let mut error = self.state().store_error.clone();
        if error.is_none() && !self.is_read_only() {
            let reading =
                async { Ok::<_, StoreError>((self.store.members().await?, self.sync().await?)) };

            match timeout(SHOW_TIMEOUT, reading).await {
                Ok(Ok((members, shared))) => {
                    self.set_members(members.clone());
                    let in_trial =
                        shared.proposal.filter(|one| one.state == FleetChangeState::Trial);
                    return (members, in_trial.as_ref().map(proposals::view), None);
                }
                Ok(Err(failure)) => error = Some(failure.to_string()),
                Err(_) => error = Some("etcd did not respond in time".to_owned()),
            }
        }

        let own = Member { lease: Some(String::new()), report: self.report() };
        ([(self.name.clone(), own)].into(), None, error)
    }
}

impl FleetControl for Node {
    fn status(&self) -> FleetStatus {
        let state = self.state();
        let displaced = state.alias.as_ref().map(|alias| {
            format!(
                "Another process is also called {}, so this one is listed as {alias}; give each node its own `fleet.node`",
                self.name
            )
        });

        let mut warnings = Vec::from_iter(displaced);
        warnings.extend(state.copy_error.clone());
        if self.store.etcd.is_full() {
            warnings.push(ETCD_FULL.to_owned());
        }
        if state.store_error.is_none() {
            warnings.extend(members::unreachable_warnings(&state.others));
            if self.current_settings().peer_channel.is_some() {
                warnings.extend(state.peers.warnings(&state.others));
            }
        }

        FleetStatus {
            name: self.settings.name.clone(),
            node: self.name.clone(),
            read_only: self.is_read_only(),
            revision: state.document.as_ref().map_or(0, |document| document.revision),
            store_error: state.store_error.clone(),
            rejection: state
                .rejection
                .clone()
                .or_else(|| Some(state.withdrawn.as_ref()?.why.clone())),
            warnings,
        }
    }

    fn show(&self) -> ControlFuture<'_, Fleet> {
        Box::pin(async {
            let (members, change, store_error) = self.read_fleet().await;
            let written_ms = self.document().unwrap_or_default().written_ms;

            let mut traffic = FleetTraffic::default();
            let mut nodes = Vec::new();
            for (name, member) in members {
                let state = state_of(&member, written_ms);
                let Member { lease, report } = member;

                // The last figures of an unreachable node say nothing about the present.
                let own = if lease.is_some() { report.traffic } else { FleetTraffic::default() };
                traffic.requests = traffic.requests.saturating_add(own.requests);
                traffic.errors = traffic.errors.saturating_add(own.errors);
                traffic.connections = traffic.connections.saturating_add(own.connections);

                let (version, revision) = (report.release, report.revision);
                let (rejection, busy) = (report.rejection, report.busy);
                nodes.push(FleetNode {
                    name,
                    version,
                    state,
                    revision,
                    rejection,
                    traffic: own,
                    busy,
                    problems: if lease.is_some() { report.problems } else { Vec::new() },
                });
            }
            Ok(Fleet {
                status: FleetStatus { store_error, ..self.status() },
                nodes,
                traffic,
                change,
            })
        })
    }

    fn config(&self) -> ControlFuture<'_, FleetConfig> {
        Box::pin(async {
            // Without the store, the node's copy is the best that is known.
            if !self.is_read_only() && self.state().store_error.is_none() {
                let _ = timeout(SHOW_TIMEOUT, self.sync()).await;
            }

            let document = self.document().unwrap_or_default();
            Ok(FleetConfig { revision: document.revision, config: document.config.clone() })
        })
    }

    fn propose(&self, text: String, options: ChangeOptions) -> ControlFuture<'_, FleetChange> {
        Box::pin(self.propose_text(text, options))
    }

    fn change(&self, id: String) -> ControlFuture<'_, FleetChange> {
        Box::pin(self.state_of_change(id))
    }

    fn forget(&self, node: String) -> ControlFuture<'_, ()> {
        Box::pin(async move {
            self.check_store().await?;
            match self.store.members().await?.get(&node) {
                Some(Member { lease: None, .. }) => {
                    self.store.delete_report(&node).await?;
                    self.state().others.remove(&node);
                    Ok(())
                }
                Some(_) => {
                    let message =
                        format!("node {node} is running; it leaves the list when it is stopped");
                    Err(ApiRejection::new(Reason::BadInput, message))
                }
                None if self.store.stopped().await?.contains_key(&node) => {
                    Ok(self.store.delete_stopped(&node).await?)
                }
                None => {
                    Err(ApiRejection::new(Reason::NotFound, format!("there is no node {node:?}")))
                }
            }
        })
    }

    fn shares_pool(&self, pool: &str) -> bool {
        let snapshot = self.registry.snapshot();
        let base = &snapshot.base;
        !self.is_read_only() && base.pool(pool).is_some_and(|pool| is_shared(base, &pool.name))
    }

    fn edit_pool<'c>(&'c self, pool: &'c str, edit: SharedEdit) -> ControlFuture<'c, ()> {
        Box::pin(self.change_pool(pool, edit))
    }

    fn change_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> ControlFuture<'_, Option<Plan>> {
        Box::pin(self.propose_route(place, change))
    }

    fn revisions(&self) -> ControlFuture<'_, Vec<(SystemTime, Vec<String>)>> {
        Box::pin(async {
            let current = self.sync().await?.document.unwrap_or_default();
            let until = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));

            let all = self.store.history(&current).await?.into_iter();
            Ok(all
                .map(|one| (until(one.until_ms).unwrap_or(SystemTime::UNIX_EPOCH), one.changes))
                .collect())
        })
    }

    fn revision_text(&self, steps: usize) -> ControlFuture<'_, String> {
        Box::pin(async move {
            let current = self.sync().await?.document.unwrap_or_default();
            Ok(self.earlier(&current, steps).await?.config)
        })
    }

    fn rollback(&self, steps: usize, dry_run: bool) -> ControlFuture<'_, Plan> {
        Box::pin(self.roll_back(steps, dry_run))
    }
}
