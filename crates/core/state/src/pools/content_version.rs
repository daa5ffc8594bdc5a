//! Tells the cached responses of a pool from those of the application that it had before.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use evenkeel_config::Pool;

/// Part of the key of each cached response. No two pools ever have the same.
#[derive(Debug)]
pub struct ContentVersion(AtomicU64);

impl Default for ContentVersion {
    fn default() -> Self {
        Self(AtomicU64::new(next_number()))
    }
}

impl ContentVersion {
    /// The current number.
    pub fn get(&self) -> u64 {
        self.0.load(Acquire)
    }

    /// Makes all responses so far unreachable, including those that are still being fetched.
    pub(crate) fn advance(&self) {
        self.0.store(next_number(), Release);
    }
}

fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Relaxed)
}

/// Whether a pool has none of its listed targets any more, but others, as after a deployment.
pub(crate) fn is_replaced(old: &Arc<Pool>, new: &Arc<Pool>) -> bool {
    if Arc::ptr_eq(old, new) || new.targets.is_empty() {
        return false;
    }
    // A container may get another address each time it wakes.
    if let Some((old, new)) = old.sleep.as_ref().zip(new.sleep.as_ref())
        && !new.containers.is_empty()
        && old.containers.iter().map(|one| &one.id).eq(new.containers.iter().map(|one| &one.id))
    {
        return false;
    }

    let known: HashSet<_> = old.targets.iter().map(|target| &target.address).collect();
    !new.targets.iter().any(|target| known.contains(&target.address))
}
