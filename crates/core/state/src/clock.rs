//! The clock for all sans-I/O crates.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[cfg(test)]
thread_local! {
    /// If it is set, this is the uptime on the thread of a test.
    pub(crate) static VIRTUAL_UPTIME: std::cell::Cell<Option<Duration>> =
        const { std::cell::Cell::new(None) };
}

/// Time since the process started.
pub fn uptime() -> Duration {
    uptime_at(Instant::now())
}

/// The wall clock in seconds since 1970, as certificates state their validity.
pub fn unix_time() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// [`uptime`] at a moment that has already been read.
#[inline]
pub(crate) fn uptime_at(now: Instant) -> Duration {
    static START: OnceLock<Instant> = OnceLock::new();

    #[cfg(test)]
    if let Some(uptime) = VIRTUAL_UPTIME.get() {
        return uptime;
    }
    now.saturating_duration_since(*START.get_or_init(|| now))
}
