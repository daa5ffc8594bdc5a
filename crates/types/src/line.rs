//! Sizes that follow the rate and the round trip of a connection, for tunnels and HTTP alike.

mod burst_size;
mod window_estimate;

use std::time::Duration;

pub use burst_size::BurstSize;
pub use window_estimate::WindowEstimate;

/// A peer with a shorter round trip is on the local network, where fixed sizes are cheapest.
pub const MIN_DISTANT_ROUND_TRIP: Duration = Duration::from_millis(2);
