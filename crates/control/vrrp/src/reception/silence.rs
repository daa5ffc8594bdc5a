//! Measures for how long nothing has arrived. No I/O. It counts ticks instead of time, so that a
//! pause of this machine is no silence.

use std::time::Duration;

use crate::election::DEAFNESS_TIME;

pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Exceeds the default interval of advertisements, so that a backup needs no tests.
const TICKS_BEFORE_TESTS: u32 = 5;
const TICKS_BEFORE_DEAFNESS: u32 = (DEAFNESS_TIME.as_millis() / TICK.as_millis()) as u32;

/// The number of ticks since something has arrived.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Silence(u32);

impl Silence {
    pub(crate) fn tick(&mut self) {
        self.0 = self.0.saturating_add(1);
    }

    pub(crate) fn end(&mut self) {
        self.0 = 0;
    }

    pub(crate) fn needs_test(self) -> bool {
        self.0 > TICKS_BEFORE_TESTS
    }

    /// Whether so many tests have had no result that the machine receives nothing.
    pub(crate) fn is_deafness(self) -> bool {
        self.0 > TICKS_BEFORE_DEAFNESS
    }
}
