//! A client's connection, shared by the connection's task and its requests.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_http2::SendScheduler;
use evenkeel_http3::{Code, Error, Input, Session, StreamInput};
use evenkeel_net::quic::{QuicConnection, StreamEnd, UnackedBytes};

use super::closing::ClosingStream;
use super::send_order::SendOrder;
use super::send_window::SendWindow;
use crate::worker_context::WorkerContext;

/// The most payload in one DATA frame. A frame counts as unacknowledged until its last byte is.
const MAX_FRAME_BYTES: usize = 32 << 10;
/// A DATA frame has at least this much payload if that is available, however little capacity is left.
const MIN_FRAME_BYTES: usize = 2 << 10;
/// Capacity returns frame by frame, so an urgent response waits for this fraction of a round trip.
const FRAMES_PER_WINDOW: usize = 8;

#[derive(Debug)]
pub(super) struct H3Transport {
    pub(super) shared: Rc<WorkerContext>,
    pub(super) quic: QuicConnection,
    pub(super) session: RefCell<Session>,
    /// The first connection error, which the connection's task acts on.
    pub(super) error: Cell<Option<Error>>,
    /// The sum of the [shares](super::window::upload_share) of the requests in progress.
    pub(super) upload_shares: Cell<u64>,
    /// The scheduled DATA frames that QUIC holds.
    pub(super) unacked: UnackedBytes,
    pub(super) send_order: RefCell<SendOrder>,
    pub(super) send_window: RefCell<SendWindow>,
    pub(super) closing: RefCell<Vec<ClosingStream>>,
}

impl H3Transport {
    pub(super) fn scheduler(&self) -> RefMut<'_, SendScheduler> {
        RefMut::map(self.session.borrow_mut(), |session| &mut session.scheduler)
    }

    /// How many more bytes of bodies QUIC should hold.
    ///
    /// Data that it has has left the scheduler, so it gets only one congestion window beyond the
    /// one in flight. That keeps the link busy in slow start, and while a loss delays acknowledgements.
    pub(super) fn send_capacity(&self) -> usize {
        let windows = self.quic.congestion_window().saturating_mul(2);
        let limit = windows.saturating_add(MAX_FRAME_BYTES).min(self.send_window.borrow().limit());
        limit.saturating_sub(self.unacked.get())
    }

    /// The most payload in the next DATA frame of a response that may send `capacity` bytes.
    pub(super) fn frame_bytes(&self, capacity: usize) -> usize {
        let fraction = self.quic.congestion_window() / FRAMES_PER_WINDOW;
        capacity.min(fraction).clamp(MIN_FRAME_BYTES, MAX_FRAME_BYTES)
    }

    /// Adapts the send window to what the client has acknowledged.
    pub(super) fn update_send_window(&self, now: Duration) {
        let written = self.send_order.borrow().written();
        let mut window = self.send_window.borrow_mut();

        if let Some(size) = window.update(written, self.unacked.get(), || self.quic.min_rtt(), now)
        {
            self.quic.set_send_window(size);
        }
    }

    /// Whether a response waits for its turn, and could send.
    pub(super) fn has_turn(&self) -> bool {
        self.scheduler().has_queue() && self.send_capacity() > 0
    }

    /// Ends both directions of a request's stream, or after a fatal error, the connection.
    pub(super) fn fail(&self, id: u64, error: Error) {
        self.quic.reset(id, error.code as u32);
        self.quic.stop(id, error.code as u32);
        let fatal = match error.code {
            _ if error.is_fatal() => Some(error),
            Code::RequestRejected => None,
            _ => self.session.borrow_mut().handle_failed_request().err(),
        };
        self.error.set(self.error.get().or(fatal));
    }

    pub(super) fn input<'t>(&'t self, id: u64, end: &'t mut Option<StreamEnd>) -> QuicInput<'t> {
        QuicInput { quic: &self.quic, id, end }
    }
}

/// The receiving side of a stream.
pub(super) struct QuicInput<'t> {
    quic: &'t QuicConnection,
    id: u64,
    /// QUIC reports it only once, and perhaps together with data.
    end: &'t mut Option<StreamEnd>,
}

impl StreamInput for QuicInput<'_> {
    fn read(&mut self, space: &mut [u8]) -> Input {
        let mut read = 0;
        if self.end.is_none() {
            (read, *self.end) = self.quic.read(self.id, space);
        }
        match *self.end {
            _ if read > 0 => Input::Data(read),
            None => Input::Pending,
            Some(StreamEnd::Finished) => Input::End,
            Some(StreamEnd::Reset) => Input::Reset,
        }
    }
}
