//! Routes, pools and certificates from a source of your own, such as a database or an orchestrator.
//!
//! Describe everything that the source has in a [`Contribution`], and pass it to [`Source::set`]
//! whenever something changes. This crate's `examples/contributions.rs` is a complete program.

pub use evenkeel_config::contribution::{
    ContributedCertificate, ContributedListener, ContributedPool, ContributedRoute, Contribution,
    ObjectKind, Origin, RejectWith, Rejection, escape_regex, escape_template,
};
pub use evenkeel_config::{KeyPath, PathStep, Problem, Table, Value};
use evenkeel_server::ContributionSource;

use crate::Error;

/// A named source of contributions; see [`Server::source`](crate::Server::source). It can be cloned
/// and moved to other tasks and threads. Its objects stay when it is dropped.
#[derive(Debug, Clone)]
pub struct Source(pub(crate) ContributionSource);

impl Source {
    /// Replaces all objects of this source. The valid ones take effect together before this
    /// returns; the others are returned, each with its problems. Unchanged objects keep their
    /// connections, counters and health states.
    ///
    /// # Errors
    /// The balancer has stopped.
    pub async fn set(&self, objects: Contribution) -> Result<Vec<Rejection>, Error> {
        self.0.replace(Some(objects)).await.ok_or_else(Error::not_running)
    }

    /// Removes all objects of this source. Requests in progress are finished, except WebSockets and
    /// event streams that no other route takes.
    ///
    /// # Errors
    /// The balancer has stopped.
    pub async fn remove(self) -> Result<(), Error> {
        self.0.replace(None).await.map(drop).ok_or_else(Error::not_running)
    }

    /// The objects of this source that are rejected at present. Every reload checks them again, as
    /// does a change by another source.
    pub fn rejections(&self) -> Vec<Rejection> {
        self.0.rejections()
    }
}
