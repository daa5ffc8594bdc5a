//! When `deploy` closes the connections that still use an old target.

use std::time::{Duration, Instant};

/// WebSockets, event streams and TCP connections may never end, so waiting longer gains little.
pub(super) const STREAM_TIMEOUT: Duration = Duration::from_secs(30);
/// For downloads, uploads and slow requests.
const REQUEST_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct DrainDeadline {
    streams: Instant,
    requests: Instant,
}

impl DrainDeadline {
    /// A `timeout` applies to everything.
    pub(super) fn new(timeout: Option<Duration>, now: Instant) -> Self {
        Self {
            streams: now + timeout.unwrap_or(STREAM_TIMEOUT),
            requests: now + timeout.unwrap_or(REQUEST_TIMEOUT),
        }
    }

    pub(super) fn has_passed(self, has_finite_requests: bool, now: Instant) -> bool {
        now >= if has_finite_requests { self.requests } else { self.streams }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_get_an_hour_unless_a_timeout_is_given() {
        let now = Instant::now();
        for (timeout_s, has_requests, expected_s) in
            [(None, false, 30), (None, true, 3_600), (Some(5), false, 5), (Some(5), true, 5)]
        {
            let deadline = DrainDeadline::new(timeout_s.map(Duration::from_secs), now);
            let passed = |s| deadline.has_passed(has_requests, now + Duration::from_secs(s));
            assert_eq!([passed(expected_s - 1), passed(expected_s)], [false, true]);
        }
    }
}
