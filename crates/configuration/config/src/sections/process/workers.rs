//! `[workers]`.

use std::num::NonZeroU16;

use evenkeel_schema::prelude::*;

table! {
    /// The threads that serve connections.
    WORKERS: WorkersKeys = "workers", alone count;

    /// Their number. `auto` means one per CPU that the cgroup and the affinity mask allow.
    /// Why this default: Each worker has its own sockets and tables, and more workers would only
    /// compete for the CPUs.
    count: Option<u16> = count_or("auto", 1, MAX_WORKERS).needs_restart();
}

/// `[workers] count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerCount {
    /// One per CPU that the cgroup and the affinity mask allow.
    Auto,
    /// Exactly this many.
    Fixed(NonZeroU16),
}

impl WorkerCount {
    pub(crate) fn read(reader: &Reader<'_, WorkersKeys>) -> Self {
        reader.get(WORKERS.count).and_then(NonZeroU16::new).map_or(Self::Auto, Self::Fixed)
    }

    pub(crate) fn print(self, out: &mut TableEntries) {
        let count = if let Self::Fixed(count) = self { Some(count.get()) } else { None };
        out.put(WORKERS.count, &count);
    }
}
