//! Grows the flow-control window of a response from a distant target, as far as its client keeps up.

use std::time::Duration;

use evenkeel_types::line::WindowEstimate;

use crate::window_budget::WindowBudget;

/// 440 Mbit/s with a round trip of 150 ms.
const MAX_WINDOW: u32 = 8 << 20;
/// The socket buffers of a client that reads nothing take a little less than this.
const GROWTH_THRESHOLD_BYTES: u32 = 512 << 10;

/// What a response has beyond its initial window. That returns to the budget on drop.
#[derive(Debug, Default)]
pub(super) struct ResponseWindow {
    estimate: WindowEstimate,
    read_bytes: u32,
    reserved: u32,
    budget: Option<WindowBudget>,
}

impl ResponseWindow {
    pub(super) fn handle_read(&mut self, read: u32, round_trip: Duration, now: Duration) {
        self.read_bytes = self.read_bytes.saturating_add(read);
        self.estimate.handle_read(read, MAX_WINDOW, Some(round_trip), now);
    }

    /// Returns how many bytes to add to a window of this size. Half of the budget is left to uploads,
    /// which cannot do without it.
    pub(super) fn grow(&mut self, size: u32, budget: &WindowBudget) -> u32 {
        let wanted = self.estimate.bytes().next_power_of_two();
        if wanted <= size || self.read_bytes < GROWTH_THRESHOLD_BYTES || !budget.is_half_free() {
            return 0;
        }

        let more = self.budget.get_or_insert_with(|| budget.clone()).reserve(wanted - size);
        self.reserved += more;
        more
    }
}

impl Drop for ResponseWindow {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            budget.release(self.reserved);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after twenty round trips, in each of which the client takes up to `rate` bytes.
    fn run(window: &mut ResponseWindow, budget: &WindowBudget, rate: u32) -> u32 {
        let round_trip = Duration::from_millis(100);
        let mut size = 256 << 10;
        for round in 0..20 {
            window.handle_read(rate.min(size), round_trip, round_trip * round);
            size += window.grow(size, budget);
        }
        size
    }

    #[test]
    fn only_a_fast_client_gets_a_large_window_and_only_within_the_budget() {
        let budget = WindowBudget::default();
        assert_eq!(run(&mut ResponseWindow::default(), &budget, 50_000), 256 << 10);

        let mut windows: [ResponseWindow; 8] = Default::default();
        let sizes = windows.each_mut().map(|window| run(window, &budget, u32::MAX));
        assert_eq!((sizes[0], sizes[7]), (MAX_WINDOW, 256 << 10));

        drop(windows);
        assert_eq!(budget.reserve(u32::MAX), WindowBudget::default().reserve(u32::MAX));
    }
}
