//! What all deployments of a process share.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_config::Config;
use evenkeel_net::WorkerDialer;
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{DeployedPools, EventKind, Pool, Registry};
use evenkeel_types::{BindAddr, ListenerName, PoolName, Reason, TargetAddr};

use crate::error::DeployError;
use crate::storage::{self, StorageError};

/// What deployments need to know of the process.
pub trait Host: Send + Sync {
    /// What its file had when it was last applied or saved to.
    fn saved_config(&self) -> Arc<Config>;

    /// Where deployments are stored; `None` if they end with the process.
    fn storage_path(&self) -> Option<PathBuf>;

    /// Whether it is stopping, or another process has taken over.
    fn is_stopping(&self) -> bool;

    /// Whether processes from before an upgrade still run.
    fn has_old_processes(&self) -> bool;

    /// The addresses that each of its listeners is bound to.
    fn listener_addresses(&self) -> Vec<(ListenerName, Vec<BindAddr>)>;
}

pub(crate) struct Context {
    pub(crate) registry: Arc<Registry>,
    pub(crate) dialer: WorkerDialer,
    pub(crate) host: Arc<dyn Host>,
}

impl Context {
    pub(crate) fn pool(&self, name: &str) -> Result<Arc<Pool>, DeployError> {
        let pool = self.registry.snapshot().pools.get(name).cloned();
        pool.ok_or_else(|| DeployError::NoPool(name.to_owned()))
    }

    /// The caller must hold the change lock, which orders the writes.
    pub(crate) async fn store(&self, pools: Arc<DeployedPools>) -> Result<(), DeployError> {
        if self.host.is_stopping() {
            return Err(DeployError::Stopping);
        }
        let Some(path) = self.host.storage_path() else { return Ok(()) };

        let file = path.clone();
        let written = spawn_blocking(move || storage::write(&file, &pools)).await;
        written.map_err(|error| StorageError::Write(path, io::Error::other(error)))??;
        Ok(())
    }

    pub(crate) fn report(
        &self,
        pool: &PoolName,
        reason: Reason,
        what: &str,
        previous: Vec<TargetAddr>,
    ) {
        let kind = EventKind::Deployment { pool: pool.clone(), what: what.to_owned(), previous };
        self.registry.events().emit(kind, reason);
    }
}
