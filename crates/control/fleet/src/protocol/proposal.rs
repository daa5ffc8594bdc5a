//! Decides which node tries a proposal, when it begins, and whether it may still store the result.

use std::collections::BTreeMap;

use evenkeel_admin::ApiRejection;
use evenkeel_admin_api::FleetChangeState;
use evenkeel_types::Reason;

use crate::records::Proposal;
use crate::store::{Member, Shared};

/// A node's part in the proposals that are addressed to it.
#[derive(Default)]
pub(crate) enum ProposalState {
    #[default]
    Idle,
    Trying,
    /// The last proposal with its result, which etcd may have yet to get.
    Decided(Box<Proposal>),
}

/// What a node must do after it has read the shared keys.
#[derive(Debug, PartialEq)]
pub(crate) enum ProposalStep {
    /// Run the trial, and then call [`ProposalState::handle_result`].
    Try(Proposal),
    /// Replace the proposal in etcd.
    WriteResult(Proposal),
}

impl ProposalState {
    /// `lease` is the node's present one.
    pub(crate) fn handle_read(
        &mut self,
        shared: &Shared,
        lease: Option<&str>,
    ) -> Option<ProposalStep> {
        let proposal = shared.proposal.as_ref()?;
        if proposal.state != FleetChangeState::Trial || lease != Some(&proposal.lease) {
            return None;
        }

        match self {
            // After the trial of an earlier proposal, whose lease has expired, the keys are read again.
            Self::Trying => None,
            Self::Decided(own) if own.id == proposal.id => {
                Some(ProposalStep::WriteResult(Proposal::clone(own)))
            }
            _ => {
                *self = Self::Trying;
                Some(ProposalStep::Try(proposal.clone()))
            }
        }
    }

    /// `revision` is the one that has stored the proposal; `None` if the proposal is withdrawn.
    pub(crate) fn handle_result(
        &mut self,
        proposal: Proposal,
        revision: Option<u64>,
        message: String,
    ) {
        let state = if revision.is_some() {
            FleetChangeState::Applied
        } else {
            FleetChangeState::Withdrawn
        };
        let revision = revision.unwrap_or(proposal.revision);
        *self = Self::Decided(Box::new(Proposal {
            config: String::new(),
            state,
            revision,
            message,
            ..proposal
        }));
    }
}

/// Fails if a proposal that has passed its trial must not be stored after all.
pub(crate) fn check_storable(proposal: &Proposal, shared: &Shared) -> Result<(), ApiRejection> {
    let config_id = shared.document.as_ref().map_or("", |document| &document.config_id);
    if config_id != proposal.base_id {
        return Err(conflict());
    }

    // The command has reported that the change is withdrawn.
    if shared.proposal.as_ref().is_none_or(|stored| stored.id != proposal.id) {
        return Err(ApiRejection::new(Reason::ChangeWithdrawn, "the node's lease has expired"));
    }
    Ok(())
}

pub(crate) fn conflict() -> ApiRejection {
    let message = "the shared configuration was changed meanwhile, so nothing was stored; \
                   `evenkeel fleet show` prints it";
    ApiRejection::new(Reason::Conflict, message)
}

pub(crate) fn check_no_trial(shared: &Shared) -> Result<(), ApiRejection> {
    match &shared.proposal {
        Some(Proposal { state: FleetChangeState::Trial, node, .. }) => {
            let message = format!("node {node} is trying another change; try again afterwards");
            Err(ApiRejection::new(Reason::ChangeRunning, message))
        }
        _ => Ok(()),
    }
}

/// The name and lease of the node that gets a change first. A node without traffic, such as the
/// standby of a pair, would show nothing. So it is the one that was asked only if no other has twice
/// its requests.
pub(crate) fn first_node(
    members: &BTreeMap<String, Member>,
    own: &str,
    wanted: Option<&str>,
) -> Result<(String, String), ApiRejection> {
    let weight = |name: &str, member: &Member| {
        let rate = member.report.traffic.requests;
        let recent = member.report.recent_requests.unwrap_or(rate);
        let factor = if name == own { 2 } else { 1 };
        (rate.saturating_mul(factor), recent.saturating_mul(factor), name == own)
    };

    let running = members.iter().filter_map(|(name, one)| Some((name, one, one.lease.as_ref()?)));
    let allowed = running.filter(|(name, ..)| wanted.is_none_or(|wanted| wanted == *name));
    match (allowed.max_by_key(|(name, member, _)| weight(name, member)), wanted) {
        (Some((name, _, lease)), _) => Ok((name.clone(), lease.clone())),
        (None, Some(name)) => {
            let message =
                format!("no running node is called {name:?}; see `evenkeel fleet status`");
            Err(ApiRejection::new(Reason::NotFound, message).at("node"))
        }
        (None, None) => {
            let message = "no node is registered in etcd yet; try again";
            Err(ApiRejection::new(Reason::StoreUnavailable, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_node_runs_and_has_traffic() {
        let first = |rates: [u64; 3], wanted| {
            let mut members = BTreeMap::new();
            for (name, rate) in ["a", "b", "gone"].into_iter().zip(rates) {
                let mut member =
                    Member { lease: (name != "gone").then(String::new), ..Member::default() };
                member.report.traffic.requests = rate;
                members.insert(name.to_owned(), member);
            }
            first_node(&members, "a", wanted).ok().map(|(name, _)| name)
        };

        assert_eq!(first([0, 0, 0], None).unwrap(), "a");
        assert_eq!(first([60, 100, 900], None).unwrap(), "a");
        assert_eq!(first([0, 100, 900], None).unwrap(), "b");
        assert_eq!(first([0, 100, 900], Some("a")).unwrap(), "a");
        assert_eq!(first([0, 100, 900], Some("gone")), None);
    }
}
