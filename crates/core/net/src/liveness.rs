//! Tells a dead peer from a slow one, by what TCP knows.
//!
//! A peer is silent if it leaves our data or our probes unacknowledged. One that acknowledges is
//! alive, however long its application takes, and even if its window is closed. `TCP_USER_TIMEOUT`
//! would end such a connection too, so callers ask for the silence and decide themselves.
//!
//! Probes also keep a NAT or firewall from forgetting a quiet connection. They are turned on only for
//! a connection that has had to wait, so that a short one needs no further system call.

use std::time::Duration;

use crate::tcp_stats::TcpStats;

/// Gives a client three times its timeout, so that usually the caller decides first.
const MAX_CLIENT_PROBES: u32 = 24;
/// The most that Linux accepts, since a response may still arrive after an outage.
const MAX_SERVER_PROBES: u32 = 127;
/// Some NATs forget a connection after 30 s. Go sends its probes at the same interval.
const IDLE_TIME: Duration = Duration::from_secs(15);
/// The range that Linux accepts.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(32_767);
/// The range for the longest pause between two retransmissions. Linux accepts no longer one.
const MIN_RETRANSMISSION_PAUSE: Duration = Duration::from_secs(2);
const MAX_RETRANSMISSION_PAUSE: Duration = Duration::from_secs(120);
/// How long a client has to acknowledge the last packet that asks for it.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// How often a quiet connection sends keep-alive probes (RFC 9293 §3.8.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probing {
    /// To a server. The connection fails after ten minutes without a sign of it.
    Regular,
    /// To a server whose response is late, so that its death shows within seconds.
    Frequent,
    /// To a client that counts as gone after this time.
    Within(Duration),
}

impl Probing {
    /// After this many unanswered probes, the kernel ends the connection by itself.
    pub(crate) fn max_probes(self) -> u32 {
        match self {
            Self::Regular | Self::Frequent => MAX_SERVER_PROBES,
            Self::Within(_) => MAX_CLIENT_PROBES,
        }
    }

    /// The quiet time before the first probe, and the time between unanswered ones.
    pub(crate) fn times(self) -> (Duration, Duration) {
        match self {
            Self::Regular => (IDLE_TIME, IDLE_TIME / 3),
            Self::Frequent => (MIN_INTERVAL, MIN_INTERVAL),
            Self::Within(timeout) => {
                let interval = (timeout / 8).clamp(MIN_INTERVAL, MAX_INTERVAL);
                (interval.min(IDLE_TIME), interval)
            }
        }
    }

    /// The longest pause between two retransmissions, if it needs a limit. The kernel doubles the pause
    /// each time, and sends no keep-alive probe meanwhile.
    pub(crate) fn max_retransmission_pause(self) -> Option<Duration> {
        let Self::Within(timeout) = self else { return None };
        Some((timeout / 8).clamp(MIN_RETRANSMISSION_PAUSE, MAX_RETRANSMISSION_PAUSE))
    }
}

impl TcpStats {
    /// For how long the peer has sent nothing, if it has left several packets in a row unanswered.
    /// The last one may still be on its way, and one more may have been lost by chance.
    pub fn silence(&self) -> Option<Duration> {
        (self.retransmissions >= 2 || self.probes >= 3).then_some(self.since_received)
    }

    /// The retransmissions and probes since the peer last acknowledged anything.
    pub fn unanswered_packets(&self) -> u16 {
        u16::from(self.retransmissions) + u16::from(self.probes)
    }

    /// Returns true if a packet has gone unanswered, and a peer that is probed would have sent
    /// something by now.
    pub fn is_interrupted(&self) -> bool {
        let is_unanswered = self.retransmissions > 0 || self.probes > 0;
        is_unanswered && self.since_received > IDLE_TIME + 2 * MIN_INTERVAL
    }

    /// How long it takes at least until a client counts as gone; `None` if it does. It must have left a
    /// packet unanswered that was sent after `timeout` of silence, since it may have returned just before.
    pub fn time_until_gone(&self, timeout: Duration) -> Option<Duration> {
        if self.silence_when_last_asked(timeout).is_some_and(|silence| silence >= timeout) {
            return None;
        }
        Some(timeout.saturating_sub(self.since_received).max(MIN_INTERVAL))
    }

    /// For how long a client had been silent at least, when the last packet was sent that it should
    /// have answered by now.
    fn silence_when_last_asked(&self, timeout: Duration) -> Option<Duration> {
        let silence = self.silence()?;
        if self.retransmissions > 0 {
            return silence.checked_sub(self.since_sent).filter(|_| self.since_sent >= ANSWER_TIME);
        }

        // The kernel does not tell when it has sent its last probe.
        let (_, interval) = Probing::Within(timeout).times();
        silence.checked_sub(interval + ANSWER_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_waits_minutes_for_a_server() {
        for (probing, minutes) in [(Probing::Regular, 10), (Probing::Frequent, 2)] {
            let (_, interval) = probing.times();
            assert!(interval * probing.max_probes() >= Duration::from_mins(minutes));
        }
    }

    #[test]
    fn only_a_peer_that_leaves_several_packets_unanswered_is_gone() {
        let timeout = Duration::from_secs(120);
        let quiet = TcpStats { since_received: timeout, ..TcpStats::default() };

        // Probes of a closed window are up to two minutes apart, and each is answered.
        for alive in
            [quiet, TcpStats { probes: 1, ..quiet }, TcpStats { retransmissions: 1, ..quiet }]
        {
            assert_eq!(alive.time_until_gone(timeout), Some(MIN_INTERVAL));
        }
    }

    #[test]
    fn a_client_is_gone_only_once_it_has_been_asked_after_the_timeout() {
        let timeout = Duration::from_secs(120);

        for (silent_s, retransmitted_at_s, is_gone) in [
            (120, Some(102), false),
            (204, Some(102), false),
            (205, Some(205), false),
            (206, Some(205), true),
            (131, Some(130), true),
            (135, None, false),
            (136, None, true),
        ] {
            let stats = TcpStats {
                since_received: Duration::from_secs(silent_s),
                since_sent: Duration::from_secs(silent_s - retransmitted_at_s.unwrap_or(0)),
                retransmissions: if retransmitted_at_s.is_some() { 9 } else { 0 },
                probes: if retransmitted_at_s.is_some() { 0 } else { 8 },
                ..TcpStats::default()
            };
            assert_eq!(stats.time_until_gone(timeout).is_none(), is_gone, "{silent_s} s");
        }
    }
}
