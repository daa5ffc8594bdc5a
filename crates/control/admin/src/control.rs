//! The interface between the API and the process that hosts it, and the error type for rejected
//! requests.

pub(crate) mod files;
pub(crate) mod fleet;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use evenkeel_admin_api::{
    Connection, Deployment, EditDeployment, Explain, Explanation, FailedProbe, NewDeployment,
    OldProcess, Plan, Purged, Resumed,
};
use evenkeel_cache::Purge;
use evenkeel_config::edit::{RouteChange, RouteKeys, TargetEdit};
use evenkeel_state::ConnectionId;
use evenkeel_types::{PoolName, Reason, TargetAddr};

use self::files::{BoundPlan, EditMode, FileEdit, StoredFiles};
use self::fleet::FleetControl;

/// Why a request cannot be explained.
#[derive(Debug, thiserror::Error)]
pub enum ExplainError {
    /// The description of the request or its client is invalid.
    #[error("{0}")]
    Request(String),
    /// No listener would receive it, or several might.
    #[error("{0}")]
    Listener(String),
}

/// The result of an asynchronous operation of [`ProcessControl`]. It is boxed so that the trait can
/// be an object, and handlers are not compiled for each implementation.
pub type ControlFuture<'c, T> = Pin<Box<dyn Future<Output = Result<T, ApiRejection>> + Send + 'c>>;

/// The operations that the API needs from the process that hosts it.
pub trait ProcessControl: Send + Sync + 'static {
    /// Reads the configuration file again and applies it.
    fn reload(&self, mode: ReloadMode) -> ControlFuture<'_, Plan>;

    /// Confirms the configuration of a [`ReloadMode::UntilConfirmed`]; `false` if none is pending.
    /// The caller must hold the change lock.
    fn confirm(&self) -> ControlFuture<'_, bool>;

    /// The earlier configurations, the newest first: when each was replaced, and what was changed
    /// then.
    fn revisions(&self) -> Vec<(SystemTime, Vec<String>)>;

    /// The configuration from `steps` revisions ago, as TOML.
    fn revision_text(&self, steps: usize) -> ControlFuture<'_, Option<String>>;

    /// Applies the configuration from `steps` revisions ago, or with `dry_run` only returns what
    /// that would change. The caller must hold the change lock.
    fn rollback(&self, steps: usize, dry_run: bool) -> ControlFuture<'_, Plan>;

    /// Replaces the process by a new one, and returns its id once it serves.
    fn upgrade(&self) -> ControlFuture<'_, u32>;

    /// Applies a configuration text, or with `dry_run` only returns what it would change.
    /// `if_match` is the required ETag of the current configuration; a mismatch is rejected with
    /// [`Reason::Conflict`]. The caller must hold the change lock.
    fn replace(
        &self,
        text: String,
        if_match: Option<String>,
        dry_run: bool,
    ) -> ControlFuture<'_, Plan>;

    /// Changes one route of the current configuration and applies the result, like
    /// [`ProcessControl::replace`]. Returns what changed, and the route's new keys for
    /// [`ProcessControl::save`]; `None` if it was removed.
    fn change_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> ControlFuture<'_, (Plan, Option<RouteKeys>)>;

    /// The current configuration as TOML, with the credentials that it spells out, and its etag (letters, digits and `-`,
    /// without quotes).
    fn config(&self) -> ControlFuture<'_, (String, String)>;

    /// Only that etag, which may be known without printing the configuration.
    fn config_etag(&self) -> ControlFuture<'_, String> {
        Box::pin(async { Ok(self.config().await?.1) })
    }

    /// Writes a runtime change, which is already in effect, to the configuration file, keeping its
    /// comments.
    fn save(&self, edit: SavedEdit) -> ControlFuture<'_, ()>;

    /// Returns once the orders and bans so far are on the disk.
    fn store_orders(&self) -> ControlFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Why the last write of orders and bans has failed.
    fn storage_error(&self) -> Option<String> {
        None
    }

    /// Reads the configuration files.
    fn config_files(&self) -> ControlFuture<'_, StoredFiles> {
        Box::pin(async { Err(no_file()) })
    }

    /// Writes one configuration file and reloads, or only returns what that would
    /// change. The caller must not hold the change lock.
    fn edit_file(&self, _edit: FileEdit, _mode: EditMode) -> ControlFuture<'_, BoundPlan> {
        Box::pin(async { Err(no_file()) })
    }

    /// Acts on the deployment of a pool, and returns its state.
    fn deployment<'c>(
        &'c self,
        pool: &'c str,
        command: DeploymentCommand,
    ) -> ControlFuture<'c, Deployment>;

    /// Ends the pause of a pool once a target is healthy, or else after the timeout.
    fn resume<'c>(&'c self, pool: &'c str, timeout_ms: Option<u32>) -> ControlFuture<'c, Resumed>;

    /// Probes a target once. Returns the failure, if there is one.
    fn probe<'c>(
        &'c self,
        pool: &'c str,
        target: &'c TargetAddr,
    ) -> ControlFuture<'c, Option<FailedProbe>>;

    /// Explains how a request would currently be handled.
    ///
    /// # Errors
    /// Why the request description is invalid.
    fn explain(&self, request: &Explain) -> Result<Explanation, ExplainError>;

    /// Listeners by name, each with its actual addresses, including ports chosen by the kernel.
    fn bound_addrs(&self) -> Vec<(String, Vec<String>)>;

    /// The processes that serve clients. Old ones come first, since connections move from them to
    /// this one.
    fn process_ids(&self) -> Vec<u32> {
        let old = self.old_processes().into_iter().map(|old| old.pid);
        old.chain([std::process::id()]).collect()
    }

    /// Information about the process.
    fn process_info(&self) -> ProcessInfo;

    /// How the running configuration relates to the file.
    fn file_status(&self) -> FileStatus;

    /// What the configuration file had when it was last applied or saved to; `None` without a file.
    fn saved_config(&self) -> Option<std::sync::Arc<evenkeel_config::Config>> {
        None
    }

    /// Removes stored responses, on all nodes.
    fn purge_cache(&self, purge: Purge) -> ControlFuture<'_, Purged>;

    /// `None` unless the process is a node of a fleet.
    fn fleet(&self) -> Option<&dyn FleetControl> {
        None
    }

    /// For each other node that can be compared, the listeners and routes in which it differs.
    fn node_differences(&self) -> BTreeMap<String, Vec<String>> {
        BTreeMap::new()
    }

    /// Whether another process has taken over, so that a change made here would be lost.
    fn is_replaced(&self) -> bool {
        false
    }

    /// The stored history, which may be off.
    fn history(&self) -> Option<&std::sync::Arc<evenkeel_history::History>> {
        None
    }

    /// The processes from before upgrades that still run.
    fn old_processes(&self) -> Vec<OldProcess> {
        Vec::new()
    }

    /// Passes changes on to them, and updates the registry's counts of what they have in flight.
    fn sync_old_processes(&self) -> ControlFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The first `limit` connections of each of them.
    fn old_connections(&self, _limit: usize) -> ControlFuture<'_, Vec<Connection>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Closes connections of theirs, and returns how many.
    fn close_old_connections<'c>(
        &'c self,
        _which: ConnectionSelector<'c>,
    ) -> ControlFuture<'c, usize> {
        Box::pin(async { Ok(0) })
    }
}

fn no_file() -> ApiRejection {
    ApiRejection::not_found("the process was started without a configuration file")
}

/// What can be done with the deployment of a pool.
#[derive(Debug, Clone)]
pub enum DeploymentCommand {
    /// Begin one.
    Start(NewDeployment),
    /// Only return its state.
    Show,
    /// Keep one with `hold` alive, or let it continue.
    Proceed(EditDeployment),
    /// End the one with this ID, or any.
    Cancel(Option<String>),
}

/// Selects client connections, in terms that all processes share.
#[derive(Debug, Clone, Copy)]
pub enum ConnectionSelector<'s> {
    /// The one with this ID.
    Id(ConnectionId),
    /// Those of a listener.
    Listener(&'s str),
    /// Those that a target serves, or served last.
    Served {
        /// `None`: in any pool.
        pool: Option<&'s str>,
        /// `None`: any target.
        target: Option<&'s TargetAddr>,
    },
}

/// How the running configuration relates to the file.
#[derive(Debug, Clone, Default)]
pub struct FileStatus {
    /// Why the last reload was rejected; `None` if it succeeded, or there was none.
    pub rejection: Option<String>,
    /// Whether the configuration was changed at run time, and the file lacks that change.
    pub has_unsaved_changes: bool,
}

/// How the configuration file is reloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadMode {
    /// Apply it.
    Now,
    /// Change nothing, and report what would change.
    DryRun,
    /// Apply it, and roll back after this time unless it has been confirmed.
    UntilConfirmed(Duration),
}

/// Information about the process.
#[derive(Debug, Clone)]
pub struct ProcessInfo {
    /// The running version.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// When it started.
    pub started: SystemTime,
    /// The number of data workers.
    pub workers: usize,
    /// The file that [`ProcessControl::reload`] reads and [`ProcessControl::save`] writes.
    pub config_file: Option<PathBuf>,
    /// In how many seconds an unconfirmed configuration is undone.
    pub rollback_in_s: Option<u64>,
    /// Whether the process is stopping.
    pub draining: bool,
    /// Whether all listeners accept clients.
    pub ready: bool,
}

/// Identifies a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteLocator {
    /// The name of its listener.
    pub listener: String,
    /// Its name or, if it has none, its conditions; see [`evenkeel_config::Route::label`].
    pub route: String,
}

/// A runtime change to be written to the file.
#[derive(Debug, Clone, PartialEq)]
pub enum SavedEdit {
    /// A target was added.
    Add {
        /// Its pool.
        pool: PoolName,
        /// The new target.
        target: evenkeel_config::Target,
    },
    /// A target was removed.
    Remove {
        /// Its pool.
        pool: PoolName,
        /// Its address.
        address: TargetAddr,
    },
    /// A target's settings changed.
    Set {
        /// Its pool.
        pool: PoolName,
        /// Its address.
        address: TargetAddr,
        /// The new settings.
        edit: TargetEdit,
    },
    /// A route was added, changed or removed.
    Route {
        /// Which route.
        place: RouteLocator,
        /// The route's new keys; `None` if it was removed.
        keys: Option<RouteKeys>,
        /// The keys that were named, if the others were to stay. Only these change in a file that has
        /// the route, since that file may differ from the running configuration.
        patch: Option<RouteKeys>,
    },
}

/// Why a request was rejected. Nothing has changed, except with [`Reason::SaveFailed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiRejection {
    /// The reason, which determines the status.
    pub reason: Reason,
    /// A one-sentence, human-readable message without secrets.
    pub message: String,
    /// The position in the request: a field, a query parameter, or `line:column`.
    pub at: Option<String>,
    /// Every problem of a configuration, with its position.
    pub problems: Vec<String>,
}

impl ApiRejection {
    /// A rejection without a position.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), at: None, problems: Vec::new() }
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(Reason::NotFound, message)
    }

    /// Adds the position.
    #[must_use]
    pub fn at(mut self, at: impl Into<String>) -> Self {
        self.at = Some(at.into());
        self
    }

    /// A rejection that lists all problems of a configuration.
    pub fn problems(problems: &evenkeel_config::Problems) -> Self {
        let count = problems.list.len().saturating_add(problems.omitted);
        let plural = if count == 1 { "" } else { "s" };
        Self {
            reason: Reason::BadConfig,
            message: format!("the configuration has {count} problem{plural}; nothing was changed"),
            at: problems.list.first().map(|p| format!("{}:{}", p.line, p.column)),
            problems: problems.lines(),
        }
    }
}
