//! A client's connection, shared by the connection's task and its requests.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

use evenkeel_http2::SendScheduler;
use evenkeel_http3::{Code, Error, Input, Session, StreamInput};
use evenkeel_net::quic::{QuicConnection, StreamEnd, UnackedBytes};

use super::closing::ClosingStream;
use crate::worker_context::WorkerContext;

/// The most payload in one DATA frame. A frame counts as unacknowledged until its last byte is.
pub(super) const MAX_FRAME_BYTES: usize = 32 << 10;
/// Less than QUIC's send window, so that heads and small bodies still fit.
const MAX_UNACKED_BYTES: usize = 2 << 20;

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
    pub(super) closing: RefCell<Vec<ClosingStream>>,
}

impl H3Transport {
    pub(super) fn scheduler(&self) -> RefMut<'_, SendScheduler> {
        RefMut::map(self.session.borrow_mut(), |session| &mut session.scheduler)
    }

    /// How many more bytes of bodies QUIC should hold.
    ///
    /// Data that it has can no longer be reordered, so it gets only one congestion window beyond the
    /// one in flight. That keeps the link busy in slow start, and while a loss delays acknowledgements.
    pub(super) fn send_capacity(&self) -> usize {
        let windows = self.quic.congestion_window().saturating_mul(2);
        let limit = windows.saturating_add(MAX_FRAME_BYTES).min(MAX_UNACKED_BYTES);
        limit.saturating_sub(self.unacked.get())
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
