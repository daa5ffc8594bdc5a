//! Watches the discovery sources that list pools' targets.
//!
//! ```text
//! DNS, file, HTTP, Docker, Consul ──▶ Provider ──▶ listing ──▶ removal limit ──▶ registry
//!                                                   TargetStore (for the next start) ◀─┘
//! ```

mod consul;
mod custom;
mod dns;
mod docker;
pub(crate) mod file;
mod http;
mod kubernetes;
mod listing;
mod provider;
mod remote_service;
mod removal_limit;
mod store;
mod watcher;

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, Discovery};
use evenkeel_net::task::spawn;
use evenkeel_state::Registry;
use evenkeel_types::{PoolName, SplitMix64};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::dns::client_cache::DnsClientCache;
pub use docker::{
    ContainerCommand, ContainerError, ContainerRun, DockerRoutes, command_container,
    inspect_container,
};
pub use remote_service::{NameResolver, RemoteService};
use removal_limit::UnlistedTargets;
use watcher::SourceWatcher;

/// The directories that discovery uses.
#[derive(Debug, Clone, Default)]
pub struct DiscoveryPaths {
    /// The configuration's directory, the base of relative file names.
    pub folder: PathBuf,
    /// The default directory for state that should survive a restart.
    pub state_dir: Option<PathBuf>,
}

/// Watches the discovery sources of a registry's pools. Dropping it stops watching, and leaves the
/// targets as they are.
///
/// * Discovered targets are used in addition to the configured ones.
/// * A source that fails or returns invalid data changes nothing. It is retried after
///   [`INITIAL_RETRY_DELAY`](crate::INITIAL_RETRY_DELAY), doubling up to
///   [`MAX_RETRY_DELAY`](crate::MAX_RETRY_DELAY). The error is reported after two consecutive
///   failures, or at once if the pool has no discovered targets.
/// * A list with far fewer targets than before removes none (`min_targets`, `max_removed_percent`),
///   except those that the source confirms to be gone, and those that stay unlisted for `hold`.
/// * An unusable entry is skipped and reported.
/// * The last applied list is stored, and used at the next start until the source has responded.
#[derive(Debug)]
pub struct DiscoverySources {
    registry: Arc<Registry>,
    paths: DiscoveryPaths,
    lookups: Arc<Mutex<DnsClientCache>>,
    /// The configuration whose sources are being watched.
    config: Option<Arc<Config>>,
    source_tasks: HashMap<PoolName, WatchTask>,
    /// See [`DiscoverySources::set_changed_sources`].
    changed_sources: Vec<PoolName>,
    /// Notifies the watchers that `state_dir` has changed.
    state_dir_changed: watch::Sender<()>,
    random: SplitMix64,
}

/// The task that watches a source. Dropping it aborts the task.
#[derive(Debug)]
struct WatchTask {
    watched: Arc<Discovery>,
    task: AbortHandle,
}

impl Drop for WatchTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl DiscoverySources {
    /// Must be used on the control plane's runtime. Does not query any source yet.
    pub fn new(registry: Arc<Registry>, paths: DiscoveryPaths) -> Self {
        // Retries should differ between processes, and need not be reproducible.
        let random = SplitMix64::new(std::hash::RandomState::new().hash_one(0));
        let lookups = Arc::new(Mutex::new(DnsClientCache::new()));
        Self {
            registry,
            paths,
            lookups,
            config: None,
            source_tasks: HashMap::new(),
            changed_sources: Vec::new(),
            state_dir_changed: watch::Sender::new(()),
            random,
        }
    }

    /// A resolver that shares its state with those of the discovery sources.
    pub fn name_resolver(&self) -> NameResolver {
        NameResolver::new(Arc::clone(&self.registry), Arc::clone(&self.lookups))
    }

    /// Names the pools whose inherited targets came from another source, so that the removal limit
    /// does not keep them. Call it before [`DiscoverySources::start`].
    pub fn set_changed_sources(&mut self, pools: Vec<PoolName>) {
        self.changed_sources = pools;
    }

    /// Starts watching all sources. Returns when each has a first result, or after `within`, so
    /// that start-up waits for them but not forever.
    pub async fn start(&mut self, within: Duration) {
        let (first, mut first_results) = mpsc::channel(1);
        self.apply_config(Some(&first));
        drop(first);
        // Nothing is ever sent: this returns when every watcher has dropped its sender.
        let _ = timeout(within, first_results.recv()).await;
        self.registry.flush();
    }

    /// Watches the sources of each new configuration, until dropped.
    pub async fn run(mut self) {
        let mut changes = self.registry.subscribe();
        loop {
            // Mark the change as seen before reading the snapshot: one published in between is then
            // processed twice rather than never.
            drop(changes.borrow_and_update());
            self.apply_config(None);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Starts and stops watchers to match the current configuration.
    fn apply_config(&mut self, first: Option<&mpsc::Sender<()>>) {
        let snapshot = self.registry.snapshot();
        if self.config.as_ref().is_some_and(|config| Arc::ptr_eq(config, &snapshot.config)) {
            return;
        }
        if self.config.as_ref().is_some_and(|config| config.state_dir != snapshot.config.state_dir)
        {
            self.state_dir_changed.send_replace(());
        }
        self.config = Some(Arc::clone(&snapshot.config));
        let mut before = std::mem::take(&mut self.source_tasks);
        let changed_sources = std::mem::take(&mut self.changed_sources);
        for pool in &snapshot.config.pools {
            let Some(discover) = &pool.discover else { continue };
            let source_tasks = match before.remove(&pool.name) {
                Some(same) if same.watched == *discover => same,
                known => {
                    // The previous source's target count says nothing about how many this one
                    // should list.
                    let source_changed = known.is_some_and(|known| {
                        !known.watched.discovery_source.is_same_source(&discover.discovery_source)
                    }) || changed_sources.contains(&pool.name);
                    self.spawn_watcher(&pool.name, Arc::clone(discover), first, source_changed)
                }
            };
            self.source_tasks.insert(pool.name.clone(), source_tasks);
        }
    }

    fn spawn_watcher(
        &mut self,
        pool: &PoolName,
        discover: Arc<Discovery>,
        first: Option<&mpsc::Sender<()>>,
        source_changed: bool,
    ) -> WatchTask {
        let follower = SourceWatcher {
            registry: Arc::clone(&self.registry),
            pool: pool.clone(),
            unlisted: UnlistedTargets::new(discover.grace.unwrap_or_default(), discover.hold),
            discover: Arc::clone(&discover),
            paths: self.paths.clone(),
            state_dir_changed: self.state_dir_changed.subscribe(),
            lookups: Arc::clone(&self.lookups),
            random: SplitMix64::new(self.random.next_u64()),
            source_changed,
            has_confirmed_removal: false,
        };
        let task = spawn(follower.run(first.cloned())).abort_handle();
        WatchTask { watched: discover, task }
    }
}
