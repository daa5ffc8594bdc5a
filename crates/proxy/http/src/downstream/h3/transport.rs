//! A client's connection, shared by the connection's task and its requests.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_http2::h3::{Code, Error, Input, Session, StreamInput};
use evenkeel_net::quic::{QuicConnection, StreamEnd};

use crate::worker_context::WorkerContext;

#[derive(Debug)]
pub(super) struct H3Transport {
    pub(super) shared: Rc<WorkerContext>,
    pub(super) quic: QuicConnection,
    pub(super) session: RefCell<Session>,
    /// The first connection error, which the connection's task acts on.
    pub(super) error: Cell<Option<Error>>,
    /// The IDs of the streams that have a request in progress, by its handle.
    pub(super) requests: RefCell<Vec<Option<u64>>>,
    /// How many requests in progress have a large body.
    pub(super) uploads: Cell<u32>,
}

impl H3Transport {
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
