//! An in-process duplex stream whose ends may be on different workers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

use crate::rt;
use crate::stream::transport::VirtualStream;

/// How many bytes may be in transit in each direction.
const WINDOW_BYTES: usize = 64 * 1024;
/// Capacity that an empty direction may keep; most connections are idle most of the time.
const MAX_IDLE_CAPACITY: usize = 4 * 1024;

/// One end of the stream. Like a TCP connection, dropping it signals EOF or a reset to the other
/// end, after the data that was written.
#[derive(Debug)]
pub struct DuplexStream {
    shared: Arc<Mutex<[HalfState; 2]>>,
    side: usize,
    resets: AtomicBool,
}

/// The data that one end has sent, and the wakers of its tasks.
#[derive(Debug, Default)]
struct HalfState {
    /// Sent, but not read by the other end.
    bytes: VecDeque<u8>,
    /// How many bytes the other end has read.
    read_bytes: u64,
    /// Nothing more will be sent.
    has_ended: bool,
    /// This end was dropped.
    is_closed: bool,
    /// This end has reset the stream.
    is_reset: bool,
    /// See [`RejectHandle::reject`].
    is_rejected: bool,
    /// Wakers of this end's tasks that wait to read, to write, and for a reset.
    wakers: [Option<Waker>; 3],
}

const READER: usize = 0;
const WRITER: usize = 1;
const WATCHER: usize = 2;

impl HalfState {
    fn wake(&mut self, slot: usize) {
        if let Some(waker) = self.wakers[slot].take() {
            waker.wake();
        }
    }

    fn wait<T>(&mut self, cx: &Context<'_>, slot: usize) -> Poll<T> {
        rt::store_waker(&mut self.wakers[slot], cx);
        Poll::Pending
    }
}

impl DuplexStream {
    /// Both ends of a new connection.
    pub fn pair() -> (Self, Self) {
        let shared = Arc::new(Mutex::new(<[HalfState; 2]>::default()));
        let end = |side| Self { shared: Arc::clone(&shared), side, resets: AtomicBool::new(false) };
        (end(0), end(1))
    }

    /// Returns a handle that can mark all data as unread after this end has been wrapped in a
    /// stream.
    pub fn reject_handle(&self) -> RejectHandle {
        RejectHandle { shared: Arc::clone(&self.shared), side: self.side }
    }

    /// Calls `act` with the state of this end and of the other end.
    fn with<T>(&self, act: impl FnOnce(&mut HalfState, &mut HalfState) -> T) -> T {
        let mut shared: MutexGuard<'_, [HalfState; 2]> = self.shared.lock();
        let [first, second] = &mut *shared;
        if self.side == 0 { act(first, second) } else { act(second, first) }
    }
}

/// See [`DuplexStream::reject_handle`].
#[derive(Debug)]
pub struct RejectHandle {
    shared: Arc<Mutex<[HalfState; 2]>>,
    side: usize,
}

impl RejectHandle {
    /// Closes the stream as if nothing had been read from it, so that the sender can retry
    /// elsewhere.
    pub fn reject(self) {
        let mut shared = self.shared.lock();
        let sent = &mut shared[1 - self.side];
        (sent.read_bytes, sent.bytes, sent.is_rejected) = (0, VecDeque::new(), true);
        shared[self.side].has_ended = true;
        shared[1 - self.side].wake(READER);
    }
}

impl VirtualStream for DuplexStream {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.with(|ours, theirs| {
            if theirs.is_reset && theirs.bytes.is_empty() {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
            if theirs.bytes.is_empty() {
                return if theirs.has_ended { Poll::Ready(Ok(0)) } else { ours.wait(cx, READER) };
            }
            // Reading from memory does not fail.
            let read = io::Read::read(&mut theirs.bytes, space).unwrap_or_default();
            theirs.read_bytes += read as u64;
            if theirs.bytes.is_empty() && theirs.bytes.capacity() > MAX_IDLE_CAPACITY {
                theirs.bytes = VecDeque::new();
            }
            theirs.wake(WRITER);
            Poll::Ready(Ok(read))
        })
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.with(|ours, theirs| {
            if theirs.is_reset || theirs.is_closed {
                return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
            }
            let mut room = WINDOW_BYTES.saturating_sub(ours.bytes.len());
            if room == 0 {
                return ours.wait(cx, WRITER);
            }
            let before = room;
            for slice in slices {
                let taken = slice.len().min(room);
                ours.bytes.extend(&slice[..taken]);
                room -= taken;
            }
            theirs.wake(READER);
            Poll::Ready(Ok(before - room))
        })
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|ours, theirs| {
            ours.has_ended = true;
            theirs.wake(READER);
        });
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.with(
            |ours, theirs| if theirs.is_reset { Poll::Ready(()) } else { ours.wait(cx, WATCHER) },
        )
    }

    fn is_stale(&self) -> bool {
        self.with(|_, theirs| theirs.has_ended || !theirs.bytes.is_empty())
    }

    fn reset_on_drop(&self, resets: bool) {
        self.resets.store(resets, Relaxed);
    }

    fn is_tunnelled(&self) -> bool {
        true
    }

    fn is_rejected(&self) -> bool {
        self.with(|ours, _| ours.is_rejected)
    }

    fn delivered(&self) -> Option<u64> {
        Some(self.with(|ours, _| ours.read_bytes))
    }
}

impl Drop for DuplexStream {
    fn drop(&mut self) {
        let resets = *self.resets.get_mut();
        self.with(|ours, theirs| {
            (ours.has_ended, ours.is_closed) = (true, true);
            // As in TCP, closing with unread data resets the stream.
            ours.is_reset = resets || !theirs.bytes.is_empty();
            (READER..=WATCHER).for_each(|slot| theirs.wake(slot));
            theirs.bytes = VecDeque::new();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(end: &DuplexStream) -> Poll<Result<Vec<u8>, ErrorKind>> {
        let mut space = [0; 8];
        let read = end.poll_read(&mut Context::from_waker(Waker::noop()), &mut space);
        read.map(|read| read.map(|len| space[..len].to_vec()).map_err(|error| error.kind()))
    }

    fn write(end: &DuplexStream, bytes: &[u8]) -> Poll<Result<usize, ErrorKind>> {
        let written =
            end.poll_write(&mut Context::from_waker(Waker::noop()), &[IoSlice::new(bytes)]);
        written.map(|written| written.map_err(|error| error.kind()))
    }

    #[test]
    fn transfers_both_ways_with_independent_half_close() {
        let (one, other) = DuplexStream::pair();
        assert_eq!(read(&other), Poll::Pending);
        assert_eq!(write(&one, b"ask"), Poll::Ready(Ok(3)));
        assert_eq!(one.delivered(), Some(0));
        assert!(matches!(
            one.poll_finish(&mut Context::from_waker(Waker::noop())),
            Poll::Ready(Ok(()))
        ));
        assert_eq!(read(&other), Poll::Ready(Ok(b"ask".to_vec())));
        assert_eq!((read(&other), one.delivered()), (Poll::Ready(Ok(vec![])), Some(3)));
        assert_eq!(write(&other, b"answer"), Poll::Ready(Ok(6)));
        drop(other);
        assert_eq!(read(&one), Poll::Ready(Ok(b"answer".to_vec())));
        assert_eq!(read(&one), Poll::Ready(Ok(vec![])));
        assert_eq!(write(&one, b"x"), Poll::Ready(Err(ErrorKind::BrokenPipe)));
    }

    #[test]
    fn reject_marks_consumed_data_as_unread() {
        let (one, other) = DuplexStream::pair();
        let reject_handle = other.reject_handle();
        assert!(
            write(&one, b"POST").is_ready()
                && read(&other).is_ready()
                && write(&one, b"more").is_ready()
        );
        assert_eq!(one.delivered(), Some(4));
        reject_handle.reject();
        drop(other);
        assert_eq!((read(&one), one.delivered()), (Poll::Ready(Ok(vec![])), Some(0)));
    }

    #[test]
    fn stalled_reader_blocks_the_writer() {
        let (one, other) = DuplexStream::pair();
        assert_eq!(write(&one, &vec![0; 2 * WINDOW_BYTES]), Poll::Ready(Ok(WINDOW_BYTES)));
        assert_eq!(write(&one, b"x"), Poll::Pending);
        assert!(read(&other).is_ready());
        assert_eq!(write(&one, &[0; 100]), Poll::Ready(Ok(8)));
    }

    #[test]
    fn reset_is_not_reported_as_eof() {
        let cases: [fn(&DuplexStream, &DuplexStream); 2] = [
            |gone, _| gone.reset_on_drop(true),
            |_, left| assert!(write(left, b"unread").is_ready()),
        ];
        for prepare in cases {
            let (gone, left) = DuplexStream::pair();
            prepare(&gone, &left);
            assert!(write(&gone, b"last").is_ready());
            drop(gone);
            assert_eq!(read(&left), Poll::Ready(Ok(b"last".to_vec())));
            assert_eq!(read(&left), Poll::Ready(Err(ErrorKind::ConnectionReset)));
            assert!(left.poll_broken(&mut Context::from_waker(Waker::noop())).is_ready());
        }
    }
}
