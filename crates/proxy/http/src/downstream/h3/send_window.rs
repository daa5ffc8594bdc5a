//! How much of the responses QUIC may keep until the client acknowledges it.
//!
//! A fast and distant client needs more than the initial limit. The rest follows the client's rate,
//! comes from the worker's budget, and is returned when the transfer ends.

use std::time::Duration;

use evenkeel_net::quic::INITIAL_SEND_WINDOW;
use evenkeel_types::line::WindowEstimate;

use crate::window_budget::WindowBudget;

/// Less than QUIC's send window, so that heads and small bodies still fit.
const INITIAL_LIMIT_BYTES: u32 = INITIAL_SEND_WINDOW - (512 << 10);
/// 440 Mbit/s with a round trip of 150 ms.
const MAX_LIMIT_BYTES: u32 = 8 << 20;
/// With less unacknowledged data, the limit is far away, and nothing is measured.
const MIN_MEASURED_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct SendWindow {
    budget: WindowBudget,
    reserved: u32,
    estimate: WindowEstimate,
    /// The acknowledged bytes at the last update.
    acked: u64,
}

impl SendWindow {
    pub(super) fn new(budget: &WindowBudget) -> Self {
        Self { budget: budget.clone(), reserved: 0, estimate: WindowEstimate::default(), acked: 0 }
    }

    /// The limit for the unacknowledged bytes of scheduled frames.
    pub(super) fn limit(&self) -> usize {
        (INITIAL_LIMIT_BYTES + self.reserved) as usize
    }

    /// Returns the size of QUIC's send window if it must change.
    pub(super) fn update(
        &mut self,
        written: u64,
        unacked: usize,
        round_trip: impl FnOnce() -> Duration,
        now: Duration,
    ) -> Option<u32> {
        let acked = written.saturating_sub(unacked as u64);
        let newly_acked = u32::try_from(acked.saturating_sub(self.acked)).unwrap_or(u32::MAX);
        self.acked = acked;

        let before = self.reserved;
        if unacked < MIN_MEASURED_BYTES {
            self.budget.release(std::mem::take(&mut self.reserved));
        } else {
            self.estimate.handle_read(newly_acked, MAX_LIMIT_BYTES, Some(round_trip()), now);
            self.grow();
        }
        (self.reserved != before).then_some(INITIAL_SEND_WINDOW + self.reserved)
    }

    /// Uploads cannot reclaim this memory, so it comes only from the first half of the budget.
    fn grow(&mut self) {
        if self.budget.is_half_free() {
            let missing = self.estimate.bytes().saturating_sub(INITIAL_LIMIT_BYTES + self.reserved);
            self.reserved += self.budget.reserve(missing);
        }
    }
}

impl Drop for SendWindow {
    fn drop(&mut self) {
        self.budget.release(self.reserved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(150);

    /// The window after a client has acknowledged up to `product` bytes in each of ten round trips.
    fn after_download(budget: &WindowBudget, product: usize) -> SendWindow {
        let mut window = SendWindow::new(budget);
        let mut acked = 0;
        for round in 0..10 {
            let unacked = window.limit();
            window.update((acked + unacked) as u64, unacked, || ROUND_TRIP, ROUND_TRIP * round);
            acked += product.min(unacked);
        }
        window
    }

    #[test]
    fn the_limit_follows_the_rate_of_acknowledgements() {
        for (product, limit) in
            [(0, 2 << 20), (50_000, 2 << 20), (1 << 20, 4 << 20), (1 << 30, 8 << 20)]
        {
            assert_eq!(after_download(&WindowBudget::default(), product).limit(), limit);
        }
    }

    #[test]
    fn downloads_leave_budget_for_uploads_and_return_their_part() {
        let budget = WindowBudget::default();
        let mut windows: Vec<_> = (0..100).map(|_| after_download(&budget, 1 << 30)).collect();
        assert_eq!(budget.reserve(u32::MAX), 28 << 20);

        let resized = windows[0].update(1 << 30, 0, || ROUND_TRIP, ROUND_TRIP * 10);
        assert_eq!(resized, Some(INITIAL_SEND_WINDOW));
        assert_eq!(budget.reserve(u32::MAX), 6 << 20);

        drop(windows);
        assert_eq!(budget.reserve(u32::MAX), 30 << 20);
    }
}
