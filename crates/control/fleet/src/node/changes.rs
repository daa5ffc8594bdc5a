//! Changes the shared document: reads it, edits it, and writes it unless another node was faster.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::{ApiRejection, SavedEdit, SharedEdit};
use evenkeel_admin_api::{FleetNodeState, Plan};
use evenkeel_config::{Config, diff};
use evenkeel_state::{AdminState, RegistryError, TargetOrigin, substitute_deployed};
use evenkeel_types::{Reason, TargetAddr};
use tokio::time::{Instant, sleep};

use super::{Node, new_id, now_ms, random};
use crate::document::{Document, MAX_CONFIG_BYTES, deployed_pools};
use crate::error::StoreError;
use crate::protocol::proposal::conflict;
use crate::records::EarlierConfig;
use crate::store::{Member, Shared};

/// How often a change is repeated after another one has come between.
pub(super) const MAX_ATTEMPTS: usize = 20;
/// How long a change waits for the reports of the other nodes.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How many lines of a change the history keeps.
const MAX_CHANGE_LINES: usize = 10;

/// A change in the making.
pub(super) struct Draft {
    pub(super) read: Shared,
    pub(super) base: Arc<Document>,
    pub(super) next: Document,
    /// For the history, if the configuration is replaced.
    changes: Vec<String>,
}

impl Draft {
    /// `loaded` is the result of the text on this node.
    pub(super) fn set_config(&mut self, text: String, loaded: &Config, changes: &[String]) {
        self.next.set_config(text, loaded);
        self.changes = shortened(changes);
    }

    pub(super) fn is_unchanged(&self) -> bool {
        let (base, next) = (&*self.base, &self.next);
        (&base.config, &base.pools, &base.deployments)
            == (&next.config, &next.pools, &next.deployments)
    }
}

impl Node {
    /// Reads the latest document, and waits until this node has followed it.
    pub(super) async fn draft(&self, id: String) -> Result<Draft, ApiRejection> {
        if self.is_read_only() {
            let message = "this fleet reads its configuration from a URL; change it there";
            return Err(ApiRejection::new(Reason::BadInput, message));
        }
        if self.host.is_stopping() {
            return Err(ApiRejection::new(
                Reason::Draining,
                "this process is stopping; nothing was changed",
            ));
        }

        let read = self.sync().await?;
        let base = read.document.clone().unwrap_or_default();
        if self.state().seen_ms != base.written_ms {
            self.reconciled().await;
        }
        Ok(Draft { next: base.successor(id, now_ms()), read, base, changes: Vec::new() })
    }

    /// Returns the new document once this node follows it; `None` if another change was faster.
    pub(super) async fn commit(&self, draft: Draft) -> Result<Option<Arc<Document>>, ApiRejection> {
        if draft.is_unchanged() {
            return Ok(Some(draft.base));
        }

        let Draft { read, base, next, changes } = draft;
        if next.config != base.config && base.revision > 0 {
            let earlier = EarlierConfig {
                config_id: base.config_id.clone(),
                config: base.config.clone(),
                deployments: base.deployments.clone(),
                until_ms: next.written_ms,
                changes,
            };
            self.store.add_to_history(&earlier).await?;
        }

        let is_stored = match self.store.put_document(&next, &read).await {
            Ok(true) => true,
            // The response to an earlier attempt may have been lost.
            Ok(false) => {
                let stored = self.sync().await.map_err(|error| error.uncertain())?.document;
                stored.is_some_and(|stored| [&stored.id, &stored.config_id].contains(&&next.id))
            }
            Err(error) if error.is_of_member() => return Err(error.uncertain()),
            Err(error) => return Err(error.into()),
        };
        if !is_stored {
            sleep(Duration::from_millis(random() % 50)).await;
            return Ok(None);
        }

        let next = Arc::new(next);
        self.accept(&next);
        self.reconciled().await;
        Ok(Some(next))
    }

    /// Waits a while until the running nodes have reported a document. Returns a line for each node
    /// that does not serve it.
    pub(super) async fn confirm(&self, written_ms: u64) -> Vec<String> {
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        loop {
            let members = match self.store.members().await {
                Ok(members) => members,
                Err(error) => return vec![format!("the other nodes cannot be asked: {error}")],
            };

            let state = |member| state_of(member, written_ms);
            let is_awaited = members.values().any(|one| state(one) == FleetNodeState::Behind);
            if is_awaited && Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
                continue;
            }

            let line = |(name, member): (&String, &Member)| match state_of(member, written_ms) {
                FleetNodeState::Current => None,
                FleetNodeState::Rejected => {
                    let why = member.report.rejection.as_deref().unwrap_or_default();
                    Some(format!("node {name} rejects the configuration: {why}"))
                }
                other => Some(format!("node {name} is {other}, and gets the change later")),
            };
            return members.iter().filter_map(line).collect();
        }
    }

    pub(super) async fn change_pool(
        &self,
        pool: &str,
        edit: SharedEdit,
    ) -> Result<(), ApiRejection> {
        let writing = self.writing.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let mut draft = self.draft(new_id()).await?;
            match &edit {
                SharedEdit::Target(edit) => match self.edit_target(&mut draft, pool, edit).await {
                    Err(_) if self.has_followed_past(&draft.base) => continue,
                    result => result?,
                },
                SharedEdit::TargetState(address, state) => {
                    self.set_target_state(&mut draft.next, pool, address, *state)?;
                }
                SharedEdit::State(edit) => draft.next.edit_pool(pool, |state| state.apply(*edit)),
                SharedEdit::EndAffinity(address) => {
                    self.end_affinity(&mut draft.next, pool, address.as_ref())?;
                }
            }

            if let Some(document) = self.commit(draft).await? {
                drop(writing);
                // `status` names the nodes that are left.
                self.confirm(document.written_ms).await;
                return Ok(());
            }
        }
        Err(StoreError::Contended.into())
    }

    fn set_target_state(
        &self,
        document: &mut Document,
        pool: &str,
        address: &TargetAddr,
        state: AdminState,
    ) -> Result<(), RegistryError> {
        let key = address.to_string();
        let is_known = document.pools.get(pool).is_some_and(|own| own.targets.contains_key(&key));

        match self.listing(pool, address) {
            // It gets no work already.
            Some(TargetOrigin::Delisted) if state != AdminState::Enabled => {}
            None if !is_known => return Err(RegistryError::NoTarget(address.clone())),
            _ => document.edit_pool(pool, |own| own.set_target(key, state)),
        }
        Ok(())
    }

    fn end_affinity(
        &self,
        document: &mut Document,
        pool: &str,
        address: Option<&TargetAddr>,
    ) -> Result<(), RegistryError> {
        document.edit_pool(pool, |state| {
            match address.map(|address| (address, state.targets.get_mut(&address.to_string()))) {
                None if state.draining => state.ends_affinity = true,
                Some((_, Some(target))) => target.ends_affinity = true,
                Some((address, None)) => match self.listing(pool, address) {
                    Some(TargetOrigin::Delisted) => {}
                    Some(_) => return Err(RegistryError::NotDraining),
                    None => return Err(RegistryError::NoTarget(address.clone())),
                },
                None => return Err(RegistryError::NotDraining),
            }
            Ok(())
        })
    }

    /// Why this node has a target, if it does.
    fn listing(&self, pool: &str, address: &TargetAddr) -> Option<TargetOrigin> {
        let snapshot = self.registry.snapshot();
        let mut targets = snapshot.pools.get(pool)?.targets.iter();
        targets.find(|target| target.address == *address).map(|target| target.listing)
    }

    /// Changes the deployed targets, or else the text of the configuration.
    async fn edit_target(
        &self,
        draft: &mut Draft,
        pool: &str,
        edit: &SavedEdit,
    ) -> Result<(), ApiRejection> {
        self.check_in_use(&draft.base)?;
        let snapshot = self.registry.snapshot();
        let own = snapshot.pools.get(pool).ok_or_else(|| RegistryError::NoPool(pool.to_owned()))?;

        let mut targets = own.config.targets.clone();
        let find = |address: &TargetAddr| {
            let at = own.config.targets.iter().position(|target| target.address == *address);
            at.ok_or_else(|| match self.listing(pool, address) {
                Some(_) if own.config.discover.is_some() => {
                    RegistryError::Discovered(address.clone())
                }
                _ => RegistryError::NoTarget(address.clone()),
            })
        };
        match edit {
            SavedEdit::Add { target, .. } if find(&target.address).is_ok() => {
                return Err(RegistryError::TargetExists(target.address.clone()).into());
            }
            SavedEdit::Add { target, .. } => targets.push(target.clone()),
            SavedEdit::Set { address, edit, .. } => edit.apply_to(&mut targets[find(address)?]),
            SavedEdit::Remove { address, .. } => {
                targets.remove(find(address)?);
                draft.next.edit_pool(pool, |state| state.targets.remove(&address.to_string()));
            }
            SavedEdit::Route { .. } => return Ok(()),
        }

        if let Some(deployed) = draft.next.deployments.get_mut(pool) {
            deployed.targets.targets = targets;
            return Ok(());
        }

        let text = self.host.edit_target(edit.clone()).await?;
        check_size(&text)?;
        let (config, _) = self.host.load(Some(&text)).await?;
        let changes: Vec<_> =
            diff(&snapshot.running_config(), &config).iter().map(ToString::to_string).collect();
        draft.set_config(text, &config, &changes);
        Ok(())
    }

    /// Whether the change of another node has arrived since this document was read.
    fn has_followed_past(&self, document: &Document) -> bool {
        self.document().is_some_and(|own| own.id != document.id)
    }

    /// An edit starts from the configuration that this node serves, which must be that of the fleet.
    pub(super) fn check_in_use(&self, document: &Document) -> Result<(), ApiRejection> {
        let in_use = self.registry.snapshot().base.texts.shared.clone();
        if in_use.as_deref() == Some(&document.config) {
            return Ok(());
        }

        if self.has_followed_past(document) {
            return Err(conflict());
        }

        Err(if self.state().trial.is_some() {
            let message = "this node is trying a change of the configuration; try again afterwards";
            ApiRejection::new(Reason::ChangeRunning, message)
        } else {
            let message = "this node does not serve the shared configuration, so it cannot edit it; \
                           see `evenkeel fleet status`";
            ApiRejection::new(Reason::BadInput, message)
        })
    }

    /// The shared configuration from `steps` changes ago.
    pub(super) async fn earlier(
        &self,
        current: &Document,
        steps: usize,
    ) -> Result<EarlierConfig, ApiRejection> {
        let all = self.store.history(current).await?;
        let message = format!("the fleet has {} earlier configurations", all.len());
        let found = all.into_iter().nth(steps.saturating_sub(1));
        found.ok_or_else(|| ApiRejection::new(Reason::NotFound, message).at("steps"))
    }

    /// Lets the orders in a draft follow the pools that have other names in `new`. They keep their names if
    /// this node cannot load the previous configuration.
    pub(super) async fn rename_pools(&self, draft: &mut Draft, new: &Config) {
        if !draft.next.pools.is_empty()
            && let Ok((old, _)) = self.host.load(Some(&draft.base.config)).await
        {
            draft.next.rename_pools(&old, new);
        }
    }

    /// It has no trial: the configuration has served before, and the present one may be failing.
    pub(super) async fn roll_back(
        &self,
        steps: usize,
        dry_run: bool,
    ) -> Result<Plan, ApiRejection> {
        let _writing = self.writing.lock().await;
        let mut draft = self.draft(new_id()).await?;
        let earlier = self.earlier(&draft.base, steps).await?;

        let (config, hints) = self.host.load(Some(&earlier.config)).await?;
        self.rename_pools(&mut draft, &config).await;
        draft.next.set_config(earlier.config, &config);
        let continued = draft.next.deployments.clone();
        draft.next.add_deployments(&earlier.deployments, &config);

        // The plan names the targets that will serve.
        let mut restored = deployed_pools(&draft.next.deployments);
        restored.retain(|pool, _| !continued.contains_key(pool.as_str()));
        let mut served = config;
        substitute_deployed(&restored, &mut served);

        let mut plan = self.host.plan(&served, &hints).await?;
        if dry_run {
            return Ok(plan);
        }

        draft.changes = shortened(&plan.changes);
        let Some(document) = self.commit(draft).await? else { return Err(conflict()) };

        plan.effects.clear();
        plan.wider_access.clear();
        plan.warnings = self.confirm(document.written_ms).await;
        plan.fleet_revision = Some(document.revision);
        Ok(plan)
    }
}

pub(super) fn state_of(member: &Member, written_ms: u64) -> FleetNodeState {
    if member.lease.is_none() {
        FleetNodeState::Unreachable
    } else if member.report.seen_ms < written_ms {
        FleetNodeState::Behind
    } else if member.report.rejection.is_some() {
        FleetNodeState::Rejected
    } else {
        FleetNodeState::Current
    }
}

pub(super) fn check_size(text: &str) -> Result<(), ApiRejection> {
    if text.len() > MAX_CONFIG_BYTES {
        let message =
            format!("the shared configuration has {} bytes, and may have 1 MiB", text.len());
        return Err(ApiRejection::new(Reason::BadConfig, message));
    }
    Ok(())
}

pub(super) fn shortened(changes: &[String]) -> Vec<String> {
    if changes.len() <= MAX_CHANGE_LINES + 1 {
        return changes.to_vec();
    }

    let more = format!("and {} more", changes.len() - MAX_CHANGE_LINES);
    changes[..MAX_CHANGE_LINES].iter().cloned().chain([more]).collect()
}
