//! Restricts a choice to some of the targets.

use std::time::Duration;

use crate::candidate::TargetIndex;
use crate::history::ResponseHistory;
use crate::pick_context::Loads;

/// The same loads, which admit only targets that `includes` accepts.
pub(crate) struct Subset<'l, L, F> {
    pub(crate) loads: &'l L,
    pub(crate) includes: F,
}

impl<L: Loads, F: Fn(TargetIndex) -> bool> Loads for Subset<'_, L, F> {
    fn admits(&self, slot: TargetIndex) -> bool {
        (self.includes)(slot) && self.loads.admits(slot)
    }

    fn in_flight(&self, slot: TargetIndex) -> u32 {
        self.loads.in_flight(slot)
    }

    fn in_flight_in_all(&self) -> u64 {
        self.loads.in_flight_in_all()
    }

    fn latency_us(&self, slot: TargetIndex) -> u32 {
        self.loads.latency_us(slot)
    }

    fn history(&self, slot: TargetIndex) -> Option<&ResponseHistory> {
        self.loads.history(slot)
    }

    fn history_time(&self) -> Duration {
        self.loads.history_time()
    }
}
