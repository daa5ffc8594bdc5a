//! The memory that all tunnels of the process may use for large windows.

use evenkeel_mux::WindowBudget;

/// Enough for about 15 Gbit/s at a round trip of 30 ms.
const MAX_BYTES: usize = 256 * 1024 * 1024;

pub(crate) static WINDOW_BUDGET: WindowBudget = WindowBudget::new(MAX_BYTES);

/// Limits the growth of windows to a quarter of the memory that the process may still use. The
/// limit must apply before memory is short, because granted window cannot be taken back.
pub fn limit_window_memory(available_bytes: u64) {
    WINDOW_BUDGET.set_limit((available_bytes / 4).min(MAX_BYTES as u64) as usize);
}
