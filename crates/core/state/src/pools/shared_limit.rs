//! A limit of a target, a pool or a listener that several processes share after an upgrade.
//!
//! The serving process enforces it. It reserves the permits that old processes hold or wait for, and
//! an old process takes another one only when the serving one grants it.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// The value of `grants` in a process that decides for itself.
const UNRESTRICTED: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct SharedLimit {
    /// The leases of old processes.
    held: AtomicU32,
    /// Those of them that [end by themselves](crate::Lease::set_finite).
    finite: AtomicU32,
    /// All their leases, and the ones that they wait for.
    reserved: AtomicU32,
    /// In an old process: how many more permits it may take.
    grants: AtomicU32,
}

impl Default for SharedLimit {
    fn default() -> Self {
        Self { held: 0.into(), finite: 0.into(), reserved: 0.into(), grants: UNRESTRICTED.into() }
    }
}

impl SharedLimit {
    /// Whether a permit is free while this process has `own` of them.
    pub(crate) fn has_room(&self, own: u32, max: u32) -> bool {
        match self.grants.load(Relaxed) {
            UNRESTRICTED => own < max.saturating_sub(self.reserved.load(Relaxed)),
            grants => grants > 0,
        }
    }

    /// Takes a permit, if one is free, and counts it in `own`.
    pub(crate) fn take(&self, own: &AtomicU32, max: u32) -> bool {
        if !self.is_restricted() {
            let max = max.saturating_sub(self.reserved.load(SeqCst));
            return own.try_update(SeqCst, SeqCst, |own| (own < max).then(|| own + 1)).is_ok();
        }
        // Counted first, so that a report never misses a grant that has just been used.
        own.fetch_add(1, SeqCst);
        let take = |grants: u32| grants.checked_sub((grants != UNRESTRICTED).into());
        let is_granted = self.grants.try_update(SeqCst, SeqCst, take).is_ok();
        own.fetch_sub((!is_granted).into(), SeqCst);
        is_granted
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.grants.load(SeqCst) != UNRESTRICTED
    }

    /// Replaces the unused grants; `None` lets this process decide again.
    pub(crate) fn set_grants(&self, grants: Option<u32>) {
        self.grants.store(grants.unwrap_or(UNRESTRICTED), SeqCst);
    }

    #[inline]
    pub(crate) fn held_elsewhere(&self) -> u32 {
        self.held.load(Relaxed)
    }

    pub(crate) fn finite_elsewhere(&self) -> u32 {
        self.finite.load(Relaxed)
    }

    pub(crate) fn set_finite_elsewhere(&self, finite: u32) {
        if finite != self.finite_elsewhere() {
            self.finite.store(finite, Relaxed);
        }
    }

    pub(crate) fn wanted_elsewhere(&self) -> u32 {
        self.reserved.load(Relaxed).saturating_sub(self.held_elsewhere())
    }

    /// Records the usage of old processes. Returns how many permits that frees.
    pub(crate) fn reserve(&self, held: u32, wanted: u32) -> u32 {
        // Most targets have none, and workers should keep their copies of the cache line.
        if (held, wanted) == (self.held_elsewhere(), self.wanted_elsewhere()) {
            return 0;
        }
        let reserved = held.saturating_add(wanted);
        self.held.store(held, Relaxed);
        self.reserved.swap(reserved, SeqCst).saturating_sub(reserved)
    }
}
