//! The flow-control windows of a connection, for request bodies.
//!
//! The connection window covers the stream windows of all request bodies in progress, so that a
//! stalled upload does not block others. A client can fill this window, and with it our memory, so
//! each worker has a budget. Once that is exhausted, the uploads of a connection share its initial
//! window, and a stalled one may block others of the same client only. Connections that hold part
//! of the budget without having uploads then get a GOAWAY.
//!
//! A client can send one stream window per round trip, which is slow at high latency. Stream
//! windows therefore follow the rate at which uploads are forwarded, within a limit for all uploads
//! of the connection. A body that fits into the initial window neither causes nor gets that growth.

use std::cell::Cell;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use evenkeel_http2::DEFAULT_WINDOW_SIZE;
use evenkeel_types::line::WindowEstimate;

use crate::window_budget::{Reservation, WindowBudget};

/// The initial window of each stream.
pub(super) const INITIAL_STREAM_WINDOW: u32 = 64 * 1024;
/// The least window once uploads are known to be fast. The round trip may be longer than we know,
/// for example behind a TCP proxy.
const LARGE_STREAM_WINDOW: u32 = 1 << 20;
/// 440 Mbit/s with a round trip of 150 ms.
const MAX_STREAM_WINDOW: u32 = 8 << 20;
/// How many body bytes must have been forwarded before uploads count as fast.
const GROWTH_THRESHOLD_BYTES: u64 = 4 * INITIAL_STREAM_WINDOW as u64;
/// The first bytes of a connection's uploads fit into any window, and are not measured.
const MIN_MEASURED_BYTES: u64 = 8 * 1024;
/// The limit for the grown windows of all uploads, unless the line needs more.
const SHARED_WINDOW_BYTES: u32 = 100 * INITIAL_STREAM_WINDOW;

/// The windows of one connection. The connection window never shrinks, since the client may already
/// be using it.
#[derive(Debug)]
pub(super) struct RecvWindows {
    reservation: Reservation,
    max_streams: u32,
    uploads: Rc<UploadStats>,
    /// What was reserved when the stream windows were reduced. Earlier uploads may have filled it.
    reserved_before_reduction: u32,
    /// The size that the client has been told.
    stream_window: u32,
    /// Boxed, because most connections forward no large body.
    line: Option<Box<UploadLine>>,
}

/// What the uploads so far have shown about the client's line.
#[derive(Debug, Default)]
struct UploadLine {
    round_trip: Option<Duration>,
    estimate: WindowEstimate,
    /// The largest estimate so far. A later upload begins with it.
    peak: u32,
    /// The forwarded bytes that the estimate has seen.
    measured: u64,
    /// After a reduction, windows grow again only once this much has been forwarded.
    regrowth_at: u64,
    /// Streams keep their initial windows until the worker's budget has recovered.
    is_restricted: bool,
}

/// The request bodies of one connection.
#[derive(Debug, Default)]
struct UploadStats {
    /// The bodies that are known to fit into the initial window of a stream.
    small: UploadGroup,
    large: UploadGroup,
}

#[derive(Debug, Default)]
struct UploadGroup {
    count: Cell<u32>,
    forwarded: Cell<u64>,
}

/// A request body in progress.
#[derive(Debug)]
pub(super) struct UploadGuard {
    stats: Rc<UploadStats>,
    is_small: bool,
}

impl RecvWindows {
    pub(super) fn new(budget: &WindowBudget, max_streams: u32) -> Self {
        Self {
            reservation: Reservation::new(budget),
            max_streams,
            uploads: Rc::default(),
            reserved_before_reduction: 0,
            stream_window: INITIAL_STREAM_WINDOW,
            line: None,
        }
    }

    /// Registers a body until the result is dropped. `length` is its length, if that is known.
    pub(super) fn register_upload(&self, length: Option<u64>) -> UploadGuard {
        let is_small = length.is_some_and(|length| length <= INITIAL_STREAM_WINDOW.into());
        let upload = UploadGuard { stats: Rc::clone(&self.uploads), is_small };
        upload.group().count.update(|count| count + 1);
        upload
    }

    /// Whether bytes have been forwarded that [`Self::measure`] has not seen.
    #[inline]
    pub(super) fn needs_measuring(&self) -> bool {
        let measured = self.line.as_ref().map_or(MIN_MEASURED_BYTES, |line| line.measured);
        self.uploads.large.forwarded.get() > measured
    }

    /// Updates the estimate of the line. `round_trip` is called only the first time.
    pub(super) fn measure(&mut self, round_trip: impl FnOnce() -> Option<Duration>, now: Duration) {
        let line = self.line.get_or_insert_with(|| {
            Box::new(UploadLine { round_trip: round_trip(), ..UploadLine::default() })
        });

        let forwarded = self.uploads.large.forwarded.get();
        let read = u32::try_from(forwarded - line.measured).unwrap_or(u32::MAX);
        line.measured = forwarded;

        line.estimate.handle_read(read, MAX_STREAM_WINDOW, line.round_trip, now);
        line.peak = line.peak.max(line.estimate.bytes().next_power_of_two());
    }

    /// Resizes the stream windows if necessary. `set` announces the new size to the client; if it
    /// fails, the next call retries.
    pub(super) fn resize_streams(&mut self, set: impl Fn(u32) -> bool) {
        let Some(line) = &mut self.line else { return };
        let count = self.uploads.large.count.get();
        if count == 0 {
            self.reserved_before_reduction = 0;
        }

        // Taking the rest of the budget would send other connections away.
        let budget = &self.reservation.budget;
        let needed = self.reserved_before_reduction + count * self.stream_window;
        if needed > self.reservation.bytes() && budget.is_nearly_exhausted() {
            line.is_restricted = true;
        } else if budget.is_half_free() {
            line.is_restricted = false;
        }

        let size = line.stream_window(count);
        if size < self.stream_window && set(size) {
            self.stream_window = size;
            self.reserved_before_reduction = self.reservation.bytes().min(line.shared_window());
            line.regrowth_at = line.measured + GROWTH_THRESHOLD_BYTES;
        }

        let is_due = count == 0 || line.measured >= line.regrowth_at;
        let is_reserved = count.max(1) * size <= self.reservation.bytes();
        let has_memory = is_reserved || self.reservation.budget.is_half_free();
        if size > self.stream_window && is_due && has_memory && set(size) {
            self.stream_window = size;
        }
    }

    /// The new size of the connection window, if it must grow and the worker's limit allows it.
    /// Otherwise `waker` is woken when another attempt is worthwhile.
    pub(super) fn try_grow(&mut self, waker: &Waker) -> Option<u32> {
        let count = self.uploads.large.count.get().min(self.max_streams);
        // A reduction may have to wait until the client has acknowledged the previous size.
        let fitting = self.line.as_ref().map_or(u32::MAX, |line| line.stream_window(count));

        let small_count = self.uploads.small.count.get().min(self.max_streams - count);
        let wanted = self.reserved_before_reduction
            + count * self.stream_window.min(fitting)
            + small_count * INITIAL_STREAM_WINDOW;
        self.reservation.grow_to(wanted, waker).map(|reserved| DEFAULT_WINDOW_SIZE + reserved)
    }

    /// Whether the connection should close because it has no uploads and others need its share of
    /// the budget. `waker` is woken when that changes.
    pub(super) fn is_reclaimed(&mut self, waker: &Waker) -> bool {
        let UploadStats { small, large } = &*self.uploads;
        self.reservation.is_reclaimed(small.count.get() + large.count.get() > 0, waker)
    }
}

impl UploadLine {
    fn shared_window(&self) -> u32 {
        SHARED_WINDOW_BYTES.max(self.peak)
    }

    /// The window for each of `count` uploads. It is a power of two, like the size of its buffer.
    fn stream_window(&self, count: u32) -> u32 {
        if self.is_restricted {
            return INITIAL_STREAM_WINDOW;
        }

        let least = if self.measured >= GROWTH_THRESHOLD_BYTES { LARGE_STREAM_WINDOW } else { 0 };
        let size = self.peak.max(least).min(self.shared_window() / count.max(1));
        1 << size.max(INITIAL_STREAM_WINDOW).ilog2()
    }
}

impl UploadGuard {
    /// How much of all bodies of the connection has been forwarded.
    pub(super) fn forwarded_in_all(&self) -> u64 {
        self.stats.small.forwarded.get() + self.stats.large.forwarded.get()
    }

    /// Records that this many bytes of the body have been forwarded.
    pub(super) fn forwarded(&self, bytes: usize) {
        self.group().forwarded.update(|forwarded| forwarded + bytes as u64);
    }

    fn group(&self) -> &UploadGroup {
        if self.is_small { &self.stats.small } else { &self.stats.large }
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.group().count.update(|count| count - 1);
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
        let mut uploads: Vec<UploadGuard> = (0..3).map(|_| window.register_upload(None)).collect();
        assert_eq!(
            (window.try_grow(Waker::noop()), window.try_grow(Waker::noop())),
            (Some(DEFAULT_WINDOW_SIZE + 3 * INITIAL_STREAM_WINDOW), None)
        );
        uploads.pop();
        assert_eq!(window.try_grow(Waker::noop()), None);
        uploads.extend([window.register_upload(None), window.register_upload(None)]);
        assert_eq!(
            window.try_grow(Waker::noop()),
            Some(DEFAULT_WINDOW_SIZE + 4 * INITIAL_STREAM_WINDOW)
        );

        // Other connections use up the rest.
        let mut others = Vec::new();
        loop {
            let mut other = RecvWindows::new(&budget, MAX_STREAMS);
            let uploads: Vec<UploadGuard> =
                (0..2 * MAX_STREAMS).map(|_| other.register_upload(None)).collect();
            match other.try_grow(Waker::noop()) {
                Some(size) => {
                    assert!(size <= DEFAULT_WINDOW_SIZE + MAX_STREAMS * INITIAL_STREAM_WINDOW);
                }
                None => break,
            }
            others.push((other, uploads));
        }
        uploads.push(window.register_upload(None));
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
            let uploads = (0..MAX_STREAMS).map(|_| window.register_upload(None)).collect();
            assert!(window.try_grow(waker).is_some() && !window.is_reclaimed(waker));
            holders.push((window, uploads));
        }
        let recalled = |holders: &mut Vec<(RecvWindows, Vec<UploadGuard>)>| -> Vec<usize> {
            let all = holders.iter_mut().enumerate();
            all.filter_map(|(index, (window, _))| window.is_reclaimed(waker).then_some(index))
                .collect()
        };
        let mut late = RecvWindows::new(&budget, MAX_STREAMS);
        let _bodies = [late.register_upload(None), late.register_upload(None)];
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
        let again = holders[3].0.register_upload(None);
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
            window.measure(|| None, Duration::ZERO);
            window.resize_streams(|new| {
                size.set(Some(new));
                works
            });
            size.get()
        };
        let mut uploads = vec![window.register_upload(None)];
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
        uploads.extend((0..59).map(|_| window.register_upload(None)));
        assert_eq!(resized(&mut window, true), Some(INITIAL_STREAM_WINDOW));
        assert_eq!(
            window.try_grow(Waker::noop()),
            Some(DEFAULT_WINDOW_SIZE + LARGE_STREAM_WINDOW + 60 * INITIAL_STREAM_WINDOW),
            "the first upload may have filled its large window"
        );
        uploads.truncate(1);
        assert_eq!(resized(&mut window, true), None, "the next burst may follow at once");
        uploads.clear();
        assert_eq!(resized(&mut window, true), Some(LARGE_STREAM_WINDOW), "for later uploads");
    }

    #[test]
    fn busy_connections_do_not_send_each_other_away() {
        for length in [Some(32 << 10), None] {
            let budget = WindowBudget::default();
            let mut windows: Vec<_> =
                (0..16).map(|_| RecvWindows::new(&budget, MAX_STREAMS)).collect();

            for count in [1, 6, 8, 3, 0].repeat(20) {
                for window in &mut windows {
                    let uploads: Vec<_> =
                        (0..count).map(|_| window.register_upload(length)).collect();
                    for upload in &uploads {
                        upload.forwarded(32 << 10);
                    }

                    window.measure(|| None, Duration::ZERO);
                    window.resize_streams(|_| true);
                    window.try_grow(Waker::noop());
                    assert!(
                        window.reservation.bytes() >= count * window.stream_window,
                        "{length:?}"
                    );
                    assert!(!window.is_reclaimed(Waker::noop()), "{length:?}");
                }
            }
            assert_eq!(budget.is_half_free(), length.is_some());
        }
    }

    #[test]
    fn windows_keep_up_with_slow_start_and_fill_a_distant_line() {
        let round_trip = Duration::from_millis(150);
        for (count, product) in [(1, 1_875_000), (8, 1_875_000), (1, 7_000_000), (3, 40_000)] {
            let mut window = RecvWindows::new(&WindowBudget::default(), MAX_STREAMS);
            let uploads: Vec<_> = (0..count).map(|_| window.register_upload(None)).collect();

            for round in 0..16 {
                let flight: u32 = product.min(14_600 << round);
                assert!(count * window.stream_window >= flight, "{count} uploads, round {round}");

                for packet in 0..10 {
                    uploads[0].forwarded(flight as usize / 10);
                    let now = round_trip * round + Duration::from_millis(packet);
                    window.measure(|| Some(round_trip), now);
                    window.resize_streams(|_| true);
                    window.try_grow(Waker::noop());
                }
                assert!(window.reservation.bytes() <= MAX_STREAM_WINDOW);
            }
        }
    }
}
