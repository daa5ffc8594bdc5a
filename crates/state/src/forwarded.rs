//! Counters of traffic that no worker sees (direct server return).

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use crate::cells::{TargetCell, Totals};

/// What the kernel has sent to a target, over all listeners.
#[derive(Debug, Default)]
pub struct Forwarded {
    flows: AtomicU64,
    bytes: AtomicU64,
    open: AtomicU32,
}

impl Forwarded {
    /// Counts new flows, and bytes of any.
    pub fn add(&self, flows: u64, bytes: u64) {
        self.flows.fetch_add(flows, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// Replaces one listener's number of open flows by a newer one.
    pub fn recount(&self, before: u32, now: u32) {
        self.open.fetch_add(now.wrapping_sub(before), Relaxed);
    }

    /// Flows open now.
    pub fn open(&self) -> u64 {
        self.open.load(Relaxed).into()
    }

    /// The counts that go on in the next process.
    pub(crate) fn as_cell(&self) -> TargetCell {
        let cell = TargetCell::default();
        cell.started.add(self.flows.load(Relaxed));
        cell.bytes_to.add(self.bytes.load(Relaxed));
        cell
    }

    pub(crate) fn added_to(&self, mut totals: Totals) -> Totals {
        totals.started += self.flows.load(Relaxed);
        totals.bytes_to += self.bytes.load(Relaxed);
        totals.in_flight += self.open();
        totals
    }
}
