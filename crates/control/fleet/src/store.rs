//! The keys of a fleet in etcd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::document::{Document, decode, encode};
use crate::error::StoreError;
use crate::etcd::{Entry, Etcd, Put, Watch};
use crate::records::{EarlierConfig, Proposal, Report, Rollout, StoppedNode};

/// Every node watches the keys that begin with this.
const SHARED: &str = "shared/";
const DOCUMENT: &str = "shared/document";
const PROPOSAL: &str = "shared/proposal";
const ROLLOUTS: &str = "shared/rollouts/";
const NODES: &str = "nodes/";
const STOPPED: &str = "stopped/";
/// Machines that are scaled away never return, so their records must expire.
const STOPPED_TTL: Duration = Duration::from_hours(7 * 24);
const HISTORY: &str = "history/";
/// How many earlier configurations are kept.
const MAX_HISTORY: usize = 10;

pub(crate) struct Store {
    pub(crate) etcd: Etcd,
    prefix: String,
}

/// The keys that all nodes watch, at one revision of etcd.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) document: Option<Arc<Document>>,
    pub(crate) proposal: Option<Proposal>,
    /// By pool.
    pub(crate) rollouts: BTreeMap<String, Rollout>,
    pub(crate) revisions: KeyRevisions,
    pub(crate) etcd_revision: u64,
}

/// When each of those keys was last changed.
pub(crate) type KeyRevisions = BTreeMap<String, u64>;

#[derive(Clone, Default)]
pub(crate) struct Member {
    /// `None` if its lease has expired.
    pub(crate) lease: Option<String>,
    pub(crate) report: Report,
}

impl Store {
    pub(crate) fn new(etcd: Etcd, fleet: &str) -> Self {
        Self { etcd, prefix: format!("/evenkeel/{fleet}/") }
    }

    pub(crate) async fn read(&self) -> Result<Shared, StoreError> {
        let (entries, etcd_revision) = self.range(SHARED, false).await?;

        let mut shared = Shared { etcd_revision, ..Shared::default() };
        for entry in entries {
            if entry.key == DOCUMENT {
                shared.document = Some(Arc::new(self.decode(&entry)?));
            } else if entry.key == PROPOSAL {
                shared.proposal = decode(&entry.value).ok();
            } else if let Some(pool) = entry.key.strip_prefix(ROLLOUTS) {
                // Without this node's report, a rollout that it cannot read does not proceed.
                shared.rollouts.extend(decode(&entry.value).ok().map(|one| (pool.to_owned(), one)));
            }
            shared.revisions.insert(entry.key, entry.revision);
        }
        Ok(shared)
    }

    pub(crate) async fn key_revisions(&self) -> Result<KeyRevisions, StoreError> {
        let (entries, _) = self.range(SHARED, true).await?;
        Ok(entries.into_iter().map(|entry| (entry.key, entry.revision)).collect())
    }

    pub(crate) async fn watch(&self, after: &Shared) -> Result<Watch, StoreError> {
        self.etcd.watch(&self.key(SHARED), after.etcd_revision + 1).await
    }

    /// Returns `false` if the document has changed since `read`.
    pub(crate) async fn put_document(
        &self,
        document: &Document,
        read: &Shared,
    ) -> Result<bool, StoreError> {
        self.replace(DOCUMENT, &encode(document), None, read).await
    }

    /// Returns `false` if the proposal has changed since `read`.
    pub(crate) async fn put_proposal(
        &self,
        proposal: &Proposal,
        read: &Shared,
    ) -> Result<bool, StoreError> {
        self.replace(PROPOSAL, &encode(proposal), Some(&proposal.lease), read).await
    }

    /// Returns `false` if the pool's rollout has changed since `read`.
    pub(crate) async fn put_rollout(
        &self,
        pool: &str,
        rollout: &Rollout,
        lease: &str,
        read: &Shared,
    ) -> Result<bool, StoreError> {
        self.replace(&format!("{ROLLOUTS}{pool}"), &encode(rollout), Some(lease), read).await
    }

    pub(crate) async fn delete_rollout(&self, pool: &str) -> Result<(), StoreError> {
        self.etcd.delete(&self.key(&format!("{ROLLOUTS}{pool}"))).await
    }

    /// All nodes that have not left, by name.
    pub(crate) async fn members(&self) -> Result<BTreeMap<String, Member>, StoreError> {
        let mut members: BTreeMap<_, Member> = BTreeMap::new();
        for Entry { key, value, .. } in self.range(NODES, false).await?.0 {
            let Some((name, kind)) = key[NODES.len()..].split_once('/') else { continue };

            let member = members.entry(name.to_owned()).or_default();
            match kind {
                "lease" => member.lease = decode(&value).ok(),
                "report" => member.report = decode(&value).unwrap_or_default(),
                _ => {}
            }
        }
        Ok(members)
    }

    pub(crate) async fn put_lease(&self, node: &str, lease: &str) -> Result<(), StoreError> {
        self.put(&format!("{NODES}{node}/lease"), &encode(&lease), Some(lease)).await
    }

    /// It has no lease, so that a node that is cut off stays in the list.
    pub(crate) async fn put_report(&self, node: &str, report: &Report) -> Result<(), StoreError> {
        self.put(&format!("{NODES}{node}/report"), &encode(report), None).await
    }

    pub(crate) async fn delete_report(&self, node: &str) -> Result<(), StoreError> {
        self.etcd.delete(&self.key(&format!("{NODES}{node}/report"))).await
    }

    pub(crate) async fn delete_node(&self, node: &str) -> Result<(), StoreError> {
        self.delete_report(node).await?;
        self.etcd.delete(&self.key(&format!("{NODES}{node}/lease"))).await
    }

    pub(crate) async fn put_stopped(
        &self,
        node: &str,
        record: &StoppedNode,
    ) -> Result<(), StoreError> {
        let lease = self.etcd.grant(STOPPED_TTL).await?;
        self.put(&format!("{STOPPED}{node}"), &encode(record), Some(&lease)).await
    }

    pub(crate) async fn delete_stopped(&self, node: &str) -> Result<(), StoreError> {
        self.etcd.delete(&self.key(&format!("{STOPPED}{node}"))).await
    }

    /// The nodes that have left and not registered since, by name.
    pub(crate) async fn stopped(&self) -> Result<BTreeMap<String, StoppedNode>, StoreError> {
        let mut nodes = BTreeMap::new();
        for entry in self.range(STOPPED, false).await?.0 {
            nodes.insert(entry.key[STOPPED.len()..].to_owned(), self.decode(&entry)?);
        }
        Ok(nodes)
    }

    /// The configurations before that of `current`, the newest first.
    pub(crate) async fn history(
        &self,
        current: &Document,
    ) -> Result<Vec<EarlierConfig>, StoreError> {
        let entries = self.history_entries(false).await?;
        let all: Result<Vec<EarlierConfig>, _> =
            entries.iter().map(|entry| self.decode(entry)).collect();

        // An entry is written before the change, which may then have failed.
        let earlier = all?.into_iter().filter(|one| one.config_id != current.config_id);
        Ok(earlier.take(MAX_HISTORY).collect())
    }

    pub(crate) async fn add_to_history(&self, earlier: &EarlierConfig) -> Result<(), StoreError> {
        self.put(&format!("{HISTORY}{}", earlier.config_id), &encode(earlier), None).await?;

        for entry in self.history_entries(true).await?.iter().skip(MAX_HISTORY + 1) {
            self.etcd.delete(&self.key(&entry.key)).await?;
        }
        Ok(())
    }

    async fn history_entries(&self, keys_only: bool) -> Result<Vec<Entry>, StoreError> {
        let (mut entries, _) = self.range(HISTORY, keys_only).await?;
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.revision));
        Ok(entries)
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The keys of the entries are without the prefix of the fleet.
    async fn range(&self, start: &str, keys_only: bool) -> Result<(Vec<Entry>, u64), StoreError> {
        let (mut entries, revision) = self.etcd.range(&self.key(start), keys_only).await?;
        entries.retain(|entry| entry.key.starts_with(&self.key(start)));
        entries.iter_mut().for_each(|entry| drop(entry.key.drain(..self.prefix.len())));
        Ok((entries, revision))
    }

    async fn put(&self, name: &str, value: &[u8], lease: Option<&str>) -> Result<(), StoreError> {
        self.etcd.put(Put { key: &self.key(name), value, lease, expected: None }).await.map(drop)
    }

    async fn replace(
        &self,
        name: &str,
        value: &[u8],
        lease: Option<&str>,
        read: &Shared,
    ) -> Result<bool, StoreError> {
        let expected = Some(read.revisions.get(name).copied().unwrap_or(0));
        self.etcd.put(Put { key: &self.key(name), value, lease, expected }).await
    }

    fn decode<T: DeserializeOwned>(&self, entry: &Entry) -> Result<T, StoreError> {
        decode(&entry.value)
            .map_err(|cause| StoreError::Unreadable { key: self.key(&entry.key), cause })
    }
}
