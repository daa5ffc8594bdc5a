//! The flow-control windows of a connection, for request bodies.
//!
//! The connection window covers the stream windows of all request bodies in progress, so that a
//! stalled upload does not block others. A client can fill this window, and with it our memory, so
//! each worker has a budget. Once that is exhausted, the uploads of a connection share its initial
//! window, and a stalled one may block others of the same client only. Connections that hold part
//! of the budget without having uploads then get a GOAWAY.
//!
//! A client can send one stream window per round trip, which is slow at high latency. Stream
//! windows therefore grow once enough upload data has been forwarded, as long as there are few
//! uploads.

use std::cell::Cell;
use std::rc::Rc;
use std::task::Waker;

use evenkeel_http2::DEFAULT_WINDOW_SIZE;

use crate::downstream::window_budget::{Reservation, WindowBudget};

/// The initial window of each stream.
pub(super) const INITIAL_STREAM_WINDOW: u32 = 64 * 1024;
/// The window of each stream once uploads are known to be fast: 20 MB/s with a round trip of 50 ms.
const LARGE_STREAM_WINDOW: u32 = 1 << 20;
/// How many body bytes must have been forwarded before stream windows grow.
const GROWTH_THRESHOLD_BYTES: u64 = 4 * INITIAL_STREAM_WINDOW as u64;
/// With more uploads than this, windows shrink again: together they would exceed 100 small
/// windows.
const MAX_LARGE_WINDOWS: u32 = 100 * INITIAL_STREAM_WINDOW / LARGE_STREAM_WINDOW;

/// The windows of one connection. The connection window never shrinks, since the client may already
/// be using it.
#[derive(Debug)]
pub(super) struct RecvWindows {
    reservation: Reservation,
    max_streams: u32,
    uploads: Rc<UploadStats>,
    /// What was reserved when the stream windows were reduced. Earlier uploads may have filled it.
    reserved_before_reduction: u32,
    window_mode: WindowMode,
}

/// `Initial` ──forwarded enough──▶ `Large` ──too many bodies──▶ `Reduced`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WindowMode {
    Initial,
    Large,
    Reduced,
}

/// The request bodies of one connection.
#[derive(Debug, Default)]
struct UploadStats {
    count: Cell<u32>,
    forwarded: Cell<u64>,
}

/// A request body in progress.
#[derive(Debug)]
pub(super) struct UploadGuard(Rc<UploadStats>);

impl RecvWindows {
    pub(super) fn new(budget: &WindowBudget, max_streams: u32) -> Self {
        Self {
            reservation: Reservation::new(budget),
            max_streams,
            uploads: Rc::default(),
            reserved_before_reduction: 0,
            window_mode: WindowMode::Initial,
        }
    }

    /// Registers a body until the result is dropped.
    pub(super) fn register_upload(&self) -> UploadGuard {
        self.uploads.count.set(self.uploads.count.get() + 1);
        UploadGuard(Rc::clone(&self.uploads))
    }

    /// Resizes the stream windows if necessary. `set` announces the new size to the client; if it
    /// fails, the next call retries.
    pub(super) fn resize_streams(&mut self, set: impl FnOnce(u32) -> bool) {
        let count = self.uploads.count.get();
        let is_fast = self.uploads.forwarded.get() >= GROWTH_THRESHOLD_BYTES
            && (1..=MAX_LARGE_WINDOWS).contains(&count);
        let (next, size) = match self.window_mode {
            WindowMode::Initial if is_fast && self.reservation.budget.is_half_free() => {
                (WindowMode::Large, LARGE_STREAM_WINDOW)
            }
            WindowMode::Large if count > MAX_LARGE_WINDOWS => {
                (WindowMode::Reduced, INITIAL_STREAM_WINDOW)
            }
            _ => return,
        };
        if !set(size) {
            return;
        }

        self.window_mode = next;
        if next == WindowMode::Reduced {
            self.reserved_before_reduction = self.reservation.bytes();
        }
    }

    /// The new size of the connection window, if it must grow and the worker's limit allows it.
    /// Otherwise `waker` is woken when another attempt is worthwhile.
    pub(super) fn try_grow(&mut self, waker: &Waker) -> Option<u32> {
        let count = self.uploads.count.get();
        let wanted = if self.window_mode == WindowMode::Large {
            count.min(MAX_LARGE_WINDOWS) * LARGE_STREAM_WINDOW
        } else {
            self.reserved_before_reduction + count.min(self.max_streams) * INITIAL_STREAM_WINDOW
        };
        self.reservation.grow_to(wanted, waker).map(|reserved| DEFAULT_WINDOW_SIZE + reserved)
    }

    /// Whether the connection should close because it has no uploads and others need its share of
    /// the budget. `waker` is woken when that changes.
    pub(super) fn is_reclaimed(&mut self, waker: &Waker) -> bool {
        self.reservation.is_reclaimed(self.uploads.count.get() > 0, waker)
    }
}

impl UploadGuard {
    /// Records that this many bytes of the body have been forwarded.
    pub(super) fn forwarded(&self, bytes: usize) {
        self.0.forwarded.set(self.0.forwarded.get() + bytes as u64);
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.0.count.set(self.0.count.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_STREAMS: u32 = 100;

    #[test]
    fn window_covers_all_uploads_until_the_budget_is_exhausted() {
        let budget = WindowBudget::default();
        let all = budget.reserve(u32::MAX);
        budget.release(all);
        let mut window = RecvWindows::new(&budget, MAX_STREAMS);
        assert_eq!(window.try_grow(Waker::noop()), None, "requests without a body need no window");
        let mut uploads: Vec<UploadGuard> = (0..3).map(|_| window.register_upload()).collect();
        assert_eq!(
            (window.try_grow(Waker::noop()), window.try_grow(Waker::noop())),
            (Some(DEFAULT_WINDOW_SIZE + 3 * INITIAL_STREAM_WINDOW), None)
        );
        uploads.pop();
        assert_eq!(window.try_grow(Waker::noop()), None);
        uploads.extend([window.register_upload(), window.register_upload()]);
        assert_eq!(
            window.try_grow(Waker::noop()),
            Some(DEFAULT_WINDOW_SIZE + 4 * INITIAL_STREAM_WINDOW)
        );

        // Other connections use up the rest.
        let mut others = Vec::new();
        loop {
            let mut other = RecvWindows::new(&budget, MAX_STREAMS);
            let uploads: Vec<UploadGuard> =
                (0..2 * MAX_STREAMS).map(|_| other.register_upload()).collect();
            match other.try_grow(Waker::noop()) {
                Some(size) => {
                    assert!(size <= DEFAULT_WINDOW_SIZE + MAX_STREAMS * INITIAL_STREAM_WINDOW);
                }
                None => break,
            }
            others.push((other, uploads));
        }
        uploads.push(window.register_upload());
        assert_eq!(window.try_grow(Waker::noop()), None, "nothing is left");
        others.pop();
        assert_eq!(
            window.try_grow(Waker::noop()),
            Some(DEFAULT_WINDOW_SIZE + 5 * INITIAL_STREAM_WINDOW)
        );
        drop((others, window));
        assert_eq!(budget.reserve(u32::MAX), all, "all of it came back");
    }

    #[test]
    fn reclaims_only_from_idle_connections_and_only_as_needed() {
        let budget = WindowBudget::default();
        let waker = Waker::noop();
        let mut holders: Vec<(RecvWindows, Vec<UploadGuard>)> = Vec::new();
        while budget.reserve(1) == 1 {
            budget.release(1);
            let mut window = RecvWindows::new(&budget, MAX_STREAMS);
            let uploads = (0..MAX_STREAMS).map(|_| window.register_upload()).collect();
            assert!(window.try_grow(waker).is_some() && !window.is_reclaimed(waker));
            holders.push((window, uploads));
        }
        let recalled = |holders: &mut Vec<(RecvWindows, Vec<UploadGuard>)>| -> Vec<usize> {
            let all = holders.iter_mut().enumerate();
            all.filter_map(|(index, (window, _))| window.is_reclaimed(waker).then_some(index))
                .collect()
        };
        let mut late = RecvWindows::new(&budget, MAX_STREAMS);
        let _bodies = [late.register_upload(), late.register_upload()];
        assert_eq!(
            (late.try_grow(waker), recalled(&mut holders)),
            (None, vec![]),
            "all have uploads"
        );
        holders[2].1.clear();
        holders[3].1.clear();
        assert!(recalled(&mut holders).is_empty(), "they are offered now");
        assert_eq!((late.try_grow(waker), recalled(&mut holders)), (None, vec![2]));
        assert_eq!(
            (late.try_grow(waker), recalled(&mut holders)),
            (None, vec![2]),
            "one is enough"
        );
        let again = holders[3].0.register_upload();
        holders.remove(2);
        assert_eq!(
            (late.try_grow(waker), recalled(&mut holders)),
            (Some(DEFAULT_WINDOW_SIZE + 2 * INITIAL_STREAM_WINDOW), vec![])
        );
        drop(again);
    }

    #[test]
    fn a_few_fast_uploads_get_large_windows() {
        let budget = WindowBudget::default();
        let mut window = RecvWindows::new(&budget, MAX_STREAMS);
        let resized = |window: &mut RecvWindows, works: bool| {
            let size = Cell::new(None);
            window.resize_streams(|new| {
                size.set(Some(new));
                works
            });
            size.get()
        };
        let mut uploads = vec![window.register_upload()];
        uploads[0].forwarded(GROWTH_THRESHOLD_BYTES as usize - 1);
        assert_eq!(resized(&mut window, true), None, "not known yet");
        uploads[0].forwarded(1);
        assert_eq!(resized(&mut window, false), Some(LARGE_STREAM_WINDOW));
        assert_eq!(
            resized(&mut window, true),
            Some(LARGE_STREAM_WINDOW),
            "the first attempt has failed"
        );
        assert_eq!(
            (resized(&mut window, true), window.try_grow(Waker::noop())),
            (None, Some(DEFAULT_WINDOW_SIZE + LARGE_STREAM_WINDOW))
        );
        uploads.extend((0..MAX_LARGE_WINDOWS).map(|_| window.register_upload()));
        assert_eq!(resized(&mut window, true), Some(INITIAL_STREAM_WINDOW));
        assert_eq!(
            window.try_grow(Waker::noop()),
            Some(DEFAULT_WINDOW_SIZE + LARGE_STREAM_WINDOW + 7 * INITIAL_STREAM_WINDOW),
            "the first upload may have filled its large window"
        );
        uploads.truncate(1);
        assert_eq!(resized(&mut window, true), None, "once is enough");
    }
}
