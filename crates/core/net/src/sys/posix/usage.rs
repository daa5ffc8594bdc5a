//! This process's resource usage. POSIX reports only the peak of its memory, which is of no use.

use rustix::time::{ClockId, clock_gettime};

/// Resident memory, which is unknown.
pub fn resident_bytes() -> Option<u64> {
    None
}

/// Anonymous memory, which is unknown.
pub fn anonymous_bytes() -> Option<u64> {
    None
}

/// Open file descriptors; `None` if unknown.
pub fn open_descriptors() -> Option<u64> {
    let count = std::fs::read_dir("/dev/fd").ok()?.count() as u64;
    // Without fdescfs, FreeBSD lists only the standard streams. One is the directory being read.
    (count > 3).then(|| count - 1)
}

/// The process's CPU time per core, as an estimate of how long the average worker has run.
pub fn worker_busy_ns() -> Option<u64> {
    let busy = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok()?;
    let cores = std::thread::available_parallelism().ok()?.get();
    u64::try_from(busy.as_nanos() / cores as u128).ok()
}
