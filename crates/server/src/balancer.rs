//! The running balancer as seen by the control plane. Every configuration is applied here, whatever
//! triggered the change.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant, SystemTime};

use evenkeel_admin::ConnectionSelector;
use evenkeel_admin_api::FileFaults;
use parking_lot::{Mutex, MutexGuard};

use evenkeel_access_sources::prefetch_lists;
use evenkeel_config::contribution::Rejection;
use evenkeel_config::{Change, Config, Hints, effective_config};
use evenkeel_discovery::NameResolver;
use evenkeel_fleet::Deployments;
use evenkeel_history::History;
use evenkeel_net::SessionTickets;
use evenkeel_peer_channel::{Peer, PeerChannel};
use evenkeel_peer_sync::drift::DriftMonitor;
use evenkeel_peer_sync::purge::CachePurger;
use evenkeel_state::{PreparedConfig, Registry};
use evenkeel_telemetry::log::{Logs, OpenedLogs, inherit};
use evenkeel_types::{BindAddr, ListenerName};
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::config::file_state::FileState;
use crate::config::file_watcher::run_in_background;
use crate::config::loader::{LoadedFile, reload_file};
use crate::config::reload_error::ReloadError;
use crate::config::revisions::{Revisions, printed};
use crate::config::served_files::hide_own_files;
use crate::config::{mounts, stored_rollback};
use crate::lifecycle::{Lifecycle, Tasks};
use crate::upgrade::control::client::OldProcesses;
use crate::upgrade::progress::UpgradeProgress;
use crate::upgrade::send::NewProcess;
use crate::worker::listener_manager::{ListenerManager, PreparedSockets};

/// The running balancer.
#[derive(Debug)]
pub(crate) struct Balancer {
    pub(crate) registry: Arc<Registry>,
    /// The configuration file it was started with.
    pub(crate) file: Option<PathBuf>,
    pub(crate) workers: usize,
    /// Start time, by the wall clock.
    pub(crate) started: SystemTime,
    pub(crate) logs: Arc<Logs>,
    pub(crate) tasks: Tasks,
    /// Weak, because the subsystems refer to the balancer.
    lifecycle: Weak<Lifecycle>,
    /// Notified to make the balancer stop.
    pub(crate) stop: Notify,
    /// Notified after a reload that was requested as such, unlike an edit or a watched file.
    pub(crate) reloaded: Arc<Notify>,
    pub(crate) draining: AtomicBool,
    pub(crate) listeners: tokio::sync::Mutex<ListenerManager>,
    bound: Mutex<Vec<(ListenerName, Vec<BindAddr>)>>,
    /// The contributed listeners whose sockets could not be opened.
    unbound: Mutex<Vec<Rejection>>,
    revisions: Mutex<Revisions>,
    file_state: Mutex<FileState>,
    pub(crate) has_stored_rollback: AtomicBool,
    /// Shared, so that any worker can resume a client's TLS session.
    pub(crate) tickets: SessionTickets,
    /// The new process, once it has taken over.
    pub(crate) new_process: OnceLock<Arc<NewProcess>>,
    pub(crate) upgrade: UpgradeProgress,
    pub(crate) old_processes: Arc<OldProcesses>,
    pub(crate) peers: Arc<PeerChannel>,
    pub(crate) drift: Arc<DriftMonitor>,
    pub(crate) purger: Arc<CachePurger>,
    pub(crate) history: Arc<History>,
}

/// The result of a reload that was applied.
pub(crate) struct Reloaded {
    pub(crate) changes: Vec<Change>,
    pub(crate) hints: Hints,
    pub(crate) faults: FileFaults,
}

/// Where a configuration comes from.
enum ConfigSource {
    File,
    Edit,
    Revision,
    Fleet(Deployments),
}

fn peer_channel(registry: &Registry) -> Arc<PeerChannel> {
    let snapshot = registry.snapshot();
    let cluster = snapshot.config.cluster.as_ref();
    let name = snapshot.config.node_name().map(str::to_owned).or_else(evenkeel_net::host_name);
    PeerChannel::new(
        Peer {
            id: std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()),
            name: name.unwrap_or_default(),
        },
        cluster.is_some(),
    )
}

impl Balancer {
    pub(crate) fn new(
        registry: Arc<Registry>,
        file: Option<PathBuf>,
        listeners: ListenerManager,
        lifecycle: &Arc<Lifecycle>,
        tickets: SessionTickets,
        logs: Arc<Logs>,
    ) -> Self {
        Self {
            file_state: Mutex::new(FileState::new(Arc::clone(&registry.snapshot().base))),
            upgrade: UpgradeProgress::default(),
            peers: peer_channel(&registry),
            drift: Arc::default(),
            history: History::new(Arc::clone(registry.tail().history())),
            purger: Arc::new(CachePurger::new(Arc::clone(&registry))),
            old_processes: Arc::new(OldProcesses::new(Arc::clone(&registry))),
            registry,
            file,
            workers: listeners.worker_count(),
            started: SystemTime::now(),
            logs,
            tasks: lifecycle.tasks().clone(),
            lifecycle: Arc::downgrade(lifecycle),
            stop: Notify::new(),
            reloaded: Arc::default(),
            draining: AtomicBool::new(false),
            listeners: tokio::sync::Mutex::new(listeners),
            bound: Mutex::default(),
            unbound: Mutex::default(),
            revisions: Mutex::default(),
            has_stored_rollback: AtomicBool::new(false),
            tickets,
            new_process: OnceLock::new(),
        }
    }

    /// The subsystems, unless the balancer has stopped.
    pub(crate) fn lifecycle(&self) -> Result<Arc<Lifecycle>, ReloadError> {
        self.lifecycle.upgrade().ok_or(ReloadError::Draining)
    }

    /// Blocks other changes until the returned guard is dropped.
    ///
    /// # Errors
    /// The balancer is stopping, may yet have to undo a reload, or has a deployment in progress.
    pub(crate) async fn lock_changes(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, String> {
        let guard = self.registry.lock_changes().await;
        if self.revisions().unconfirmed.is_some() {
            return Err(
                "the configuration is waiting for confirmation; confirm it or roll it back first"
                    .to_owned(),
            );
        }
        for (name, pool) in &self.registry.snapshot().pools {
            if pool.targets.iter().any(|target| target.is_staged()) {
                return Err(format!(
                    "a deployment of pool {name} is in progress; wait for it or cancel it"
                ));
            }
        }
        if self.is_stopping() { Err(ReloadError::Draining.to_string()) } else { Ok(guard) }
    }

    /// Whether the balancer is draining or about to drain.
    pub(crate) fn is_stopping(&self) -> bool {
        self.draining.load(Relaxed) || self.new_process.get().is_some()
    }

    /// Reopens the log files, also in old processes.
    pub(crate) async fn reopen_logs(&self) {
        self.logs.reopen().await;
        self.old_processes.reopen_logs().await;
    }

    /// Rereads and applies the configuration file. Returns the changes, and hints about
    /// questionable settings.
    pub(crate) async fn reload(self: &Arc<Self>) -> Result<Reloaded, ReloadError> {
        // Lock before reading, so that the version read last is the one that takes effect.
        let applied = self.reload_locked(&self.registry.lock_changes().await).await?;
        self.reloaded.notify_one();
        Ok(applied)
    }

    /// Reads and checks the file.
    pub(crate) async fn load(&self) -> Result<LoadedFile, ReloadError> {
        let path = self.file.clone().ok_or(ReloadError::NoFile)?;
        debug!(file = %path.display(), "reload: reading the configuration");
        load_in_background(path, self.registry.snapshot().running_config()).await
    }

    /// [`Balancer::reload`] for callers that already hold the change lock.
    pub(crate) async fn reload_locked(
        self: &Arc<Self>,
        alone: &tokio::sync::MutexGuard<'_, ()>,
    ) -> Result<Reloaded, ReloadError> {
        let loaded = self.load().await;
        let faults = loaded.as_ref().map(|file| file.faults).unwrap_or_default();

        let loaded = loaded.map(|file| (file.config, file.hints));
        let (changes, hints) = self.apply_loaded(loaded, alone).await?;
        Ok(Reloaded { changes, hints, faults })
    }

    /// Completes a reload whose files have been read.
    pub(crate) async fn apply_loaded(
        self: &Arc<Self>,
        loaded: Result<(Config, Hints), ReloadError>,
        _alone: &tokio::sync::MutexGuard<'_, ()>,
    ) -> Result<(Vec<Change>, Hints), ReloadError> {
        let applied = match loaded {
            Ok((config, hints)) => {
                hints.list.iter().for_each(|hint| warn!("{hint}"));
                self.apply_from(config, ConfigSource::File).await.map(|changes| (changes, hints))
            }
            Err(rejected) => Err(rejected),
        };
        match &applied {
            Ok(_) | Err(ReloadError::NoFile | ReloadError::Draining) => {}
            Err(rejected) => self.file_state().reject(&rejected.lines()),
        }
        if let Err(rejected) = &applied {
            self.registry.report_rejected(rejected.lines(), rejected.reason());
        }
        applied
    }

    /// Takes every subsystem to this configuration. On failure nothing is changed.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        config: Config,
    ) -> Result<Vec<Change>, ReloadError> {
        self.apply_from(config, ConfigSource::Edit).await
    }

    /// Like [`Balancer::apply`], for an earlier configuration.
    pub(crate) async fn roll_back(
        self: &Arc<Self>,
        config: Config,
    ) -> Result<Vec<Change>, ReloadError> {
        self.apply_from(config, ConfigSource::Revision).await
    }

    /// Like [`Balancer::apply`], for the node's own files with another shared configuration.
    pub(crate) async fn apply_shared(
        self: &Arc<Self>,
        config: Config,
        deployments: Deployments,
    ) -> Result<(), ReloadError> {
        self.apply_from(config, ConfigSource::Fleet(deployments)).await.map(drop)
    }

    /// A reload cannot join or leave a fleet.
    pub(crate) fn check_fleet(&self, new: &Config) -> Result<(), ReloadError> {
        let kind = |config: &Config| config.fleet.as_ref().map(|fleet| fleet.url().is_some());
        if kind(new) != kind(&self.registry.snapshot().base) {
            let message = "adding or removing [fleet], or changing between `etcd` and `url`, needs \
                           `evenkeel upgrade` or a restart";
            return Err(ReloadError::File(message.to_owned()));
        }
        Ok(())
    }

    async fn apply_from(
        self: &Arc<Self>,
        config: Config,
        source: ConfigSource,
    ) -> Result<Vec<Change>, ReloadError> {
        self.check_fleet(&config)?;
        hide_own_files(&config, self.file.as_deref());
        if !config.lists.is_empty() {
            let names = NameResolver::standalone(Arc::clone(&self.registry));
            let running = Arc::clone(&self.registry.snapshot().base);
            let unfetched = Box::pin(prefetch_lists(&config, &running, &names)).await;

            // A node of a fleet gets its first configuration this way, which must apply as at a start.
            let is_shared = matches!(source, ConfigSource::Fleet(_));
            // A rollback must work during an outage.
            let is_rollback = matches!(source, ConfigSource::Revision);
            if !is_rollback
                && let Some(list) =
                    unfetched.iter().find(|list| !is_shared || list.replaces_content)
            {
                return Err(ReloadError::File(list.to_string()));
            }
        }

        let logs =
            OpenedLogs::of(&effective_config(&self.registry.snapshot().config, &config)).await;
        let prepared = self.prepare(&config).await;
        debug!("reload: opening new sockets");
        let is_edit = matches!(source, ConfigSource::Edit);
        let publish = || {
            let before = Arc::clone(&self.registry.snapshot().base);
            let is_file = matches!(source, ConfigSource::File);
            let is_shared = matches!(source, ConfigSource::Fleet(_));
            self.file_state().is_withdrawn |= matches!(source, ConfigSource::Revision);
            let changes = match source {
                ConfigSource::Revision | ConfigSource::Fleet(Deployments::Restore) => {
                    self.registry.roll_back(prepared)
                }
                ConfigSource::Fleet(Deployments::Replace(pools)) => {
                    self.registry.apply_deployed(prepared, pools)
                }
                _ => self.registry.apply(prepared),
            };
            debug!(changes = changes.len(), "reload: snapshot published");

            // Before the next await, so that the API never reports the reload as an unsaved change.
            let base = Arc::clone(&self.registry.snapshot().base);
            if is_file {
                *self.file_state() = FileState::new(base);
            } else if is_shared {
                self.file_state().set_saved(base);
            }
            (before, changes)
        };
        let (before, changes) = self.lifecycle()?.reload(&config, Some(logs), publish).await?;
        let is_recorded = self.revisions().record(&before, &changes);
        debug!("reload: workers updated");
        if is_recorded {
            self.print_revisions(before);
        }
        // An edit outlasts a restart only if it is saved.
        if !is_edit {
            self.store_rollback().await;
        }
        Ok(changes)
    }

    /// Stores the configuration that a restart must use instead of the file's, or that there is none.
    /// The caller must hold the change lock.
    pub(crate) async fn store_rollback(&self) {
        let (withdrawn, is_withdrawn) = {
            let file = self.file_state();
            (file.saved(), file.is_withdrawn)
        };
        let unconfirmed = self.revisions().unconfirmed.as_ref().map(|own| Arc::clone(&own.before));
        let running = is_withdrawn.then(|| self.registry.snapshot().running_config());
        let restored = unconfirmed.or(running);

        let was_stored = self.has_stored_rollback.swap(restored.is_some(), Relaxed);
        let Some(file) = self.file.clone() else { return };
        if restored.is_none() && !was_stored {
            return;
        }

        let store = move || {
            let Some(path) = stored_rollback::location(&withdrawn, &file) else { return };
            let result = match restored {
                Some(restored) => stored_rollback::write(&path, &withdrawn, &restored),
                None => stored_rollback::remove(&path),
            };
            if let Err(error) = result {
                let path = path.display();
                warn!("cannot change {path}, so a restart may use another configuration: {error}");
            }
        };
        run_in_background(store).await;
    }

    /// With thousands of sites, this would delay probes and `/health`. Without a thread, the registry
    /// does that work itself.
    pub(crate) async fn prepare(&self, config: &Config) -> PreparedConfig {
        let (copy, snapshot) = (config.clone(), self.registry.snapshot());
        let prepared = run_in_background(move || PreparedConfig::new(copy, &snapshot)).await;
        prepared.unwrap_or_else(|| config.clone().into())
    }

    /// Lets another thread print what only revisions still have, and free the `replaced`
    /// configuration.
    fn print_revisions(self: &Arc<Self>, replaced: Arc<Config>) {
        let balancer = Arc::clone(self);
        self.tasks.spawn_finite("revisions", async move {
            let (earlier, count) = balancer.revisions().copy();
            let running = Arc::clone(&balancer.registry.snapshot().base);
            let print = move || {
                drop(replaced);
                printed(earlier, &running)
            };
            let Some(mut texts) = run_in_background(print).await else { return };

            balancer.revisions().swap_printed(&mut texts, count);
            run_in_background(move || drop(texts)).await;
        });
    }

    pub(crate) fn revisions(&self) -> MutexGuard<'_, Revisions> {
        self.revisions.lock()
    }

    pub(crate) fn file_state(&self) -> MutexGuard<'_, FileState> {
        self.file_state.lock()
    }

    /// The addresses that each listener really listens on, sorted by name.
    pub(crate) fn bound(&self) -> Vec<(ListenerName, Vec<BindAddr>)> {
        self.bound.lock().clone()
    }

    /// The bound addresses as text, plus those of DSR listeners, which have no sockets.
    pub(crate) fn addresses(&self) -> BTreeMap<String, Vec<String>> {
        let texts = |addresses: Vec<_>| addresses.iter().map(BindAddr::to_string).collect();
        let snapshot = self.registry.snapshot();
        let forwarding =
            snapshot.config.listeners.iter().filter(|listener| listener.dsr().is_some());
        let bound = self.bound().into_iter().map(|(name, at)| (name.to_string(), texts(at)));
        bound
            .chain(forwarding.map(|listener| (listener.name.to_string(), listener.bind_texts())))
            .collect()
    }

    pub(crate) fn unbound(&self) -> MutexGuard<'_, Vec<Rejection>> {
        self.unbound.lock()
    }

    /// Opens and closes sockets after a contribution. Before the start, its commit does that.
    pub(crate) async fn update_contributed_listeners(&self) {
        let mut listeners = self.listeners.lock().await;
        if listeners.needs_update(&self.registry.snapshot().config) && !self.is_stopping() {
            self.commit_sockets(&mut listeners, PreparedSockets::default()).await;
        }
    }

    /// Gives the workers the sockets of the published configuration: `sockets` for the listeners of
    /// the file, and those that can be opened for contributed ones.
    pub(crate) async fn commit_sockets(
        &self,
        listeners: &mut ListenerManager,
        mut sockets: PreparedSockets,
    ) {
        let config = Arc::clone(&self.registry.snapshot().config);
        let unbound = listeners.prepare_contributed(&config, &mut sockets);
        let known = std::mem::replace(&mut *self.unbound(), unbound.clone());
        unbound.iter().filter(|one| !known.contains(one)).for_each(|one| warn!("{one}"));
        let gone = listeners.commit(&config, sockets).await;
        listeners.forget_inherited();
        *self.bound.lock() = listeners.bound();
        if !gone.is_empty() {
            close_after_grace(self, gone, config.grace);
        }
    }
}

/// Reads and checks the file on a thread of low priority, because clients and the admin API must
/// not wait while ten thousand routes are checked.
async fn load_in_background(
    path: PathBuf,
    running: Arc<Config>,
) -> Result<LoadedFile, ReloadError> {
    let (sender, loaded) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("load-config".into()).spawn(inherit(move || {
        evenkeel_net::lower_thread_priority();
        for warning in mounts::warnings(&path) {
            tracing::warn!("{warning}");
        }
        let _ = sender.send(reload_file(&path, &running));
    }));
    let unreadable =
        |cause: String| ReloadError::File(format!("cannot read the configuration: {cause}"));
    thread.map_err(|error| unreadable(error.to_string()))?;
    // The thread sends nothing only if it panics, which the panic hook reports.
    let loaded =
        loaded.await.map_err(|_| unreadable("an internal error; see the log".to_owned()))?;
    loaded.map_err(ReloadError::from)
}

/// Closes the connections of removed listeners after the grace period.
fn close_after_grace(balancer: &Balancer, gone: Vec<ListenerName>, grace: Duration) {
    let connections = Arc::clone(balancer.registry.connections());
    let old_processes = Arc::clone(&balancer.old_processes);
    let removed = Instant::now();
    balancer.tasks.spawn_finite("removed listeners", async move {
        tokio::time::sleep(grace).await;
        for connection in connections.list() {
            if connection.since <= removed && gone.contains(&connection.listener) {
                connections.close(connection.id);
            }
        }
        for name in &gone {
            // One that does not respond ends with its own grace period.
            let _ = old_processes.close(ConnectionSelector::Listener(name.as_str())).await;
        }
    });
}
