//! The link from a body in memory to its copy in the second level.

use std::any::Any;
use std::fmt::Debug;

/// A response in the [second level](crate::SecondLevel). Only the proxy knows its type.
pub trait StoredCopy: Any + Debug + Send + Sync {
    /// Removes it, because its response was replaced or removed. This must not block.
    fn discard(&self);

    /// What this link takes in memory.
    fn memory_bytes(&self) -> usize;
}
