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

#[cfg(not(test))]
pub(crate) mod source {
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

/// Follows tokio's virtual time, separately for each test's thread.
#[cfg(test)]
pub(crate) mod source {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use evenkeel_types::SplitMix64;
    use tokio::time::Instant;

    const EPOCH: i64 = 2_000_000_000;

    thread_local! {
        static STARTED: Cell<Instant> = Cell::new(Instant::now());
        static OFFSET: Cell<i64> = const { Cell::new(EPOCH) };
        static RANDOM: RefCell<SplitMix64> = RefCell::new(SplitMix64::new(0));
    }

    pub(crate) fn reset(seed: u64) {
        STARTED.set(Instant::now());
        OFFSET.set(EPOCH);
        RANDOM.set(SplitMix64::new(seed));
    }

    /// Moves the wall clock, but no timer.
    pub(crate) fn shift(seconds: i64) {
        OFFSET.set(OFFSET.get() + seconds);
    }

    pub(crate) fn uptime() -> Duration {
        STARTED.get().elapsed()
    }

    pub(crate) fn wall_time() -> Duration {
        Duration::from_secs(OFFSET.get().cast_unsigned()) + uptime()
    }

    pub(crate) fn random() -> u64 {
        RANDOM.with_borrow_mut(SplitMix64::next_u64)
    }
}
