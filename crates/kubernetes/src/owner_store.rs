//! Keeps the owners of hosts and ports in a ConfigMap beside the Lease, where tenants cannot change
//! them. All replicas read it, and the holder of the Lease writes it.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::ObjectName;
use evenkeel_kubernetes_config::{Owners, OwnersError};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::api::{RequestError, request};
use crate::lease::Leadership;
use crate::watches::Change;

const KEY: &str = "owners.json";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// The result of a translation.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) owners: Arc<Owners>,
    /// The stored record that it has taken into account.
    pub(crate) based_on: Option<Arc<Owners>>,
}

pub(crate) struct OwnerStore {
    maps: Api<ConfigMap>,
    name: ObjectName,
    leadership: Leadership,
    changes: mpsc::Sender<Change>,
    /// `None` before the first read.
    known: Option<Stored>,
}

/// Empty if the ConfigMap does not exist.
#[derive(Default)]
struct Stored {
    metadata: ObjectMeta,
    owners: Option<Arc<Owners>>,
}

#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error("cannot be read: {}; a new replica waits for it", .0.message)]
    Read(RequestError),
    #[error("is not used: {0}; a new replica waits until it is repaired or deleted")]
    Content(#[from] OwnersError),
    #[error("cannot be kept: {}; after a restart, a host may go to another namespace", .0.message)]
    NotKept(RequestError),
}

impl OwnerStore {
    pub(crate) fn new(
        client: &Client,
        lease: &ObjectName,
        leadership: Leadership,
        changes: mpsc::Sender<Change>,
    ) -> Self {
        let maps = Api::namespaced(client.clone(), &lease.namespace);
        let name = ObjectName::new(&lease.namespace, &format!("{}-owners", lease.name));
        Self { maps, name, leadership, changes, known: None }
    }

    /// Runs until dropped.
    pub(crate) async fn run(mut self, mut proposals: watch::Receiver<Option<Proposal>>) {
        let mut last_error = None;
        loop {
            let proposal = proposals.borrow_and_update().clone();
            let error = self.synchronize(proposal).await.err().map(|error| error.to_string());
            if let Some(message) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!("the ConfigMap {} with the owners of hosts {message}", self.name);
            }
            last_error = error;

            sleep(WRITE_INTERVAL).await;
            let may_write = last_error.is_none() && self.leadership.term().is_some();
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                Ok(()) = proposals.changed(), if may_write => {}
            }
        }
    }

    async fn synchronize(&mut self, proposal: Option<Proposal>) -> Result<(), StoreError> {
        self.read().await?;

        match proposal.filter(|_| self.leadership.term().is_some()) {
            Some(proposal) => self.write(proposal).await.map_err(StoreError::NotKept),
            None => Ok(()),
        }
    }

    async fn read(&mut self) -> Result<(), StoreError> {
        let name = &self.name.name;
        if let Some(known) = &self.known {
            // The content may be large, and rarely changes.
            let head = request(self.maps.get_metadata_opt(name)).await.map_err(StoreError::Read)?;
            if head.and_then(|head| head.metadata.resource_version)
                == known.metadata.resource_version
            {
                return Ok(());
            }
        }

        let mut stored = Stored::default();
        if let Some(map) = request(self.maps.get_opt(name)).await.map_err(StoreError::Read)? {
            let text = map.data.unwrap_or_default().remove(KEY).unwrap_or_default();
            stored.owners = Some(Arc::new(Owners::from_json(&text)?));
            stored.metadata = map.metadata;
        }
        self.publish(stored).await;
        Ok(())
    }

    async fn write(&mut self, Proposal { owners, based_on }: Proposal) -> Result<(), RequestError> {
        let Some(known) = &self.known else { return Ok(()) };
        if known.owners != based_on || known.owners.as_ref() == Some(&owners) {
            return Ok(());
        }

        // The resource version in the metadata makes the write fail if another one came first.
        let map = ConfigMap {
            metadata: ObjectMeta { name: Some(self.name.name.clone()), ..known.metadata.clone() },
            data: Some([(KEY.to_owned(), owners.to_json())].into()),
            ..ConfigMap::default()
        };
        let parameters = PostParams::default();
        let written = match known.owners {
            Some(_) => request(self.maps.replace(&self.name.name, &parameters, &map)).await?,
            None => request(self.maps.create(&parameters, &map)).await?,
        };

        self.publish(Stored { metadata: written.metadata, owners: Some(owners) }).await;
        Ok(())
    }

    async fn publish(&mut self, stored: Stored) {
        let _ = self.changes.send(Change::Owners(stored.owners.clone())).await;
        self.known = Some(stored);
    }
}
