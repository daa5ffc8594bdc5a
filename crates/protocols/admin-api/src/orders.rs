//! What an operator has ordered, and how long a change lasts.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The header of the response to a change that has a word of [`Outlasts`].
pub const OUTLASTS_HEADER: &str = "evenkeel-outlasts";

/// An admin state of a pool or a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Order {
    /// The pool.
    pub pool: String,
    /// The address of the target; null for the whole pool.
    pub target: Option<String>,
    /// `draining`, `drained`, `disabled`, `in maintenance` or `paused`.
    pub state: String,
    /// How many seconds ago it was given.
    pub age_s: u64,
}

/// What a change outlasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlasts {
    /// The next reload undoes it.
    Nothing,
    /// It outlasts a reload, but not a restart.
    Reload,
    /// It outlasts a reload, an upgrade and a restart.
    Restart,
}

impl Outlasts {
    /// The value of [`OUTLASTS_HEADER`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Reload => "reload",
            Self::Restart => "restart",
        }
    }

    /// Reads that value.
    pub fn parse(text: &[u8]) -> Option<Self> {
        [Self::Nothing, Self::Reload, Self::Restart]
            .into_iter()
            .find(|one| one.as_str().as_bytes() == text)
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, state, .. } = self;
        match &self.target {
            Some(target) => write!(f, "{target} in {pool} is {state}"),
            None => write!(f, "pool {pool} is {state}"),
        }
    }
}
