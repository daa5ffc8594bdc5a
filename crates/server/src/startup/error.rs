//! Why a balancer did not start.

use std::path::PathBuf;
use std::{fmt, io};

use evenkeel_net::BindError;
use evenkeel_telemetry::log::{LogError, with_advice};

/// Why a balancer did not start. Displayed as one line: what failed, and what to do. Nothing is
/// left behind.
#[derive(Debug)]
pub enum StartError {
    /// A listener cannot listen.
    Listener(BindError),
    /// Direct server return cannot be set up.
    Dsr(evenkeel_dsr::DsrError),
    /// The admin API cannot listen.
    Admin(BindError),
    /// The cluster cannot be joined; says why, and what to do.
    Cluster(evenkeel_cluster::JoinError),
    /// The pid file cannot be written.
    PidFile {
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A log cannot be written.
    Log(LogError),
    /// The control plane's thread or runtime cannot start.
    Control(io::Error),
    /// The sockets of the old process, or of the service manager, cannot be used.
    Inherited(io::Error),
    /// The process lacks a privilege that the configuration needs. The message names it and the
    /// remedy.
    Privileges(String),
    /// A data worker cannot start.
    Worker(io::Error),
    /// A panic, reported like any other.
    Panic,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listener(error) => error.fmt(f),
            Self::Dsr(error) => error.fmt(f),
            Self::Admin(error) => {
                write!(
                    f,
                    "admin API: {error}; change `bind` in [admin] (or --admin), or set it to \"off\""
                )
            }
            Self::Cluster(why) => write!(f, "cluster: {why}"),
            Self::PidFile { path, source } => {
                write!(f, "cannot write the pid file {}: {}", path.display(), with_advice(source))
            }
            Self::Log(error) => error.fmt(f),
            Self::Control(error) => write!(f, "cannot start the control runtime: {error}"),
            Self::Inherited(error) => {
                write!(f, "cannot use the sockets that were passed to this process: {error}")
            }
            Self::Privileges(missing) => f.write_str(missing),
            Self::Worker(error) => write!(f, "cannot start the data workers: {error}"),
            Self::Panic => {
                f.write_str("a bug in Evenkeel; please report it with the messages above")
            }
        }
    }
}

impl std::error::Error for StartError {}
