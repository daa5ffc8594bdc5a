//! Detects an agent that has stopped reading. Pings do not show that, because any data from the
//! agent counts as a sign of life.

/// [`Stream::delivered`](evenkeel_net::Stream::delivered) is one byte short on a connection that we
/// have accepted.
const UNCOUNTED_BYTES: u64 = 1;

/// Counts checks rather than time, so that a stall of our own worker is not blamed on the agent.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    delivered: u64,
    stalled_checks: u32,
}

impl StallDetector {
    /// Returns the number of consecutive checks at which bytes were pending and none had been
    /// delivered. `delivered` makes a system call, so it is skipped for idle tunnels.
    pub(crate) fn check(&mut self, sent: u64, delivered: impl FnOnce() -> u64) -> u32 {
        let before = self.delivered;
        let is_waiting = sent > self.delivered + UNCOUNTED_BYTES;
        if is_waiting {
            self.delivered = delivered();
        }
        // The handshake response has always been delivered, so 0 means that the kernel does not
        // count, as in some sandboxes.
        self.stalled_checks = if is_waiting && self.delivered == before && before > 0 {
            self.stalled_checks + 1
        } else {
            0
        };
        self.stalled_checks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_pending_bytes_without_progress() {
        let mut detector = StallDetector::default();
        for (sent, delivered, stalled_checks, case) in [
            (100, 0, 0, "the kernel does not count"),
            (100, 99, 0, "all has arrived"),
            (100, 99, 0, "idle"),
            (900, 99, 1, "waiting"),
            (950, 99, 2, "sending more is no progress"),
            (950, 100, 0, "slow"),
            (950, 100, 1, "waiting again"),
            (950, 950, 0, "all has arrived, or that is unknown"),
            (950, 950, 0, "idle again"),
        ] {
            assert_eq!(detector.check(sent, || delivered), stalled_checks, "{case}");
        }
    }
}
