//! Gives the cache only the memory that a cgroup's limit leaves over.
//!
//! The cache may grow until [`TARGET_PERCENT`] of the limit are in use, and shrinks from
//! [`EVICTION_PERCENT`] on. In between, its size stays: the allocator keeps some of what is evicted,
//! which would otherwise look like further demand, and empty the cache step by step.

use std::time::{Duration, Instant};

use evenkeel_state::{Limit, Registry};
use evenkeel_worker::MemoryTrimmer;

use crate::process::cgroup::MemoryUsage;

const TARGET_PERCENT: u8 = 60;
/// This is below the usage at which workers stop storing and compressing responses.
const EVICTION_PERCENT: u8 = 70;
/// The cache keeps this part of the limit, since busy pages matter most during an overload.
const MIN_SHARE_DIVISOR: u64 = 32;
/// The workers need this long to return evicted memory to the system.
const RESIZE_INTERVAL: Duration = Duration::from_millis(500);

/// Resizes the cache as memory usage changes.
#[derive(Debug, Default)]
pub(super) struct CacheSizer {
    last_resize: Option<Instant>,
}

impl CacheSizer {
    pub(super) fn update(
        &mut self,
        usage: MemoryUsage,
        registry: &Registry,
        trimmer: &MemoryTrimmer,
    ) {
        if self.last_resize.is_some_and(|last| last.elapsed() < RESIZE_INTERVAL) {
            return;
        }
        self.last_resize = Some(Instant::now());

        let cache = registry.cache();
        let cached = cache.used();
        if let Some(available) = available_bytes(usage, cached) {
            cache.set_available(available);
            if available < cached {
                trimmer.trim_all();
            }
        }

        let is_nearly_full = cached > cache.limit() / 4 * 3;
        if cache.is_restricted() && is_nearly_full {
            registry.limits().report(Limit::CacheMemory, "");
        }
    }
}

/// How much a cache that holds `cached` bytes may keep; `None` if that should not change.
fn available_bytes(usage: MemoryUsage, cached: u64) -> Option<u64> {
    if (TARGET_PERCENT..EVICTION_PERCENT).contains(&usage.percent()) {
        return None;
    }

    let target = usage.limit / 100 * u64::from(TARGET_PERCENT);
    let needed = usage.used.saturating_sub(cached);
    Some(target.saturating_sub(needed).max(usage.limit / MIN_SHARE_DIVISOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_gets_what_other_work_leaves() {
        for (used, cached, expected) in [
            (100, 0, Some(500)),
            (590, 490, Some(500)),
            (690, 500, None),
            (800, 500, Some(300)),
            (950, 100, Some(31)),
        ] {
            assert_eq!(available_bytes(MemoryUsage { used, limit: 1000 }, cached), expected);
        }
    }
}
