//! What the store in memory needs from a second level.
//!
//! The second level decides nothing about HTTP. A response from there enters memory with a
//! [`FetchTicket`](crate::FetchTicket), like one from a target, and is used only through memory.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use crate::purge::Purge;

/// A larger and slower place for responses. Only the proxy knows its type.
pub trait SecondLevel: Any + Debug + Send + Sync {
    /// Removes the responses for a URL, and returns their number. This must not block.
    fn invalidate(&self, url: &[u8]) -> usize;

    /// Makes the selected responses unreachable. This must not block.
    fn remove(&self, removal: Removal);

    /// Blocks until all removals so far would survive a loss of power, or until the disk has failed.
    fn flush(&self);

    /// Its present figures.
    fn usage(&self) -> DiskUsage;
}

/// A selection of responses that only a search could find.
#[derive(Debug, Clone)]
pub enum Removal {
    /// Those that a purge covers.
    Purge(Arc<Purge>),
    /// Those of the pool with this name.
    Pool(String),
    /// Those of purges that could not be kept. Every response then needs a validation.
    Unknown,
}

/// The figures of a second level.
#[derive(Debug, Clone, Default)]
pub struct DiskUsage {
    /// What its responses occupy.
    pub bytes: u64,
    /// How many it has.
    pub responses: u64,
    /// How many requests got a response from it.
    pub hits: u64,
    /// How many responses were deleted to make room.
    pub evictions: u64,
    /// How many operations have failed.
    pub errors: u64,
    /// Its index is incomplete.
    pub is_loading: bool,
    /// The description of a recent failure.
    pub fault: Option<String>,
}
