//! How much a TLS server puts into one record, and how much output it collects.
//!
//! A client can use a record only once all of it has arrived. A record that exceeds the congestion
//! window therefore costs a round trip, so records are a fraction of that window.

use crate::tcp_stats::TcpStats;

/// The kernels' buffers take less than this, so until a connection has sent that much, its client
/// may be reading nothing. Its output is then collected in small amounts.
pub const YOUNG_CONNECTION_BYTES: u64 = 512 * 1024;

pub(super) const MAX_RECORD_BYTES: usize = 16 * 1024;
/// A write up to this size fits into any window, so it is not worth a look at the connection.
pub(super) const MAX_UNSIZED_WRITE_BYTES: usize = 8 * 1024;
/// About one packet.
const MIN_RECORD_BYTES: usize = 1369;
const RECORDS_PER_WINDOW: usize = 8;
/// Ten segments (RFC 6928).
const INITIAL_WINDOW_BYTES: u32 = 14_600;

/// The size of the record that follows `written` bytes of a write.
pub(super) fn record_bytes(stats: &TcpStats, written: usize) -> usize {
    // After a pause, the kernel shrinks the window only with the next packet (RFC 5681 §4.1).
    let has_paused = stats.since_sent > stats.retransmission_timeout;
    let window = if has_paused { INITIAL_WINDOW_BYTES } else { stats.congestion_window };

    // In slow start, the window grows by all that is sent before this record.
    let window = window as usize + stats.unsent_bytes as usize + written;
    (window / RECORDS_PER_WINDOW).clamp(MIN_RECORD_BYTES, MAX_RECORD_BYTES)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn records_are_small_at_the_start_and_after_a_pause() {
        let new = TcpStats { congestion_window: INITIAL_WINDOW_BYTES, ..TcpStats::default() };
        assert_eq!(record_bytes(&new, 0), 1825);
        assert_eq!(record_bytes(&new, 128 << 10), MAX_RECORD_BYTES);

        let fast = TcpStats { congestion_window: 1 << 20, ..new };
        assert_eq!(record_bytes(&fast, 0), MAX_RECORD_BYTES);
        assert_eq!(record_bytes(&TcpStats { since_sent: Duration::from_secs(1), ..fast }, 0), 1825);
    }
}
