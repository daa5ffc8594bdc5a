//! The keys and leases of etcd. A read and the write that depends on it are one step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::document::Document;
use crate::records::Proposal;
use crate::store::{Member, Shared};

const LEASE_TTL: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(super) struct Etcd {
    pub(super) document: Option<Arc<Document>>,
    pub(super) proposal: Option<Proposal>,
    pub(super) members: BTreeMap<String, Member>,
    /// When each lease was last renewed.
    pub(super) leases: BTreeMap<String, Duration>,
}

impl Etcd {
    pub(super) fn new(config: &str) -> Self {
        let first = Document {
            config: config.to_owned(),
            ..Document::default().successor("first".into(), 0)
        };
        Self { document: Some(Arc::new(first)), ..Self::default() }
    }

    /// A restored etcd gives each lease of its backup the full time again.
    pub(super) fn restored(&self, now: Duration) -> Self {
        let leases = self.leases.keys().map(|lease| (lease.clone(), now)).collect();
        Self { leases, ..self.clone() }
    }

    pub(super) fn read(&self) -> Shared {
        Shared {
            document: self.document.clone(),
            proposal: self.proposal.clone(),
            ..Shared::default()
        }
    }

    pub(super) fn expire_leases(&mut self, now: Duration) {
        self.leases.retain(|_, renewed| *renewed + LEASE_TTL > now);

        self.proposal.take_if(|proposal| !self.leases.contains_key(&proposal.lease));
        for member in self.members.values_mut() {
            member.lease.take_if(|lease| !self.leases.contains_key(lease));
        }
    }
}
