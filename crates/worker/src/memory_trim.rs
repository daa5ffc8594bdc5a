//! Returns memory after a peak. Buffers stay with the worker that used them, and allocators keep
//! freed memory per thread. After a peak, that is most of the process's memory, and no other
//! process can use it.
//!
//! The control plane notices that usage has grown since the start, and increments a counter that
//! each worker reads at its next tick. So requests pay nothing, and a small service keeps its spare
//! memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_net::process::anonymous_bytes;

/// How often the control plane checks usage, and repeats the trim request while it is high.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Growth up to this is not considered a peak.
const GROWTH_THRESHOLD_BYTES: u64 = 4 << 20;

/// Coordinates the release of memory among a balancer's threads.
#[derive(Debug)]
pub struct MemoryTrimmer {
    /// Makes the allocator return the calling thread's unused memory.
    allocator: Option<fn()>,
    requests: AtomicU64,
}

impl MemoryTrimmer {
    /// `allocator` returns the calling thread's unused memory to the system.
    pub fn new(allocator: Option<fn()>) -> Self {
        Self { allocator, requests: AtomicU64::new(0) }
    }

    /// The number of trims requested so far. A thread that sees a new value drops its spare
    /// buffers, then calls [`MemoryTrimmer::trim_thread`].
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// Returns the calling thread's unused memory.
    pub fn trim_thread(&self) {
        if let Some(release) = self.allocator {
            release();
        }
    }

    /// Returns the calling thread's unused memory, and asks the workers to return theirs.
    pub fn trim_all(&self) {
        self.requests.fetch_add(1, Relaxed);
        self.trim_thread();
    }

    /// Watches the memory of this process; runs on the control plane.
    pub async fn watch(self: Arc<Self>) {
        let mut lowest = anonymous_bytes().unwrap_or(0);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // If the kernel does not report usage, assume a peak every time.
            let held = anonymous_bytes().unwrap_or(u64::MAX);
            lowest = lowest.min(held);
            if held > lowest + GROWTH_THRESHOLD_BYTES {
                self.trim_all();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_this_process_is_known() {
        let before = anonymous_bytes().unwrap();
        let more = vec![1_u8; 64 << 20];
        assert!(anonymous_bytes().unwrap() > before + (32 << 20), "{} bytes more", more.len());
    }
}
