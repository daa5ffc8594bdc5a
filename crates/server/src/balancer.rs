//! The running balancer as seen by the control plane. Every configuration is applied here, whatever
//! triggered the change.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use evenkeel_admin::ApiRejection;
use evenkeel_config::{Change, Config, Hints, Problems, effective_config};
use evenkeel_net::{BindError, SessionTickets};
use evenkeel_state::Registry;
use evenkeel_telemetry::log::{LogError, Logs, OpenedLogs, ProcessLog, inherit};
use evenkeel_types::{BindAddr, ListenerName, Reason};
use evenkeel_udp::HandoverSocket;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::affinity_sync::AffinitySync;
use crate::config::file_state::FileState;
use crate::config::loader::{LoadError, reload_file};
use crate::config::revisions::Revisions;
use crate::listen_addr::ListenAddr;
use crate::listeners::ListenerManager;
use crate::process::capabilities;
use crate::process::pid_file::PidFile;
use crate::startup::error::StartError;
use crate::upgrade::protocol::InheritedState;
use crate::upgrade::send::NewProcess;

/// Why a configuration was not applied. Nothing was changed.
#[derive(Debug)]
pub enum ReloadError {
    /// The configuration has problems.
    Config(Problems),
    /// An address could not be listened on.
    Bind(BindError),
    /// Direct server return cannot be set up.
    Dsr(evenkeel_dsr::DsrError),
    /// A log could not be opened.
    Log(LogError),
    /// The configuration file could not be read, or a file that it names could not be written.
    File(String),
    /// The balancer was started without a file, so there is nothing to reload.
    NoFile,
    /// The balancer is stopping.
    Draining,
}

impl ReloadError {
    /// The reason to report.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Config(_) | Self::File(_) | Self::Log(_) => Reason::BadConfig,
            Self::Bind(_) | Self::Dsr(_) => Reason::BindFailed,
            Self::NoFile => Reason::NotFound,
            Self::Draining => Reason::Draining,
        }
    }

    /// One line per problem.
    pub fn lines(&self) -> Vec<String> {
        match self {
            Self::Config(problems) => problems.lines(),
            Self::Bind(error) => vec![error.to_string()],
            Self::Dsr(error) => vec![error.to_string()],
            Self::Log(error) => vec![error.to_string()],
            Self::File(error) => vec![error.clone()],
            Self::NoFile => vec!["the process was started without a configuration file".to_owned()],
            Self::Draining => {
                vec![
                    "the process is stopping; start it again with the new configuration".to_owned(),
                ]
            }
        }
    }
}

impl fmt::Display for ReloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("; "))
    }
}

impl std::error::Error for ReloadError {}

impl From<LoadError> for ReloadError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Problems(problems) => Self::Config(problems),
            other => Self::File(other.to_string()),
        }
    }
}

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
    pub(crate) dsr: evenkeel_dsr::DsrController,
    /// Notified to make the balancer stop.
    pub(crate) stop: Notify,
    pub(crate) draining: AtomicBool,
    /// Serializes changes: binding sockets and applying a configuration must not interleave.
    listeners: tokio::sync::Mutex<ListenerManager>,
    bound: Mutex<Vec<(ListenerName, Vec<BindAddr>)>>,
    revisions: Mutex<Revisions>,
    file_state: Mutex<FileState>,
    /// Empty if no pid file is wanted.
    pid_file: Mutex<Option<PidFile>>,
    /// A duplicate of the admin API's socket, to pass to the new process in an upgrade.
    admin: Option<(BindAddr, OwnedFd)>,
    affinity_sync: Mutex<AffinitySync>,
    pub(crate) tickets: SessionTickets,
    /// The new process, once it has taken over.
    pub(crate) new_process: OnceLock<Arc<NewProcess>>,
    /// Notified when the new process has taken over.
    pub(crate) taken_over: Notify,
}

/// Resources that belong to this process rather than to its configuration.
#[derive(Debug)]
pub(crate) struct ProcessResources {
    /// The configuration file it was started with.
    pub(crate) file: Option<PathBuf>,
    pub(crate) pid_file: Option<PidFile>,
    /// A copy of the admin API's socket.
    pub(crate) admin: Option<(BindAddr, OwnedFd)>,
    pub(crate) affinity_sync: AffinitySync,
    /// Shared, so that any worker can resume a client's TLS session.
    pub(crate) tickets: SessionTickets,
}

impl Balancer {
    pub(crate) fn new(
        registry: Arc<Registry>,
        workers: usize,
        listeners: ListenerManager,
        resources: ProcessResources,
        logs: Arc<Logs>,
    ) -> Self {
        let ProcessResources { file, pid_file, admin, affinity_sync, tickets } = resources;
        Self {
            dsr: evenkeel_dsr::DsrController::new(
                Arc::clone(&registry),
                evenkeel_vrrp::announcement,
            ),
            file_state: Mutex::new(FileState::new(Arc::clone(&registry.snapshot().config))),
            registry,
            file,
            workers,
            started: SystemTime::now(),
            logs,
            stop: Notify::new(),
            draining: AtomicBool::new(false),
            listeners: tokio::sync::Mutex::new(listeners),
            bound: Mutex::default(),
            revisions: Mutex::default(),
            pid_file: Mutex::new(pid_file),
            admin,
            affinity_sync: Mutex::new(affinity_sync),
            tickets,
            new_process: OnceLock::new(),
            taken_over: Notify::new(),
        }
    }

    /// Opens the listeners of the initial configuration, which the registry has already applied.
    /// `takes_over` is set if the old process of an upgrade is still running.
    pub(crate) async fn listen(&self, takes_over: bool) -> Result<(), StartError> {
        let mut listeners = self.listeners.lock().await;
        let config = Arc::clone(&self.registry.snapshot().config);
        let programs = self.dsr.prepare(&config, takes_over).await.map_err(StartError::Dsr)?;
        let prepared = listeners.prepare(&config).map_err(StartError::Listener)?;
        let affinity_sync = self.affinity_sync().prepare(&config).map_err(StartError::Listener)?;
        self.affinity_sync().commit(affinity_sync, &self.registry);
        listeners.commit(&config, prepared).await;
        listeners.forget_inherited();
        self.dsr.start(programs).await;
        self.record_bound(&listeners);
        Ok(())
    }

    /// Blocks other changes until the returned guard is dropped.
    ///
    /// # Errors
    /// The balancer is stopping, or may yet have to undo a reload.
    pub(crate) async fn lock_changes(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, String> {
        let guard = self.registry.lock_changes().await;
        if self.revisions().unconfirmed.is_some() {
            return Err(
                "the configuration is waiting for confirmation; confirm it or roll it back first"
                    .to_owned(),
            );
        }
        if self.is_stopping() { Err(ReloadError::Draining.to_string()) } else { Ok(guard) }
    }

    /// A copy of each listening socket.
    pub(crate) async fn clone_sockets(&self) -> io::Result<InheritedState> {
        self.listeners.lock().await.clone_sockets().await
    }

    /// Ends all UDP flows, and returns them for a process that has taken over.
    pub(crate) async fn take_flows(&self) -> Vec<(usize, ListenAddr, HandoverSocket)> {
        self.listeners.lock().await.take_flows().await
    }

    /// Whether the balancer is draining or about to drain.
    pub(crate) fn is_stopping(&self) -> bool {
        self.draining.load(Relaxed) || self.new_process.get().is_some()
    }

    pub(crate) fn affinity_sync(&self) -> MutexGuard<'_, AffinitySync> {
        self.affinity_sync.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of the admin API's socket, if it is on.
    pub(crate) fn admin_socket(&self) -> io::Result<Option<(BindAddr, OwnedFd)>> {
        self.admin.as_ref().map(|(at, socket)| Ok((at.clone(), socket.try_clone()?))).transpose()
    }

    /// Rereads and applies the configuration file. Returns the changes, and hints about
    /// questionable settings.
    pub(crate) async fn reload(self: &Arc<Self>) -> Result<(Vec<Change>, Hints), ReloadError> {
        // Lock before reading, so that the version read last is the one that takes effect.
        self.reload_locked(&self.registry.lock_changes().await).await
    }

    /// Reads and checks the file.
    pub(crate) async fn load(&self) -> Result<(Config, Hints), ReloadError> {
        let path = self.file.clone().ok_or(ReloadError::NoFile)?;
        debug!(file = %path.display(), "reload: reading the configuration");
        load_in_background(path, self.registry.snapshot().running_config()).await
    }

    /// [`Balancer::reload`] for callers that already hold the change lock.
    pub(crate) async fn reload_locked(
        self: &Arc<Self>,
        _alone: &tokio::sync::MutexGuard<'_, ()>,
    ) -> Result<(Vec<Change>, Hints), ReloadError> {
        let applied = match self.load().await {
            Ok((config, hints)) => {
                hints.list.iter().for_each(|hint| warn!("{hint}"));
                self.apply_from(config, true).await.map(|changes| (changes, hints))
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

    /// Opens new sockets and logs, swaps the configuration, and closes what was removed. On failure
    /// nothing is changed.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        config: Config,
    ) -> Result<Vec<Change>, ReloadError> {
        self.apply_from(config, false).await
    }

    async fn apply_from(
        self: &Arc<Self>,
        config: Config,
        is_from_file: bool,
    ) -> Result<Vec<Change>, ReloadError> {
        capabilities::check(&config).map_err(ReloadError::File)?;
        // Before taking any lock, since a disk may be slow.
        let opened =
            OpenedLogs::of(&effective_config(&self.registry.snapshot().config, &config)).await;
        let mut listeners = self.listeners.lock().await;
        if self.is_stopping() {
            return Err(ReloadError::Draining);
        }
        debug!("reload: opening new sockets");
        let programs = self.dsr.prepare(&config, false).await.map_err(ReloadError::Dsr)?;
        let prepared = listeners.prepare(&config).map_err(ReloadError::Bind)?;
        let affinity_sync = self.affinity_sync().prepare(&config).map_err(ReloadError::Bind)?;
        let logs = self.logs.prepare(opened).map_err(ReloadError::Log)?;
        self.move_pid_file(config.pid_file.as_deref())?;
        listeners.close_removed(&config, &prepared).await;
        let before = Arc::clone(&self.registry.snapshot().config);
        let changes = self.registry.apply(config);
        debug!(changes = changes.len(), "reload: snapshot published");
        self.affinity_sync().commit(affinity_sync, &self.registry);
        let config = Arc::clone(&self.registry.snapshot().config);
        if is_from_file {
            // Before the next await, so that the API never reports the reload as an unsaved change.
            *self.file_state() = FileState::new(Arc::clone(&config));
        }
        if self.logs.commit(logs) {
            listeners.log_to(self.logs.access()).await;
        }
        if let Some(log) = ProcessLog::current() {
            log.apply(&config.log);
        }
        let gone = listeners.commit(&config, prepared).await;
        self.dsr.commit(programs).await;
        self.record_bound(&listeners);
        self.revisions().record(&before, &changes);
        debug!(removed_listeners = gone.len(), "reload: workers updated");
        if !gone.is_empty() {
            self.close_after_grace(gone, config.grace);
        }
        Ok(changes)
    }

    /// Checks that the capabilities and addresses that a configuration needs are available. Changes
    /// nothing.
    pub(crate) async fn can_apply(&self, config: &Config) -> Result<(), ReloadError> {
        capabilities::check(config).map_err(ReloadError::File)?;
        self.listeners.lock().await.can_bind(config).map_err(ReloadError::Bind)?;
        self.affinity_sync().can_bind(config).map_err(ReloadError::Bind)
    }

    pub(crate) fn revisions(&self) -> MutexGuard<'_, Revisions> {
        self.revisions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn file_state(&self) -> MutexGuard<'_, FileState> {
        self.file_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the pid file. This is the last fallible step of applying a configuration.
    fn move_pid_file(&self, path: Option<&Path>) -> Result<(), ReloadError> {
        let mut file = self.pid_file.lock().unwrap_or_else(PoisonError::into_inner);
        let moved = file.as_mut().map_or(Ok(()), |file| file.move_to(path));
        moved.map_err(|error| ReloadError::File(error.to_string()))
    }

    /// Called when a new process has failed to take over.
    pub(crate) fn restore_pid_file(&self) {
        self.pid_file
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .for_each(PidFile::restore);
    }

    /// Called when the process is about to end.
    pub(crate) fn remove_pid_file(&self) {
        *self.pid_file.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Closes the connections of removed listeners after the grace period.
    fn close_after_grace(self: &Arc<Self>, gone: Vec<ListenerName>, grace: Duration) {
        let connections = Arc::clone(self.registry.connections());
        let removed = std::time::Instant::now();
        tokio::spawn(async move {
            tokio::time::sleep(grace).await;
            for connection in connections.list() {
                if connection.since <= removed && gone.contains(&connection.listener) {
                    connections.close(connection.id);
                }
            }
        });
    }

    /// The addresses that each listener really listens on, sorted by name.
    pub(crate) fn bound(&self) -> Vec<(ListenerName, Vec<BindAddr>)> {
        self.bound.lock().unwrap_or_else(PoisonError::into_inner).clone()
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

    /// Stops accepting clients and lets open connections finish.
    pub(crate) async fn drain(&self) {
        let mut listeners = self.listeners.lock().await;
        self.draining.store(true, Relaxed);
        listeners.drain(self.new_process.get()).await;
        self.dsr.stop().await;
    }

    /// Closes the remaining connections.
    pub(crate) async fn close_connections(&self) {
        self.listeners.lock().await.close_connections();
    }

    fn record_bound(&self, listeners: &ListenerManager) {
        *self.bound.lock().unwrap_or_else(PoisonError::into_inner) = listeners.bound();
    }
}

impl From<ReloadError> for ApiRejection {
    fn from(rejected: ReloadError) -> Self {
        match rejected {
            ReloadError::Config(problems) => Self::problems(&problems),
            other => Self::new(other.reason(), other.lines().join("; ")),
        }
    }
}

/// Reads and checks the file on a thread of low priority, because clients and the admin API must
/// not wait while ten thousand routes are checked.
async fn load_in_background(
    path: PathBuf,
    running: Arc<Config>,
) -> Result<(Config, Hints), ReloadError> {
    let (sender, loaded) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("load-config".into()).spawn(inherit(move || {
        evenkeel_net::lower_thread_priority();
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
