//! Passes a new shared configuration to one node, which stores it for all if it passes its trial.
//!
//! That node needs nothing further from the command or from the node that was asked. If it dies, the
//! proposal ends with its lease, and it restarts from its copy, which has only stored documents.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::{ApiRejection, ChangeOptions, RouteLocator};
use evenkeel_admin_api::{FleetChange, FleetChangeState, Plan};
use evenkeel_config::edit::RouteChange;
use evenkeel_types::Reason;
use tokio::time::sleep;

use super::changes::{Draft, MAX_ATTEMPTS, check_size, shortened};
use super::peers::unshared_warning;
use super::{Node, describe, new_id};
use crate::error::StoreError;
use crate::protocol::proposal::{
    ProposalStep, check_no_trial, check_storable, conflict, first_node,
};
use crate::records::Proposal;
use crate::store::Shared;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The node that was asked.
impl Node {
    pub(super) async fn propose_text(
        &self,
        text: String,
        options: ChangeOptions,
    ) -> Result<FleetChange, ApiRejection> {
        let draft = self.draft(new_id()).await?;
        let base = &draft.base;
        if options
            .revision
            .is_some_and(|seen| !(base.config_revision..=base.revision).contains(&seen))
        {
            return Err(conflict());
        }
        self.propose_draft(draft, text, options).await
    }

    async fn propose_draft(
        &self,
        draft: Draft,
        text: String,
        options: ChangeOptions,
    ) -> Result<FleetChange, ApiRejection> {
        let Draft { read, base, next, .. } = draft;
        check_no_trial(&read)?;
        check_size(&text)?;

        let (config, hints) = self.host.load(Some(&text)).await?;
        let mut plan = self.host.plan(&config, &hints).await?;
        let members = self.store.members().await?;
        plan.warnings.extend(unshared_warning(&config, &members));
        let (node, lease) = first_node(&members, &self.listed_name(), options.node.as_deref())?;

        // New comments need no trial.
        let trial = options.trial.unwrap_or(self.current_settings().trial);
        let trial = if plan.changes.is_empty() && self.check_in_use(&base).is_ok() {
            Duration::ZERO
        } else {
            trial
        };

        let is_same = text == base.config;
        let mut proposal = Proposal {
            id: next.id,
            node,
            lease,
            base_id: base.config_id.clone(),
            config: text,
            changes: shortened(&plan.changes),
            trial_ms: trial.as_millis() as u64,
            state: FleetChangeState::Trial,
            revision: base.revision,
            message: String::new(),
        };

        if options.dry_run {
            proposal.state = FleetChangeState::Planned;
        } else if is_same {
            proposal.id.clone_from(&base.config_id);
            proposal.state = FleetChangeState::Applied;
        } else if !self
            .store
            .put_proposal(&proposal, &read)
            .await
            .map_err(|error| error.uncertain())?
        {
            // The response to an earlier attempt may have been lost.
            let stored = self.store.read().await?.proposal;
            if stored.is_none_or(|stored| stored.id != proposal.id) {
                return Err(conflict());
            }
        }
        Ok(FleetChange { plan: Some(plan), ..view(&proposal) })
    }

    pub(super) async fn state_of_change(&self, id: String) -> Result<FleetChange, ApiRejection> {
        let Shared { document, proposal, .. } = self.sync().await?;
        if let Some(proposal) = proposal.filter(|proposal| proposal.id == id) {
            return Ok(view(&proposal));
        }

        let document = document.unwrap_or_default();
        let was_stored = document.config_id == id
            || self.store.history(&document).await?.iter().any(|earlier| earlier.config_id == id);
        let (state, message) = match was_stored {
            true => (FleetChangeState::Applied, ""),
            false => {
                (FleetChangeState::Withdrawn, "its node has gone, or another change has followed")
            }
        };
        let (revision, message) = (document.config_revision, message.to_owned());
        Ok(FleetChange { id, state, node: String::new(), revision, message, plan: None })
    }

    /// Takes a change of a route through its trial. `None` if the route is the node's own.
    pub(super) async fn propose_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> Result<Option<Plan>, ApiRejection> {
        // The node's own routes can be changed without the store.
        if self.host.edit_route(place.clone(), change.clone()).await?.is_none() {
            return Ok(None);
        }

        let draft = self.draft(new_id()).await?;
        check_no_trial(&draft.read)?;
        self.check_in_use(&draft.base)?;
        let Some(text) = self.host.edit_route(place, change).await? else { return Ok(None) };

        let mut now = self.propose_draft(draft, text, ChangeOptions::default()).await?;
        let mut plan = now.plan.take().unwrap_or_default();
        while now.state == FleetChangeState::Trial {
            sleep(POLL_INTERVAL).await;
            now = self.state_of_change(now.id).await.map_err(|rejection| ApiRejection {
                message: "etcd has failed during the trial; `evenkeel fleet show` tells whether the change was stored".to_owned(),
                ..rejection
            })?;
        }

        if now.state == FleetChangeState::Withdrawn {
            let message = format!("the change was withdrawn: {}", now.message);
            return Err(ApiRejection::new(Reason::ChangeWithdrawn, message));
        }

        self.reconciled().await;
        plan.effects.clear();
        plan.wider_access.clear();
        plan.warnings.extend(self.confirm(self.document().unwrap_or_default().written_ms).await);
        plan.fleet_revision = Some(now.revision);
        Ok(Some(plan))
    }
}

/// The first node.
impl Node {
    /// Begins the trial of a proposal for this node, or writes its result.
    pub(super) async fn handle_proposal(
        self: &Arc<Self>,
        shared: &Shared,
    ) -> Result<(), StoreError> {
        let lease = self.state().lease.clone();
        let step = self.state().proposal.handle_read(shared, lease.as_deref());

        match step {
            Some(ProposalStep::Try(proposal)) => {
                tokio::spawn(Arc::clone(self).try_proposal(proposal));
            }
            Some(ProposalStep::WriteResult(result)) => {
                self.store.put_proposal(&result, shared).await?;
            }
            None => {}
        }
        Ok(())
    }

    async fn try_proposal(self: Arc<Self>, mut proposal: Proposal) {
        let text = std::mem::take(&mut proposal.config);
        let trial = self.try_config(&text, Duration::from_millis(proposal.trial_ms)).await;

        let result = match trial {
            Ok(figures) => match self.store_proposal(&proposal, text).await {
                Ok(revision) => Ok((revision, figures)),
                Err(rejection) => Err(describe(&rejection)),
            },
            Err(failure) => Err(failure.to_string()),
        };
        self.end_trial(result.as_ref().err().map(String::as_str)).await;

        let (revision, message) = match result {
            Ok((revision, figures)) => (Some(revision), figures),
            Err(why) => (None, why),
        };
        let message = format!("on {}, {message}", self.name);
        self.state().proposal.handle_result(proposal, revision, message);

        // The watch reads the proposal again, and writes the result, also after an outage.
        self.read_again.notify_one();
    }

    /// Returns the new revision.
    async fn store_proposal(&self, proposal: &Proposal, text: String) -> Result<u64, ApiRejection> {
        let _writing = self.writing.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let mut draft = self.draft(proposal.id.clone()).await?;
            check_storable(proposal, &draft.read)?;

            let snapshot = self.registry.snapshot();
            self.rename_pools(&mut draft, &snapshot.base).await;
            draft.set_config(text.clone(), &snapshot.base, &proposal.changes);
            if draft.base.revision == 0 {
                draft.next.deployments = self.earlier_deployments(&self.registry.snapshot().base);
            }
            if let Some(document) = self.commit(draft).await? {
                return Ok(document.revision);
            }
        }
        Err(StoreError::Contended.into())
    }
}

pub(super) fn view(proposal: &Proposal) -> FleetChange {
    FleetChange {
        id: proposal.id.clone(),
        state: proposal.state,
        node: proposal.node.clone(),
        revision: proposal.revision,
        message: proposal.message.clone(),
        plan: None,
    }
}
