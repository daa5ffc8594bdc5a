//! The library's error type.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use evenkeel_config::BoxError;
use evenkeel_server::{ReloadError, StartError};

/// Why a balancer does not run: one line per problem, each with its remedy.
///
/// Its `source` is the underlying cause, if there is one, such as the [`std::io::Error`] of a
/// failed bind. Errors are equal if their kinds and messages are.
pub struct Error {
    kind: ErrorKind,
    /// It is never changed, so a panic cannot leave it inconsistent.
    inner: AssertUnwindSafe<Arc<dyn std::error::Error + Send + Sync>>,
}

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The configuration is invalid or unreadable, or needs what this process lacks, such as a
    /// capability or a writable log.
    Config,
    /// An address cannot be listened on.
    Bind,
    /// The cluster cannot be joined.
    Cluster,
    /// The balancer is stopping, or is not running.
    Stopping,
    /// A thread cannot be started, or Evenkeel has a bug.
    Internal,
}

impl Error {
    /// The category of the error, for programs that handle some errors differently.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, inner: impl Into<BoxError>) -> Self {
        Self { kind, inner: AssertUnwindSafe(inner.into().into()) }
    }

    pub(crate) fn not_running() -> Self {
        Self::new(ErrorKind::Stopping, "the balancer is not running")
    }

    pub(crate) fn of_start(error: StartError) -> Self {
        let kind = match error {
            StartError::Subsystem(error) => return Self::of_reload(error),
            StartError::Listener(_) | StartError::Admin(_) | StartError::Inherited(_) => {
                ErrorKind::Bind
            }
            StartError::PidFile { .. }
            | StartError::Deployments(_)
            | StartError::Orders(..)
            | StartError::Log(_)
            | StartError::Privileges(_)
            | StartError::Source(_) => ErrorKind::Config,
            StartError::Cluster(_) => ErrorKind::Cluster,
            StartError::Control(_) | StartError::Worker(_) | StartError::Panic => {
                ErrorKind::Internal
            }
        };
        Self::new(kind, error)
    }

    pub(crate) fn of_reload(error: ReloadError) -> Self {
        let kind = match error {
            ReloadError::Bind(_) | ReloadError::Dsr(_) => ErrorKind::Bind,
            ReloadError::Draining => ErrorKind::Stopping,
            _ => ErrorKind::Config,
        };
        Self::new(kind, error)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.inner.0.source()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.inner.0)
    }
}

/// Shows the message, since this is what `main` prints when it returns an error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Error").field(&self.to_string()).finish()
    }
}

impl Clone for Error {
    fn clone(&self) -> Self {
        Self { kind: self.kind, inner: AssertUnwindSafe(Arc::clone(&self.inner.0)) }
    }
}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.to_string() == other.to_string()
    }
}

impl Eq for Error {}

#[cfg(test)]
mod tests {
    use std::error::Error as _;
    use std::io;
    use std::net::TcpListener;
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use evenkeel_server::{Server, load_text};

    use super::*;
    use crate::Config;

    #[test]
    fn an_address_in_use_has_its_kind_and_the_system_error_as_source() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = taken.local_addr().unwrap();
        let text = format!(
            "admin.bind = 'off'\nworkers.count = 1\npool.app.targets = ['{at}']\n\
             [listener.web]\nbind = '{at}'\nprotocol = 'tcp'\npool = 'app'"
        );
        let config = load_text(&text, "test".as_ref()).unwrap();
        let error = Error::of_start(Server::start(config).unwrap_err());
        assert_eq!(error.kind(), ErrorKind::Bind);
        assert!(error.to_string().starts_with(&format!("cannot listen on {at}")), "{error}");
        let source = error.source().unwrap().downcast_ref::<io::Error>().unwrap();
        assert_eq!(source.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn errors_compare_by_kind_and_message_and_are_unwind_safe() {
        fn unwind_safe<T: UnwindSafe + RefUnwindSafe>(value: T) -> T {
            value
        }
        let missing = |path| unwind_safe(Config::from_file(path).check().unwrap_err().clone());
        assert_eq!(missing("absent.toml").kind(), ErrorKind::Config);
        assert_eq!(missing("absent.toml"), missing("absent.toml"));
        assert_ne!(missing("absent.toml"), missing("other.toml"));
    }
}
