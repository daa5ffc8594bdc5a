//! How much of the responses may wait below the scheduler, where urgent data cannot overtake it.
//!
//! For a distant client, the codec and the socket get what the line carries in some milliseconds. A
//! client on the local network keeps large buffers, which cost least CPU time.

use evenkeel_net::rt::Instant;
use evenkeel_net::{Socket, YOUNG_CONNECTION_BYTES};
use evenkeel_types::line::BurstSize;

/// Many clients use a DATA frame only once all of it has arrived, so the first one must fit into the
/// first congestion window.
pub(super) const INITIAL_OUTPUT_BYTES: usize = 8 * 1024;
/// With the header of its frame, this much fills one TLS record.
const YOUNG_OUTPUT_BYTES: usize = 16 * 1024 - 9;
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

/// The kernel's side of a connection. Each method makes a system call.
pub(super) trait SendQueue {
    fn is_distant(&self) -> bool;
    fn has_unsent(&self) -> bool;
    fn limit_unsent(&self, bytes: usize);
}

impl SendLimit {
    /// `total` is what the connection will have sent after the write.
    #[inline]
    pub(super) fn before_write(&mut self, socket: &impl SendQueue, total: u64) {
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
        let mut limit = match total {
            ..MIN_LIMITED_BYTES => INITIAL_OUTPUT_BYTES,
            MIN_LIMITED_BYTES..YOUNG_CONNECTION_BYTES => YOUNG_OUTPUT_BYTES,
            _ => usize::MAX,
        };
        if let Self::Distant(line) = self {
            line.burst.handle_write(written, is_full, line.begun.elapsed());
            limit = limit.min(line.burst.bytes());
        }

        if is_full { 0 } else { limit }
    }

    #[cold]
    fn measure(socket: &impl SendQueue) -> Self {
        if !socket.is_distant() {
            return Self::Near;
        }

        let line =
            DistantLine { burst: BurstSize::default(), begun: Instant::now(), unsent_limit: 0 };
        Self::Distant(Box::new(line))
    }
}

impl DistantLine {
    fn adapt(&mut self, socket: &impl SendQueue) {
        self.burst.poll(self.begun.elapsed(), || socket.has_unsent());

        let limit = self.burst.unsent_limit().min(MAX_UNSENT_BYTES);
        if std::mem::replace(&mut self.unsent_limit, limit) != limit {
            socket.limit_unsent(limit);
        }
    }
}

impl SendQueue for Socket {
    fn is_distant(&self) -> bool {
        self.tcp_stats().is_some_and(|stats| stats.is_distant())
    }

    fn has_unsent(&self) -> bool {
        Socket::has_unsent(self)
    }

    fn limit_unsent(&self, bytes: usize) {
        Socket::limit_unsent(self, bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct FakeQueue {
        is_distant: bool,
        measurements: Cell<u32>,
        limits_kib: RefCell<Vec<usize>>,
    }

    impl SendQueue for FakeQueue {
        fn is_distant(&self) -> bool {
            self.measurements.update(|count| count + 1);
            self.is_distant
        }

        fn has_unsent(&self) -> bool {
            true
        }

        fn limit_unsent(&self, bytes: usize) {
            self.limits_kib.borrow_mut().push(bytes >> 10);
        }
    }

    #[test]
    fn a_near_client_is_measured_once_and_gets_large_buffers() {
        let queue = FakeQueue::default();
        let mut limit = SendLimit::default();

        for (total, measurements, output) in [
            (5_000, 0, INITIAL_OUTPUT_BYTES),
            (20_000, 1, YOUNG_OUTPUT_BYTES),
            (1 << 20, 1, usize::MAX),
        ] {
            limit.before_write(&queue, total);
            assert_eq!(queue.measurements.get(), measurements);
            assert_eq!(limit.after_write(1000, total, false), output);
        }
        assert!(queue.limits_kib.borrow().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_buffers_of_a_distant_client_follow_its_rate() {
        let queue = FakeQueue { is_distant: true, ..FakeQueue::default() };
        let mut limit = SendLimit::default();
        let total = YOUNG_CONNECTION_BYTES;

        limit.before_write(&queue, total);
        assert_eq!(limit.after_write(16 << 10, total, true), 0, "data waits in the scheduler");
        tokio::time::advance(Duration::from_millis(100)).await;
        limit.before_write(&queue, total);
        let mut output = limit.after_write(1000, total, false);
        assert_eq!(output, 4 << 10);

        for _ in 0..200 {
            limit.before_write(&queue, total);
            output = limit.after_write(output as u64, total, false);
        }
        assert_eq!(output, 128 << 10);
        assert_eq!(*queue.limits_kib.borrow(), [32, 8, 16, 32, 64, 128, 256]);
    }
}
