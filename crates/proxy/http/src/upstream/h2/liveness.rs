//! Decides when a connection needs a PING, and when it has sent too many resets.

use std::time::Duration;

use evenkeel_http2::PingState;
use evenkeel_net::rt::Instant;

/// A target that is silent for this long while responses are pending gets a PING, and must respond
/// within `PONG_TIMEOUT`.
const PING_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const PONG_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two PINGs, unless the target has sent HEADERS or DATA in between. gRPC servers
/// close connections that ping more often (gRPC proposal A8).
const MIN_PING_INTERVAL: Duration = Duration::from_secs(300);

/// A connection takes no more requests after this many resets within `RESET_PERIOD`. Servers defend
/// against rapid resets by closing the connection with all its streams; Netty allows 200 in 30 s.
const MAX_RESETS: u64 = 100;
const RESET_PERIOD: Duration = Duration::from_secs(30);

/// Detects a target that has stopped responding.
#[derive(Debug)]
pub(super) struct Liveness {
    received: u64,
    /// Since when the target has owed us something, and sent nothing.
    silent_since: Instant,
    /// The last time at which a PING may still have been on its way to the target.
    pinged_at: Instant,
    was_pending: bool,
    /// Nothing has arrived since a stream was open. Requests with a short timeout are cancelled
    /// before a PING is due, so their silence must add up.
    awaits_reply: bool,
}

/// What a connection has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LivenessAction {
    Wait,
    Ping,
    /// Take no new requests. Those in flight keep their own timeouts: the target may be computing.
    Retire,
}

impl Liveness {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            received: 0,
            silent_since: now,
            pinged_at: now,
            was_pending: false,
            awaits_reply: false,
        }
    }

    /// `received` counts all bytes from the target. `is_busy`: it has open streams.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        received: u64,
        is_busy: bool,
        ping: PingState,
    ) -> LivenessAction {
        let is_pending = ping == PingState::Pending;
        if std::mem::replace(&mut self.was_pending, is_pending) {
            self.pinged_at = now;
        }
        let has_received = std::mem::replace(&mut self.received, received) != received;
        self.awaits_reply = is_busy || is_pending || (self.awaits_reply && !has_received);
        if has_received || !self.awaits_reply {
            self.silent_since = now;
        }
        let silence = now - self.silent_since;
        match ping {
            PingState::Pending if silence >= PONG_TIMEOUT => LivenessAction::Retire,
            PingState::Acknowledged if now - self.pinged_at < MIN_PING_INTERVAL => {
                // We may not ask whether the connection still works.
                if silence >= PING_IDLE_TIMEOUT {
                    LivenessAction::Retire
                } else {
                    LivenessAction::Wait
                }
            }
            // gRPC servers allow no PING without a stream.
            _ if !is_busy && silence >= PING_IDLE_TIMEOUT => LivenessAction::Retire,
            PingState::Clear | PingState::Acknowledged if silence >= PING_IDLE_TIMEOUT => {
                (self.silent_since, self.was_pending) = (now, true);
                LivenessAction::Ping
            }
            _ => LivenessAction::Wait,
        }
    }
}

/// Counts the resets of the current and the previous period.
#[derive(Debug)]
pub(super) struct ResetBudget {
    period_began: Instant,
    /// The number of resets before the previous period, and before the current one.
    before_previous: u64,
    before_current: u64,
}

impl ResetBudget {
    pub(super) fn new(now: Instant) -> Self {
        Self { period_began: now, before_previous: 0, before_current: 0 }
    }

    /// `resets` counts all that the connection has sent.
    pub(super) fn poll(&mut self, now: Instant, resets: u64) {
        if now - self.period_began >= RESET_PERIOD {
            self.period_began = now;
            self.before_previous = std::mem::replace(&mut self.before_current, resets);
        }
    }

    pub(super) fn is_spent(&self, resets: u64) -> bool {
        resets - self.before_previous >= MAX_RESETS
    }
}
