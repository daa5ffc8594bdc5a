//! Runs one task for each source of the current configuration.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AddressList, Config, GeoFile};
use evenkeel_discovery::{DiscoveryPaths, NameResolver};
use evenkeel_state::{KeySet, LoginState};
use evenkeel_types::SplitMix64;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::{address_lists, key_sets, login};

/// Keeps the key sets, login providers, address lists and country databases of a registry up to
/// date. Dropping it stops that, and leaves their content as it is.
pub struct AccessSources {
    names: NameResolver,
    paths: DiscoveryPaths,
    /// The configuration whose sources are being watched.
    config: Option<Arc<Config>>,
    keys: Vec<WatchTask<KeySet>>,
    logins: Vec<WatchTask<LoginState>>,
    lists: Vec<WatchTask<AddressList>>,
    databases: Vec<WatchTask<GeoFile>>,
    random: SplitMix64,
}

/// The task that watches a source. Dropping it aborts the task.
#[derive(Debug)]
struct WatchTask<T> {
    watched: Arc<T>,
    task: AbortHandle,
}

impl<T> Drop for WatchTask<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl AccessSources {
    /// Watches the registry of `names`, on the control plane's runtime. Does not fetch anything yet.
    pub fn new(names: NameResolver, paths: DiscoveryPaths) -> Self {
        Self {
            names,
            paths,
            config: None,
            keys: Vec::new(),
            logins: Vec::new(),
            lists: Vec::new(),
            databases: Vec::new(),
            random: SplitMix64::new(std::hash::RandomState::new().hash_one(0)),
        }
    }

    /// Starts watching all sources. Returns when each key set and each list with URLs has a first
    /// result, or after `within`.
    pub async fn start(&mut self, within: Duration) {
        let (first, mut first_results) = mpsc::channel(1);
        self.apply_config(Some(&first));
        drop(first);

        // Nothing is ever sent: this returns when every task has dropped its sender.
        let _ = timeout(within, first_results.recv()).await;
    }

    /// Watches the sources of each new configuration, until dropped.
    pub async fn run(mut self) {
        let mut changes = self.names.registry().subscribe();
        self.apply_config(None);

        while changes.changed().await.is_ok() {
            self.apply_config(None);
        }
    }

    /// Starts and stops tasks to match the current configuration.
    fn apply_config(&mut self, first: Option<&mpsc::Sender<()>>) {
        let snapshot = self.names.registry().snapshot();
        let previous = self.config.replace(Arc::clone(&snapshot.config));
        if previous.is_some_and(|config| Arc::ptr_eq(&config, &snapshot.config)) {
            return;
        }

        self.apply_key_sets(&snapshot.key_sets, first);
        self.apply_logins(&snapshot.logins);
        self.apply_lists(&snapshot.base, first);
    }

    fn apply_lists(&mut self, config: &Config, first: Option<&mpsc::Sender<()>>) {
        let configured = config.state_dir.as_ref().map(|dir| self.paths.folder.join(dir));
        let state_dir = configured.or_else(|| self.paths.state_dir.clone());

        let mut before = std::mem::take(&mut self.lists);
        for list in &config.lists {
            let is_same =
                |own: &Arc<AddressList>| own == list && own.content.is_same(&list.content);
            let known = before.iter().position(|known| is_same(&known.watched));

            let followed = known.map(|index| before.swap_remove(index)).unwrap_or_else(|| {
                let task = address_lists::follow_list(
                    Arc::clone(list),
                    self.names.clone(),
                    state_dir.clone(),
                    SplitMix64::new(self.random.next_u64()),
                    first.cloned(),
                );
                WatchTask { watched: Arc::clone(list), task: tokio::spawn(task).abort_handle() }
            });
            self.lists.push(followed);
        }

        let mut before = std::mem::take(&mut self.databases);
        for file in config.geo.iter().flat_map(|geo| &geo.files) {
            let is_same = |own: &GeoFile| own == file && own.content.is_same(&file.content);
            let known = before.iter().position(|known| is_same(&known.watched));

            self.databases.push(known.map(|index| before.swap_remove(index)).unwrap_or_else(
                || {
                    let task =
                        tokio::spawn(address_lists::follow_database(file.clone())).abort_handle();
                    WatchTask { watched: Arc::new(file.clone()), task }
                },
            ));
        }
    }

    /// A start does not wait for these: sessions work without the provider.
    fn apply_logins(&mut self, all: &[Arc<LoginState>]) {
        self.logins.retain(|known| all.iter().any(|state| Arc::ptr_eq(&known.watched, state)));

        for state in all {
            if self.logins.iter().all(|known| !Arc::ptr_eq(&known.watched, state)) {
                let names = self.names.clone();
                let task = tokio::spawn(login::serve(Arc::clone(state), names)).abort_handle();
                self.logins.push(WatchTask { watched: Arc::clone(state), task });
            }
        }
    }

    fn apply_key_sets(&mut self, sets: &[Arc<KeySet>], first: Option<&mpsc::Sender<()>>) {
        let mut before = std::mem::take(&mut self.keys);
        for set in sets {
            let known = before.iter().position(|known| Arc::ptr_eq(&known.watched, set));
            let followed = known.map(|index| before.swap_remove(index)).unwrap_or_else(|| {
                let task = key_sets::follow(
                    Arc::clone(set),
                    self.paths.folder.clone(),
                    self.names.clone(),
                    SplitMix64::new(self.random.next_u64()),
                    first.cloned(),
                );
                WatchTask { watched: Arc::clone(set), task: tokio::spawn(task).abort_handle() }
            });
            self.keys.push(followed);
        }
    }
}
