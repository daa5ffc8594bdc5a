//! The record of what some clients got.

use std::time::Duration;

use crate::latencies::{Latencies, LatencyBucket};
use crate::outcome::{ByPhase, Outcome, OutcomeClass};
use crate::tally::Tally;

/// A request counts as waiting once it has had no response for this long.
pub const MIN_WAIT: Duration = Duration::from_secs(1);

/// What some requests got. TCP connections, datagrams and connections that failed before their
/// first request count as requests too. Records of any routes, times and nodes can be added up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The requests that have ended, or whose long response has begun.
    pub ended: Tally<Outcome>,
    /// The time until the response head, or until the end without one, less the time spent waiting
    /// for the client. A waiting request counts with its time so far.
    pub latencies: Latencies,
    /// The time that the ended requests spent in each phase, in microseconds.
    pub time_us: ByPhase,
    /// The requests that have waited for at least [`MIN_WAIT`], by their present phase.
    pub waiting: ByPhase,
    /// About how many redirects were part of a loop, as far as samples show.
    pub looping: u64,
}

impl Outcomes {
    /// Counts `count` requests with the same outcome and latency.
    pub fn record(&mut self, outcome: Outcome, latency_us: u64, count: u64) {
        self.ended.add(outcome, count);
        self.latencies.add(LatencyBucket::of(latency_us), count);
    }

    /// Adds another record.
    pub fn add(&mut self, other: &Self) {
        self.ended.add_all(&other.ended);
        self.latencies.add_all(&other.latencies);
        self.time_us.add(&other.time_us);
        self.waiting.add(&other.waiting);
        self.looping = self.looping.saturating_add(other.looping);
    }

    /// The number of requests, including those that wait for anything but their client.
    pub fn requests(&self) -> u64 {
        self.ended.total().saturating_add(self.waiting.without_client())
    }

    /// The number of requests whose outcome has this class.
    pub fn count(&self, class: OutcomeClass) -> u64 {
        self.ended.count(|outcome| outcome.class() == class)
    }

    /// The number of requests that have succeeded, or whose outcome is unknown.
    pub fn without_error(&self) -> u64 {
        self.count(OutcomeClass::Succeeded) + self.count(OutcomeClass::Unknown)
    }

    /// Returns true if the requests without an error in the `old` record have all but stopped.
    /// `ratio` is the length of this record's period, divided by that of the old one.
    pub fn has_stopped_serving(&self, old: &Self, ratio: f64) -> bool {
        /// If fewer requests are expected, their absence may be chance.
        const MIN_EXPECTED: f64 = 10.0;

        let expected = old.without_error() as f64 * ratio;
        expected >= MIN_EXPECTED && (self.without_error() as f64) < expected / 20.0
    }
}

impl<'r> std::iter::Sum<&'r Self> for Outcomes {
    fn sum<I: Iterator<Item = &'r Self>>(records: I) -> Self {
        let mut sum = Self::default();
        records.for_each(|record| sum.add(record));
        sum
    }
}
