//! Counts the memory of responses for as long as they exist, in the index or not.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) limit: AtomicU64,
    pub(crate) used: AtomicU64,
    /// How many transfers hold a block.
    pub(crate) transfers: AtomicU64,
    /// How many responses were dropped because their URL had too many.
    pub(crate) dropped_variants: AtomicU64,
}

/// A number of bytes that count as used until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    memory: Arc<Memory>,
    bytes: AtomicU64,
}

impl Reservation {
    /// Does not check the limit. It is for small things whose number the index bounds.
    pub(crate) fn new(memory: &Arc<Memory>, bytes: usize) -> Self {
        let reservation = Self { memory: Arc::clone(memory), bytes: AtomicU64::new(0) };
        reservation.resize(bytes);
        reservation
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Returns `false` if that much is not free.
    pub(crate) fn try_resize(&self, bytes: usize) -> bool {
        let more = allocated(bytes).saturating_sub(self.bytes());
        let limit = self.memory.limit.load(Relaxed);
        let add = |used: u64| Some(used + more).filter(|sum| *sum <= limit);

        let is_free = self.memory.used.try_update(Relaxed, Relaxed, add).is_ok();
        if is_free {
            self.bytes.fetch_add(more, Relaxed);
        }
        is_free
    }

    pub(crate) fn resize(&self, bytes: usize) {
        let bytes = allocated(bytes);
        let before = self.bytes.swap(bytes, Relaxed);
        self.memory.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.bytes(), Relaxed);
    }
}

/// Allocators round up to one of four sizes for each power of two.
fn allocated(bytes: usize) -> u64 {
    let step = (bytes.next_power_of_two() / 8).clamp(16, 64 << 10);
    bytes.next_multiple_of(step) as u64
}
