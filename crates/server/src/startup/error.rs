//! Why a balancer did not start.

use std::io;
use std::path::PathBuf;

use evenkeel_net::BindError;
use evenkeel_telemetry::log::{LogError, with_advice};

use crate::config::reload_error::ReloadError;

/// Why a balancer did not start. Displayed as one line: what failed, and what to do. Nothing is
/// left behind.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A source of contributions cannot start.
    #[error("{0}")]
    Source(String),
    /// A listener cannot listen.
    #[error(transparent)]
    Listener(BindError),
    /// Another subsystem cannot apply the configuration.
    #[error(transparent)]
    Subsystem(ReloadError),
    /// The admin API cannot listen.
    #[error("admin API: {0}; change `bind` in [admin] (or --admin), or set it to \"off\"")]
    Admin(#[source] BindError),
    /// The cluster cannot be joined; says why, and what to do.
    #[error("cluster: {0}")]
    Cluster(#[source] evenkeel_cluster::JoinError),
    /// The stored deployments cannot be read.
    #[error(transparent)]
    Deployments(evenkeel_deploy::StorageError),
    /// The stored orders cannot be read.
    #[error(
        "cannot read the stored orders in {}: {}; remove the file to start without them",
        .0.display(), evenkeel_telemetry::humanize::cause(.1)
    )]
    Orders(PathBuf, #[source] io::Error),
    /// The pid file cannot be written.
    #[error("cannot write the pid file {}: {}", path.display(), with_advice(source))]
    PidFile {
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A log cannot be written.
    #[error(transparent)]
    Log(LogError),
    /// The control plane's thread or runtime cannot start.
    #[error("cannot start the control runtime: {0}")]
    Control(#[source] io::Error),
    /// The sockets of the old process, or of the service manager, cannot be used.
    #[error("cannot use the sockets that were passed to this process: {0}")]
    Inherited(#[source] io::Error),
    /// The process lacks a privilege that the configuration needs. The message names it and the
    /// remedy.
    #[error("{0}")]
    Privileges(String),
    /// A data worker cannot start.
    #[error("cannot start the data workers: {0}")]
    Worker(#[source] io::Error),
    /// A panic, reported like any other.
    #[error("a bug in Evenkeel; please report it with the messages above")]
    Panic,
}

impl From<ReloadError> for StartError {
    fn from(error: ReloadError) -> Self {
        match error {
            ReloadError::Bind(error) => Self::Listener(error),
            other => Self::Subsystem(other),
        }
    }
}
