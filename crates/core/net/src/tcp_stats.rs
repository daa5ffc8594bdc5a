//! What the kernel has measured of a TCP connection.

use std::time::Duration;

use evenkeel_types::line::MIN_DISTANT_ROUND_TRIP;

/// One reading of a connection's state.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpStats {
    /// The round trip without queues; `None` if none was measured.
    pub min_round_trip: Option<Duration>,
    /// The smoothed round trip of what we have sent lately.
    pub round_trip: Duration,
    pub(crate) retransmission_timeout: Duration,
    /// The time since data was last sent.
    pub(crate) since_sent: Duration,
    /// The time since data or an acknowledgement last arrived.
    pub(crate) since_received: Duration,
    /// How often in a row the retransmission timer has expired.
    pub(crate) retransmissions: u8,
    /// The unanswered probes in a row, of a quiet connection or of a closed window.
    pub(crate) probes: u8,
    /// In bytes.
    pub(crate) congestion_window: u32,
    pub(crate) unsent_bytes: u32,
}

impl TcpStats {
    /// Returns true unless the peer is known to be on the local network.
    pub fn is_distant(&self) -> bool {
        self.min_round_trip.is_none_or(|round_trip| round_trip >= MIN_DISTANT_ROUND_TRIP)
    }
}
