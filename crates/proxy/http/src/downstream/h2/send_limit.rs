//! How much of the responses may wait below the scheduler, where urgent data cannot overtake it.
//!
//! For a distant client, the codec and the socket get what the line carries in some milliseconds. A
//! client on the local network keeps large buffers, which cost least CPU time.

use evenkeel_net::rt::Instant;
use evenkeel_net::{Socket, YOUNG_CONNECTION_BYTES};
use evenkeel_types::line::BurstSize;

/// With the header of its frame, this much fills one TLS record.
pub(super) const INITIAL_OUTPUT_BYTES: usize = 16 * 1024 - 9;
/// Less than this fits into the first congestion window, so none of it waits.
const MIN_LIMITED_BYTES: u64 = 12 * 1024;
/// What the listener allows any client.
const MAX_UNSENT_BYTES: usize = 256 * 1024;

/// What is known about a client's line.
#[derive(Debug, Default)]
pub(super) enum SendLimit {
    #[default]
    Unmeasured,
    Near,
    Distant(Box<DistantLine>),
}

#[derive(Debug)]
pub(super) struct DistantLine {
    burst: BurstSize,
    begun: Instant,
    /// The limit that the socket has.
    unsent_limit: usize,
}

impl SendLimit {
    /// `total` is what the connection will have sent after the write.
    #[inline]
    pub(super) fn before_write(&mut self, socket: &Socket, total: u64) {
        if matches!(self, Self::Unmeasured) && total >= MIN_LIMITED_BYTES {
            *self = Self::measure(socket);
        }
        if let Self::Distant(line) = self {
            line.adapt(socket);
        }
    }

    /// The socket has taken `written` of its `total` bytes. Returns how much output the codec may
    /// have now.
    #[inline]
    pub(super) fn after_write(&mut self, written: u64, total: u64, is_full: bool) -> usize {
        let mut limit =
            if total < YOUNG_CONNECTION_BYTES { INITIAL_OUTPUT_BYTES } else { usize::MAX };
        if let Self::Distant(line) = self {
            line.burst.handle_write(written, is_full, line.begun.elapsed());
            limit = limit.min(line.burst.bytes());
        }

        if is_full { 0 } else { limit }
    }

    #[cold]
    fn measure(socket: &Socket) -> Self {
        if !socket.tcp_stats().is_some_and(|stats| stats.is_distant()) {
            return Self::Near;
        }

        let line =
            DistantLine { burst: BurstSize::default(), begun: Instant::now(), unsent_limit: 0 };
        Self::Distant(Box::new(line))
    }
}

impl DistantLine {
    fn adapt(&mut self, socket: &Socket) {
        self.burst.poll(self.begun.elapsed(), || socket.has_unsent());

        let limit = self.burst.unsent_limit().min(MAX_UNSENT_BYTES);
        if std::mem::replace(&mut self.unsent_limit, limit) != limit {
            socket.limit_unsent(limit);
        }
    }
}
