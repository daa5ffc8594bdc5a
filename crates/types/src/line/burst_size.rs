//! How much a multiplexer passes to its connection at once.
//!
//! Bytes in the connection's buffers cannot be overtaken, so every request, window update and ping
//! waits behind them. They should last for some milliseconds: a few KiB on a slow line, and much
//! more on a fast one, where small writes cost CPU time and let the line run idle.

use std::time::Duration;

/// About three packets.
const MIN_BYTES: usize = 4 * 1024;
const INITIAL_BYTES: usize = 16 * 1024;
/// Linux reports a socket as writable only while a third of its send buffer is free. On a distant
/// line, one wake-up must be able to fill that third: 1.3 MiB by default.
const MAX_BYTES: usize = 1024 * 1024;
/// Larger writes gain little, so a larger burst takes several.
const MAX_WRITE_BYTES: usize = 128 * 1024;
/// The size doubles if this many bursts are written within [`GROWTH_PERIOD`].
const GROWTH_BURSTS: u64 = 8;
const GROWTH_PERIOD: Duration = Duration::from_millis(50);
/// After the connection was full for this long, we check whether it has run out of data.
const SHORT_WAIT: Duration = Duration::from_millis(5);
/// If it is full for this long, the size shrinks.
const LONG_WAIT: Duration = Duration::from_millis(40);

/// Adapts the size of writes to the line's rate.
#[derive(Debug)]
pub struct BurstSize {
    bytes: usize,
    /// Since when the connection has taken nothing, if it is full.
    blocked_since: Option<Duration>,
    period_start: Duration,
    period_bytes: u64,
}

impl Default for BurstSize {
    fn default() -> Self {
        Self {
            bytes: INITIAL_BYTES,
            blocked_since: None,
            period_start: Duration::ZERO,
            period_bytes: 0,
        }
    }
}

impl BurstSize {
    /// How many bytes to write at once.
    pub fn bytes(&self) -> usize {
        self.bytes.min(MAX_WRITE_BYTES)
    }

    /// How many unsent bytes the connection should accept.
    pub fn unsent_limit(&self) -> usize {
        2 * self.bytes
    }

    /// How many bytes a stream may send before the next one has its turn.
    pub fn quantum(&self) -> usize {
        self.bytes / 2
    }

    /// Whether the last write left the connection full.
    pub fn is_blocked(&self) -> bool {
        self.blocked_since.is_some()
    }

    /// Call this before writing. `has_unsent` tells whether the connection still has data to send.
    /// If not, the wait was our own delay and says nothing about the line.
    pub fn poll(&mut self, now: Duration, has_unsent: impl FnOnce() -> bool) {
        let waited = self.blocked_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        if waited < SHORT_WAIT {
            return;
        }
        if !has_unsent() {
            self.resize(2 * self.bytes, now);
        } else if waited >= LONG_WAIT {
            let fitting = self.bytes / (2 * waited.as_millis() / LONG_WAIT.as_millis()) as usize;
            self.resize(fitting.next_power_of_two(), now);
        }
    }

    /// The connection has taken `bytes`, and `is_full` if there was more.
    pub fn handle_write(&mut self, bytes: u64, is_full: bool, now: Duration) {
        self.blocked_since =
            is_full.then(|| self.blocked_since.filter(|_| bytes == 0).unwrap_or(now));
        if now > self.period_start + GROWTH_PERIOD {
            self.period_start = now;
            self.period_bytes = 0;
        }
        self.period_bytes += bytes;
        if self.period_bytes >= GROWTH_BURSTS * self.bytes as u64 {
            self.resize(2 * self.bytes, now);
        }
    }

    fn resize(&mut self, bytes: usize, now: Duration) {
        self.bytes = bytes.clamp(MIN_BYTES, MAX_BYTES);
        self.blocked_since = self.blocked_since.map(|_| now);
        self.period_start = now;
        self.period_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinks_if_the_line_is_slow_but_not_if_we_are() {
        for (waited_ms, has_unsent, bytes) in [
            (4, false, INITIAL_BYTES),
            (39, true, INITIAL_BYTES),
            (40, true, INITIAL_BYTES / 2),
            (80, true, INITIAL_BYTES / 4),
            (9_000_000, true, MIN_BYTES),
            (5, false, 2 * INITIAL_BYTES),
            (500, false, 2 * INITIAL_BYTES),
        ] {
            let mut burst = BurstSize::default();
            burst.handle_write(1000, true, Duration::ZERO);
            burst.poll(Duration::from_millis(waited_ms), || has_unsent);
            assert_eq!(burst.bytes(), bytes, "{waited_ms} ms, {has_unsent}");
        }
    }

    #[test]
    fn grows_with_the_rate_and_not_with_the_total() {
        for (interval_ms, bytes) in [(0, MAX_WRITE_BYTES), (20, INITIAL_BYTES)] {
            let mut burst = BurstSize::default();
            for step in 0..100 {
                burst.handle_write(16 * 1024, false, Duration::from_millis(step * interval_ms));
            }
            assert_eq!(burst.bytes(), bytes);
        }
    }
}
