//! Keep-alive pings, and flood limits on the peer's frames.

use std::time::Duration;

use evenkeel_types::Reason;

use crate::limits::MuxLimits;

/// Go's yamux sends one ping each 30 s.
const MAX_PINGS_PER_SECOND: u32 = 100;
/// Frames without any effect. Some are normal, since frames for a stream may cross the end of that
/// stream.
const MAX_IDLE_FRAMES_PER_SECOND: u32 = 10_000;
/// Maximum extension of the ping timeout after a stall on our side. After a long stall, our ping
/// may only now be leaving.
const MAX_TIMEOUT_EXTENSION: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Keepalive {
    /// The latest time passed in by the caller.
    pub(crate) now: Duration,
    last_received: Duration,
    /// When the tunnel last had a stream, or was opened.
    pub(crate) last_used: Duration,
    /// The id of our outstanding ping, and when it was queued.
    pending_ping: Option<(u32, Duration)>,
    /// A ping without a deadline is outstanding.
    is_probing: bool,
    /// The pong deadline, if it has been extended during this silence.
    extended: Option<Duration>,
    pings: u32,
    pub(crate) round_trip: Option<Duration>,
    /// The second in which the peer's frames are being counted.
    second: u64,
    peer_pings: u32,
    idle_frames: u32,
    /// How many frames are still excused by streams that have ended.
    late_frames: u32,
}

impl Keepalive {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            now,
            last_received: now,
            last_used: now,
            pending_ping: None,
            is_probing: false,
            extended: None,
            pings: 0,
            round_trip: None,
            second: 0,
            peer_pings: 0,
            idle_frames: 0,
            late_frames: 0,
        }
    }

    /// Something has arrived.
    pub(crate) fn handle_activity(&mut self, now: Duration) {
        self.now = self.now.max(now);
        self.last_received = self.now;
        self.extended = None;
        if self.second != self.now.as_secs() {
            (self.second, self.peer_pings, self.idle_frames) = (self.now.as_secs(), 0, 0);
        }
    }

    /// The number for a new ping.
    pub(crate) fn start_ping(&mut self) -> u32 {
        self.pings = self.pings.wrapping_add(1);
        self.pending_ping = Some((self.pings, self.now));
        self.extended = None;
        self.pings
    }

    /// Whether to send a ping without a deadline. A second one would add nothing, and many could
    /// arrive at once and look like a flood.
    pub(crate) fn start_probe(&mut self) -> bool {
        self.pending_ping.is_none() && !std::mem::replace(&mut self.is_probing, true)
    }

    /// Whether a tunnel that is in use would have been pinged by now.
    pub(crate) fn is_ping_due(&self, limits: &MuxLimits) -> bool {
        self.pending_ping.is_none() && self.now >= self.last_received + limits.ping_after
    }

    pub(crate) fn handle_pong(&mut self, number: u32) {
        self.is_probing = false;
        if let Some((ping_id, at)) = self.pending_ping
            && ping_id == number
        {
            self.round_trip = Some(self.now.saturating_sub(at));
            self.pending_ping = None;
        }
    }

    /// The peer has responded to a ping that measures the round trip. It may have skipped our
    /// keep-alive ping for that, since only the latest ping needs a pong.
    pub(crate) fn handle_other_pong(&mut self) {
        self.is_probing = false;
        self.pending_ping = None;
    }

    /// The peer has sent a ping.
    ///
    /// # Errors
    /// If it sends too many.
    pub(crate) fn count_ping(&mut self) -> Result<(), Reason> {
        self.peer_pings += 1;
        if self.peer_pings > MAX_PINGS_PER_SECOND { Err(Reason::PingFlood) } else { Ok(()) }
    }

    /// The peer has sent a frame without any effect.
    ///
    /// # Errors
    /// If it sends too many.
    pub(crate) fn count_idle_frame(&mut self) -> Result<(), Reason> {
        if self.late_frames > 0 {
            self.late_frames -= 1;
            return Ok(());
        }
        self.idle_frames += 1;
        if self.idle_frames > MAX_IDLE_FRAMES_PER_SECOND { Err(Reason::FrameFlood) } else { Ok(()) }
    }

    /// A stream is over for us, but the peer's last frames for it may be on their way. With many
    /// requests, these are no flood.
    pub(crate) fn excuse_late_frames(&mut self) {
        self.late_frames = (self.late_frames + 2).min(2 * MuxLimits::MAX_STREAMS);
    }

    /// What is due: a ping, nothing until some time, or the end.
    pub(crate) fn poll(
        &mut self,
        limits: &MuxLimits,
        is_idle: bool,
        now: Duration,
    ) -> KeepaliveAction {
        self.now = self.now.max(now);
        // Any received data proves that the peer is alive: its pong may be queued behind a lot of
        // data.
        let (due, action) = match self.pending_ping {
            Some((_, at)) => (
                self.pong_deadline(at.max(self.last_received) + limits.ping_timeout),
                KeepaliveAction::Lost,
            ),
            None if is_idle && limits.is_quiet_when_idle && !self.is_probing => {
                (self.last_received + MuxLimits::IDLE_PING_AFTER, KeepaliveAction::Ping)
            }
            None => (self.last_received + limits.ping_after, KeepaliveAction::Ping),
        };
        if self.now >= due { action } else { KeepaliveAction::Wait(due) }
    }

    /// If we poll later than `due`, we may have stalled with the pong unread. So the deadline is
    /// extended by our lateness, which is normally close to zero. This happens only once, or a busy
    /// process would never time out.
    fn pong_deadline(&mut self, due: Duration) -> Duration {
        let late = self.now.saturating_sub(due);
        if self.extended.is_none() && !late.is_zero() {
            self.extended = Some(self.now + late.min(MAX_TIMEOUT_EXTENSION));
        }
        self.extended.unwrap_or(due)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeepaliveAction {
    Wait(Duration),
    Ping,
    Lost,
}
