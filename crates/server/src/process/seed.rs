//! Random seeds for the sans-I/O crates.

use std::time::{SystemTime, UNIX_EPOCH};

/// For jitter, sampling and hash tables; no secret depends on it.
pub(crate) fn seed() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
    time ^ (u64::from(std::process::id()) << 32)
}
