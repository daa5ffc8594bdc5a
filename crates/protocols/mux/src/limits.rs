//! Which side we are, and how much a tunnel may use.

use std::time::Duration;

/// The side of a tunnel, which determines its stream ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The side that connected, such as an agent: the streams that it opens have odd ids.
    Client,
    /// The side that was connected to: the streams that it opens have even ids.
    Server,
}

impl Role {
    /// The first id of this side.
    pub(crate) fn first_id(self) -> u32 {
        match self {
            Self::Client => 1,
            Self::Server => 2,
        }
    }
}

/// The limits of one tunnel.
#[derive(Debug, Clone, Copy)]
pub struct MuxLimits {
    /// How many streams we may have open at once.
    pub streams: u32,
    /// How many of these the peer may not have acknowledged yet. Further ones wait before they are
    /// sent, since Go's yamux resets those above 256.
    pub unacknowledged: u32,
    /// How many streams the peer may have open at once; more are rejected. With 0, opening one is a
    /// protocol error.
    pub accepted: u32,
    /// Received bytes that have not been read, of all streams. Above it, the streams that hold
    /// them get [small windows](Self::MIN_WINDOW).
    pub received_bytes: usize,
    /// Bytes that have been written but not [flushed](crate::Mux::flush), of all streams. They
    /// share it equally, but each may queue at least one frame.
    pub queued_bytes: usize,
    /// After this much silence, the peer is pinged. Vary it a little from tunnel to tunnel.
    pub ping_after: Duration,
    /// Whether an [idle](crate::Mux::is_idle) tunnel waits for [`Self::IDLE_PING_AFTER`] instead.
    pub is_quiet_when_idle: bool,
    /// How long the peer may stay silent after a ping.
    pub ping_timeout: Duration,
}

impl MuxLimits {
    /// The window of every stream at its beginning, in each direction. The protocol fixes it.
    pub const WINDOW: u32 = 256 * 1024;
    /// The largest window: enough for 1 Gbit/s at a round trip of 100 ms.
    pub const MAX_WINDOW: u32 = 16 * 1024 * 1024;
    /// The smallest window, while unread data fills our memory. It keeps every stream moving.
    pub const MIN_WINDOW: u32 = 16 * 1024;
    /// The most streams in a tunnel or a link. A process has as many ports towards one server.
    pub const MAX_STREAMS: u32 = 65_536;
    /// A tunnel without streams for this long is idle.
    pub const IDLE_AFTER: Duration = Duration::from_secs(30);
    /// Longer than an agent waits before its own ping, so that only one side sends them.
    pub const IDLE_PING_AFTER: Duration = Duration::from_secs(28);

    /// Limits for a tunnel to a cluster node. It times out early, since its streams can resume
    /// elsewhere.
    pub fn of_cluster() -> Self {
        Self {
            ping_after: Duration::from_secs(5),
            ping_timeout: Duration::from_secs(5),
            ..Self::default()
        }
    }
}

impl Default for MuxLimits {
    fn default() -> Self {
        Self {
            streams: Self::MAX_STREAMS,
            unacknowledged: 256,
            accepted: 0,
            received_bytes: 8 * 1024 * 1024,
            queued_bytes: 512 * 1024,
            ping_after: Duration::from_secs(15),
            is_quiet_when_idle: false,
            ping_timeout: Duration::from_secs(10),
        }
    }
}
