//! Limits the warnings that traffic can cause.

use std::cell::Cell;

use tracing::warn;

use crate::type_map::PerWorker;

/// Enough for a stack trace. There are a few ticks in a second.
const MAX_LINES_PER_TICK: u32 = 50;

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
