//! Why a machine cannot take part in a virtual router.

use std::io;

use evenkeel_types::Reason;

/// A fault, with its message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VrrpError {
    /// The interface is down, or has no carrier.
    #[error("{0}")]
    InterfaceDown(String),
    /// The interface or its own address is missing.
    #[error("{0}")]
    Missing(String),
    /// A system call has failed.
    #[error("{0}")]
    System(String),
}

impl VrrpError {
    pub(crate) fn of(what: &str, error: &io::Error) -> Self {
        Self::System(describe(what, error))
    }

    /// The reason for the role `faulty`.
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::InterfaceDown(_) => Reason::InterfaceDown,
            Self::Missing(_) | Self::System(_) => Reason::Internal,
        }
    }

    /// Whether it ends with a change of the interface.
    pub(crate) fn is_interface_state(&self) -> bool {
        !matches!(self, Self::System(_))
    }
}

/// What has failed and why, without the error number, which does not help users.
pub(crate) fn describe(what: &str, error: &io::Error) -> String {
    let cause = error.to_string();
    format!("{what}: {}", cause.split(" (os error").next().unwrap_or_default().to_lowercase())
}
