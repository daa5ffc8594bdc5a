//! The only source of time and random numbers in this crate, apart from tokio's timers.

use std::time::Duration;

pub(crate) use source::{random, uptime, wall_time};

/// Seconds since 1970.
pub(crate) fn unix_time() -> i64 {
    wall_time().as_secs().cast_signed()
}

/// The time until the wall clock shows this second.
pub(crate) fn time_until(second: i64) -> Duration {
    Duration::from_secs(second.max(0).cast_unsigned()).saturating_sub(wall_time())
}

mod source {
    use std::hash::{BuildHasher, RandomState};
    use std::time::{Duration, UNIX_EPOCH};

    pub(crate) use evenkeel_state::uptime;

    pub(crate) fn wall_time() -> Duration {
        UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    pub(crate) fn random() -> u64 {
        RandomState::new().hash_one(())
    }
}
