//! The flow-control window that a reader's rate calls for.
//!
//! The window follows the bandwidth-delay product, like a TCP receive buffer: it is a multiple of
//! what the reader has taken per round trip. A slow reader therefore never earns a large window.

use std::time::Duration;

/// The window, in bandwidth-delay products. One is in flight. The others cover queues on the path,
/// the wait for a retransmission, and a sender that is speeding up.
const WINDOW_GAIN: u128 = 4;
/// The shortest time over which the reader's rate is measured. Shorter ones only show bursts.
const MIN_SAMPLE_TIME: Duration = Duration::from_millis(5);

/// Measures a reader's rate once per round trip.
#[derive(Debug, Default)]
pub struct WindowEstimate {
    bytes: u32,
    sample_start: Option<Duration>,
    sample_bytes: u32,
}

impl WindowEstimate {
    /// The window; 0 before the first measurement.
    #[inline]
    pub fn bytes(&self) -> u32 {
        self.bytes
    }

    /// The reader has taken `read` bytes. The window grows up to `max`, and falls by a quarter at
    /// most, so that a short pause costs no throughput.
    #[inline]
    pub fn handle_read(
        &mut self,
        read: u32,
        max: u32,
        round_trip: Option<Duration>,
        now: Duration,
    ) {
        self.sample_bytes = self.sample_bytes.saturating_add(read);
        let elapsed = now.saturating_sub(*self.sample_start.get_or_insert(now));
        let Some(round_trip) = round_trip else { return };
        if elapsed < round_trip.max(MIN_SAMPLE_TIME) {
            return;
        }

        let product = u128::from(self.sample_bytes) * round_trip.as_micros() / elapsed.as_micros();
        let measured = (WINDOW_GAIN * product).min(max.into()) as u32;
        self.bytes = measured.max(self.bytes / 4 * 3);

        self.sample_start = Some(now);
        self.sample_bytes = 0;
    }
}
