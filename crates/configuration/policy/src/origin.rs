//! Where a contributed route, pool or certificate comes from.

use std::fmt;
use std::sync::Arc;

/// Names a contributed object. Displayed as `route "shop" from "docker"`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Origin {
    /// The name of the source that contributed it.
    pub source: Arc<str>,
    /// What it is.
    pub kind: ObjectKind,
    /// Its name in that source.
    pub name: Arc<str>,
}

/// What a source can contribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ObjectKind {
    /// A route of a listener.
    Route,
    /// A pool with its targets.
    Pool,
    /// A certificate of a listener.
    Certificate,
    /// A listener.
    Listener,
}

impl ObjectKind {
    /// `route`, `pool`, `certificate` or `listener`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Route => "route",
            Self::Pool => "pool",
            Self::Certificate => "certificate",
            Self::Listener => "listener",
        }
    }
}

impl Origin {
    #[doc(hidden)]
    pub fn new(source: Arc<str>, kind: ObjectKind, name: Arc<str>) -> Self {
        Self { source, kind, name }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} from {:?}", self.kind.as_str(), self.name, self.source)
    }
}
