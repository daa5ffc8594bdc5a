//! Which database has responded to a probe, since several targets may lead to the same one.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// What the running probe has learnt, as a hash.
#[derive(Debug, Default)]
pub(crate) struct ServerIdentity(AtomicU64);

impl ServerIdentity {
    /// `description` is a value that only this server has.
    pub(crate) fn set(&self, description: &impl Hash) {
        let mut hasher = DefaultHasher::new();
        description.hash(&mut hasher);
        self.0.store(hasher.finish(), Relaxed);
    }

    pub(crate) fn take(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.0.swap(0, Relaxed))
    }
}
