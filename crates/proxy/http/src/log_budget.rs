//! Limits the warnings that traffic can cause.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::time::Duration;

use evenkeel_net::rt::Instant;
use tracing::warn;

use crate::type_map::PerWorker;

/// Enough for a stack trace. There are a few ticks in a second.
const MAX_LINES_PER_TICK: u32 = 50;
const MAX_RECENT_WARNINGS: usize = 16;
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// How many lines a worker has wanted to log since the last tick.
#[derive(Debug, Default)]
pub(crate) struct LogBudget(Cell<u32>);

impl LogBudget {
    /// Whether another line may be logged.
    pub(crate) fn take(&self) -> bool {
        self.0.replace(self.0.get().saturating_add(1)) < MAX_LINES_PER_TICK
    }
}

impl PerWorker for LogBudget {
    fn tick(&self) {
        let dropped = self.0.take().saturating_sub(MAX_LINES_PER_TICK);
        if dropped > 0 {
            warn!("{dropped} further lines from scripts or about buffers were not logged");
        }
    }
}

/// When a worker has warned of mistakes in the setup, which every request would report again.
#[derive(Debug, Default)]
pub(crate) struct RecentWarnings(RefCell<HashMap<u64, Instant>>);

impl RecentWarnings {
    /// Returns whether a warning about this subject may be logged now.
    pub(crate) fn insert(&self, subject: impl Hash) -> bool {
        let mut recent = self.0.borrow_mut();
        let key = recent.hasher().hash_one(subject);

        let is_due = recent.len() < MAX_RECENT_WARNINGS && !recent.contains_key(&key);
        if is_due {
            recent.insert(key, Instant::now());
        }
        is_due
    }
}

impl PerWorker for RecentWarnings {
    fn tick(&self) {
        self.0.borrow_mut().retain(|_, logged| logged.elapsed() < REPEAT_INTERVAL);
    }
}
