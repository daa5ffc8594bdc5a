//! A worker's budget for the receive windows of HTTP/2 and HTTP/3, which peers can fill with data
//! that we must buffer.
//!
//! A connection window cannot be shrunk. In HTTP/2, a connection returns its share all the same, and
//! stops reading if it cannot get it back. QUIC cannot stop reading. When the budget is exhausted, it is
//! therefore reclaimed from HTTP/3 connections without uploads: they get a GOAWAY, and their clients
//! reconnect with a small window.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;

use evenkeel_net::quic::StreamWindow;

/// The limit for all connections of a worker, in addition to their initial windows.
const MAX_WINDOW_BYTES: u32 = 64 << 20;
/// The part of it that is left for the initial windows of streams.
const INITIAL_WINDOWS_BYTES: u32 = MAX_WINDOW_BYTES / 4;
/// One connection may have this fraction of what the others have left of the rest.
const SHARE_DIVISOR: u32 = 5;
/// New HTTP/3 connections get large windows while less than this is in use.
const LARGE_WINDOWS_BYTES: u32 = MAX_WINDOW_BYTES / 8;
/// What one connection at a time may have beyond it: the windows of 100 uploads in HTTP/3.
const MAX_EXCESS_BYTES: u32 = 200 << 20;

/// The remaining budget, and the connections that could return some or need more.
#[derive(Debug, Clone)]
pub(crate) struct WindowBudget(Rc<BudgetState>);

/// One connection's share of the budget.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) budget: WindowBudget,
    id: u64,
    bytes: u32,
    /// The part of that which exceeds the budget.
    excess: u32,
    /// The connection needs more than it got.
    needs_more: bool,
    state: ReservationState,
}

/// `InUse` ◀──uploads──▶ `Reclaimable` ──others need it──▶ `Reclaimed`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReservationState {
    InUse,
    Reclaimable,
    Reclaimed,
}

#[derive(Debug)]
struct BudgetState {
    left: Cell<u32>,
    /// A connection has more than the budget allows.
    is_exceeded: Cell<bool>,
    /// The last connection id that was assigned.
    count: Cell<u64>,
    unused: RefCell<BTreeMap<u64, IdleReservation>>,
    /// The sum of those.
    unused_bytes: Cell<u32>,
    shortfalls: RefCell<BTreeMap<u64, Shortfall>>,
}

/// What a connection without uploads holds.
#[derive(Debug)]
struct IdleReservation {
    bytes: u32,
    waker: Waker,
}

/// How much more a connection needs, and how much has been reclaimed for it.
#[derive(Debug)]
struct Shortfall {
    bytes: u32,
    reclaimed: u32,
    waker: Waker,
}

impl Reservation {
    pub(crate) fn new(budget: &WindowBudget) -> Self {
        Self {
            budget: budget.clone(),
            id: budget.next_id(),
            bytes: 0,
            excess: 0,
            needs_more: false,
            state: ReservationState::InUse,
        }
    }

    pub(crate) fn bytes(&self) -> u32 {
        self.bytes
    }

    /// Grows as far as the budget allows, and returns the new size if it has changed. If that is
    /// less than `wanted`, `waker` is woken when another attempt is worthwhile.
    pub(crate) fn grow_to(&mut self, wanted: u32, waker: &Waker) -> Option<u32> {
        let missing = wanted.saturating_sub(self.bytes);
        let more = self.budget.reserve(missing);
        self.bytes += more;

        if more < missing {
            self.budget.report_shortfall(self.id, missing - more, waker);
            self.needs_more = true;
        } else if std::mem::take(&mut self.needs_more) {
            self.budget.clear_shortfall(self.id);
        }

        (more > 0).then_some(self.bytes)
    }

    /// Returns what it has beyond `wanted`. The connection must not buffer more afterwards.
    #[inline]
    pub(crate) fn shrink_to(&mut self, wanted: u32) {
        if wanted < self.bytes {
            self.budget.release(self.bytes - wanted);
            self.bytes = wanted;
        }
    }

    /// How far the connection's windows may grow. It is a fraction of what the others have left, so a
    /// further connection always finds room, and all of them approach equal shares.
    pub(crate) fn fair_share(&self) -> u32 {
        (self.budget.available() + self.bytes).saturating_sub(INITIAL_WINDOWS_BYTES) / SHARE_DIVISOR
    }

    /// Grows beyond the budget, unless another connection has. Connections whose windows are full of
    /// waiting uploads could otherwise wait for each other; this way they finish one by one.
    pub(crate) fn exceed_budget(&mut self, wanted: u32) -> Option<u32> {
        let more = wanted.saturating_sub(self.bytes).min(MAX_EXCESS_BYTES - self.excess);
        let is_taken = self.excess == 0 && self.budget.0.is_exceeded.get();
        if more == 0 || is_taken {
            return None;
        }

        self.budget.0.is_exceeded.set(true);
        self.excess += more;
        self.bytes += more;
        Some(self.bytes)
    }

    /// Whether the connection should close because it has no uploads and others need its share.
    /// `waker` is woken when that changes.
    pub(crate) fn is_reclaimed(&mut self, has_uploads: bool, waker: &Waker) -> bool {
        let is_unused = self.bytes > 0 && !has_uploads;
        let still_held = match (self.state, is_unused) {
            (ReservationState::InUse, true) => {
                self.budget.mark_reclaimable(self.id, self.bytes, waker);
                true
            }
            (ReservationState::Reclaimable, true) => self.budget.is_reclaimable(self.id, waker),
            (ReservationState::Reclaimable, false) => self.budget.unmark_reclaimable(self.id),
            (ReservationState::InUse, false) => true,
            (ReservationState::Reclaimed, _) => false,
        };

        self.state = match () {
            () if !still_held => ReservationState::Reclaimed,
            () if is_unused => ReservationState::Reclaimable,
            () => ReservationState::InUse,
        };
        !still_held || (is_unused && self.excess > 0)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.unmark_reclaimable(self.id);
        self.budget.clear_shortfall(self.id);
        self.budget.release(self.bytes - self.excess);

        if self.excess > 0 {
            self.budget.0.is_exceeded.set(false);
            self.budget.wake_shortfalls();
        }
    }
}

impl Default for WindowBudget {
    fn default() -> Self {
        Self(Rc::new(BudgetState {
            left: Cell::new(MAX_WINDOW_BYTES),
            is_exceeded: Cell::new(false),
            count: Cell::new(0),
            unused: RefCell::default(),
            unused_bytes: Cell::new(0),
            shortfalls: RefCell::default(),
        }))
    }
}

impl WindowBudget {
    /// An id for a new connection.
    fn next_id(&self) -> u64 {
        self.0.count.set(self.0.count.get() + 1);
        self.0.count.get()
    }

    /// Reserves up to `bytes`, and returns the amount reserved.
    pub(crate) fn reserve(&self, bytes: u32) -> u32 {
        let reserved = bytes.min(self.0.left.get());
        self.0.left.set(self.0.left.get() - reserved);
        reserved
    }

    /// Whether at least half of the limit is available.
    pub(crate) fn is_half_free(&self) -> bool {
        self.available() >= MAX_WINDOW_BYTES / 2
    }

    /// The window for the streams of a new HTTP/3 connection. An upload that its target does not read
    /// holds all of it, so large windows for everyone would halve the number of those that fit.
    pub(crate) fn http3_stream_window(&self) -> StreamWindow {
        let used = MAX_WINDOW_BYTES - self.available();
        if used < LARGE_WINDOWS_BYTES { StreamWindow::Large } else { StreamWindow::Small }
    }

    /// What is left, or can be reclaimed.
    fn available(&self) -> u32 {
        self.0.left.get().saturating_add(self.0.unused_bytes.get()).min(MAX_WINDOW_BYTES)
    }

    /// Releases a reservation, and wakes the connections that need more.
    pub(crate) fn release(&self, bytes: u32) {
        self.0.left.set(self.0.left.get() + bytes);
        if bytes > 0 {
            self.wake_shortfalls();
        }
    }

    fn wake_shortfalls(&self) {
        self.0.shortfalls.take().into_values().for_each(|shortfalls| shortfalls.waker.wake());
    }

    /// Records that a connection needs `bytes` more. Reclaims from as many connections as
    /// necessary, oldest first.
    fn report_shortfall(&self, id: u64, bytes: u32, waker: &Waker) {
        let mut all = self.0.shortfalls.borrow_mut();
        let shortfalls = all.entry(id).or_insert_with(|| Shortfall {
            bytes,
            reclaimed: 0,
            waker: waker.clone(),
        });
        shortfalls.bytes = bytes;
        shortfalls.waker.clone_from(waker);
        while shortfalls.reclaimed < bytes
            && let Some((_, unused)) = self.0.unused.borrow_mut().pop_first()
        {
            shortfalls.reclaimed += unused.bytes;
            self.0.unused_bytes.update(|sum| sum - unused.bytes);
            unused.waker.wake();
        }
    }

    /// Records that a connection needs no more than it has.
    fn clear_shortfall(&self, id: u64) {
        self.0.shortfalls.borrow_mut().remove(&id);
    }

    /// Records that a connection holds `bytes` and has no uploads, so that they can be reclaimed.
    fn mark_reclaimable(&self, id: u64, bytes: u32, waker: &Waker) {
        self.0.unused.borrow_mut().insert(id, IdleReservation { bytes, waker: waker.clone() });
        self.0.unused_bytes.update(|sum| sum + bytes);

        if let Some(shortfalls) = self
            .0
            .shortfalls
            .borrow()
            .values()
            .find(|shortfalls| shortfalls.reclaimed < shortfalls.bytes)
        {
            shortfalls.waker.wake_by_ref();
        }
    }

    /// Whether the connection is still marked as reclaimable; otherwise it has been reclaimed.
    /// `waker` replaces the previous one.
    fn is_reclaimable(&self, id: u64, waker: &Waker) -> bool {
        let mut all = self.0.unused.borrow_mut();
        all.get_mut(&id).map(|unused| unused.waker.clone_from(waker)).is_some()
    }

    /// Removes the reclaimable mark. Returns `false` if the connection has already been reclaimed.
    fn unmark_reclaimable(&self, id: u64) -> bool {
        let Some(unused) = self.0.unused.borrow_mut().remove(&id) else { return false };
        self.0.unused_bytes.update(|sum| sum - unused.bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_connection_at_a_time_exceeds_the_budget_until_its_uploads_end() {
        let budget = WindowBudget::default();
        let waker = Waker::noop();
        let mut first = Reservation::new(&budget);
        let mut second = Reservation::new(&budget);

        assert_eq!(first.grow_to(u32::MAX, waker), Some(MAX_WINDOW_BYTES));
        assert_eq!(second.exceed_budget(u32::MAX), Some(MAX_EXCESS_BYTES));
        assert_eq!((first.exceed_budget(u32::MAX), second.exceed_budget(u32::MAX)), (None, None));
        assert!(!second.is_reclaimed(true, waker) && second.is_reclaimed(false, waker));

        drop(second);
        assert_eq!(first.exceed_budget(MAX_WINDOW_BYTES + 1), Some(MAX_WINDOW_BYTES + 1));
        drop(first);
        assert_eq!(budget.reserve(u32::MAX), MAX_WINDOW_BYTES);
    }

    #[test]
    fn reclaims_only_from_idle_connections_and_only_as_needed() {
        let budget = WindowBudget::default();
        let waker = Waker::noop();
        let mut holders: Vec<_> = (0..8).map(|_| Reservation::new(&budget)).collect();
        for holder in &mut holders {
            assert!(holder.grow_to(8 << 20, waker).is_some() && !holder.is_reclaimed(true, waker));
        }

        let mut late = Reservation::new(&budget);
        assert_eq!((late.grow_to(1 << 20, waker), late.fair_share()), (None, 0));

        let reclaimed = |holders: &mut [Reservation]| -> Vec<bool> {
            holders.iter_mut().map(|holder| holder.is_reclaimed(false, waker)).collect()
        };
        assert_eq!(reclaimed(&mut holders[2..7]), [false; 5]);
        assert!(late.fair_share() > 4 << 20 && budget.is_half_free(), "idle shares count as free");

        assert_eq!(late.grow_to(1 << 20, waker), None);
        assert_eq!(reclaimed(&mut holders[2..7]), [true, false, false, false, false]);
        holders.remove(2);
        assert_eq!(late.grow_to(1 << 20, waker), Some(1 << 20));
    }
}
