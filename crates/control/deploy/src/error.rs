//! Why a request about a deployment is rejected.

use evenkeel_types::Reason;

use crate::storage::StorageError;

/// Why a request about a deployment is rejected. Nothing has changed then.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// A field of the request is invalid, or does not suit the pool.
    #[error("{message}")]
    Invalid {
        /// The field.
        at: &'static str,
        /// What is wrong with it.
        message: String,
    },
    /// The pool does not exist.
    #[error("there is no pool {0:?}")]
    NoPool(String),
    /// The pool has had no deployment in this process, or a later one.
    #[error("this process has no such deployment; `evenkeel status targets` shows what serves")]
    NoDeployment,
    /// Another deployment of the pool, of these targets, is in progress.
    #[error(
        "a deployment of {0} is in progress; wait for it, or end it with `deploy POOL --cancel`"
    )]
    InProgress(String),
    /// The process is stopping, or another has taken over.
    #[error("this process is stopping; nothing was changed")]
    Stopping,
    /// The result could not survive a restart.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl DeployError {
    /// The reason to report.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Invalid { .. } => Reason::BadInput,
            Self::NoPool(_) | Self::NoDeployment => Reason::NotFound,
            Self::InProgress(_) => Reason::DeploymentRunning,
            Self::Stopping => Reason::Draining,
            Self::Storage(_) => Reason::DeploymentNotStored,
        }
    }

    pub(crate) fn invalid(at: &'static str, message: impl Into<String>) -> Self {
        Self::Invalid { at, message: message.into() }
    }
}
