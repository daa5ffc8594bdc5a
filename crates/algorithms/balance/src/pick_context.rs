//! The inputs of a choice: live loads and per-request values.

use std::time::Duration;

use crate::candidate::TargetIndex;
use crate::history::ResponseHistory;

/// The current loads. They may change between calls, since other workers use the same targets, so a
/// choice can be based on slightly stale values.
pub trait Loads {
    /// Whether the target is below its limit, and this request has not tried it yet.
    fn admits(&self, slot: TargetIndex) -> bool;
    /// How many requests or connections the target has now.
    fn in_flight(&self, slot: TargetIndex) -> u32;
    /// The total of all targets, including those that are not in the table.
    fn in_flight_in_all(&self) -> u64;
    /// The smoothed (EWMA) response time in microseconds; 0: unknown.
    fn latency_us(&self, slot: TargetIndex) -> u32;

    /// For the built-in algorithms; not part of the library's interface.
    #[doc(hidden)]
    fn history(&self, _slot: TargetIndex) -> Option<&ResponseHistory> {
        None
    }

    /// The time on the clock of [`Loads::history`].
    #[doc(hidden)]
    fn history_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// The input of a single choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PickContext {
    /// From a counter shared by all users of the table; it determines turns and resolves ties.
    pub sequence: u64,
    /// The hash of what the request should stick to; see [`Algorithm::key`](crate::Algorithm::key).
    /// Custom algorithms get that of the client's IP address.
    pub hash: u64,
    /// Fresh random bits.
    pub random: u64,
}
