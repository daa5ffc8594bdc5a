//! A body that waits in memory or in a file, between a fast side and a slow one.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_disk::{Spool, SpoolLimits};
use evenkeel_http1::Head;
use evenkeel_net::{Buffer, Direction};
use evenkeel_state::{Limit, Worker};
use evenkeel_types::Reason;
use tracing::warn;

use crate::body::endpoints::{BodySource, FrameSource};
use crate::body::filter::Frame;
use crate::body::framing::BodyDecoder;
use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::log_budget::LogBudget;

/// One task fills and reads it. Neither side wakes the other, so that task polls both until
/// [`SpooledBody::moved`] stays the same.
#[derive(Debug)]
pub(crate) struct SpooledBody {
    spool: RefCell<Spool>,
    reader: RefCell<BodyReader>,
    /// Set when nothing more is added.
    end: Cell<Option<Result<(), Reason>>>,
    moved: Cell<u64>,
    /// Taken by the one warning that it may log.
    budget: RefCell<Option<Rc<LogBudget>>>,
    worker: Rc<Worker>,
}

/// A request's body that has arrived completely, and the buffer through which it is sent.
#[derive(Debug)]
pub(crate) struct SpooledRequest {
    pub(crate) body: SpooledBody,
    pub(crate) length: u64,
    pub(crate) buffer: Buffer,
}

/// The result of one step of filling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filled {
    Part,
    /// Nothing fits until some is read.
    Full,
    /// The body is complete.
    All,
}

impl SpooledBody {
    /// See [`BodyReader::is_repaired`].
    pub(crate) fn is_repaired(&self) -> bool {
        self.reader.borrow().is_repaired()
    }

    pub(crate) fn new(
        decoder: BodyDecoder,
        direction: Direction,
        max_bytes: u64,
        worker: &Rc<Worker>,
        budget: Rc<LogBudget>,
    ) -> Self {
        let storage = &worker.config().buffers;
        // A response can do without its buffer, and a request cannot.
        let max_total_bytes = match direction {
            Direction::Upload => storage.max_bytes,
            Direction::Download => storage.max_bytes / 4 * 3,
        };
        let limits = SpoolLimits { folder: storage.folder.clone(), max_bytes, max_total_bytes };
        Self {
            spool: RefCell::new(Spool::new(limits)),
            reader: RefCell::new(BodyReader::new(decoder, 0)),
            end: Cell::new(None),
            moved: Cell::new(0),
            budget: RefCell::new(Some(budget)),
            worker: Rc::clone(worker),
        }
    }

    /// The bytes that were added, plus those that were read.
    pub(crate) fn moved(&self) -> u64 {
        self.moved.get()
    }

    /// Adds at most one buffer from the sender.
    pub(crate) fn poll_fill(
        &self,
        cx: &mut Context<'_>,
        from: &mut BodySource<'_>,
    ) -> Poll<Result<Filled, TransferError>> {
        let spool = &mut self.spool.borrow_mut();
        let reader = &mut self.reader.borrow_mut();
        if let Err(cause) = ready!(spool.poll_room(cx)) {
            self.warn(cause);
            return Poll::Ready(Ok(Filled::Full));
        }

        loop {
            reader.decode(from.buffer, ReadOptions { keeps_chunks: false, awaits_end: true })?;
            let length = reader.ready();
            spool.push(reader.data(&[], from.buffer));
            reader.consume(from.buffer, length);
            self.moved.update(|moved| moved + length as u64);

            if reader.is_done() {
                self.end.set(Some(Ok(())));
                return Poll::Ready(Ok(Filled::All));
            }
            if length > 0 {
                return Poll::Ready(Ok(Filled::Part));
            }
            if from.buffer.is_empty() {
                ready!(reader.poll_fill(cx, from))?;
            }
        }
    }

    /// Lets the reader fail after it has had what arrived.
    pub(crate) fn fail(&self, reason: Reason) {
        self.end.set(Some(Err(reason)));
    }

    /// Prepares a complete body to be sent with a length, so without trailers. If it is in memory,
    /// appends it to `whole` and returns `None`.
    pub(crate) fn into_request(
        mut self,
        whole: &mut Vec<u8>,
        buffer: Buffer,
    ) -> Option<SpooledRequest> {
        if let Some(bytes) = self.spool.get_mut().as_slice() {
            whole.extend_from_slice(bytes);
            return None;
        }

        self.reader.get_mut().trailers = None;
        Some(SpooledRequest { length: self.moved(), body: self, buffer })
    }

    #[cold]
    fn warn(&self, cause: ErrorKind) {
        if cause == ErrorKind::FileTooLarge {
            return;
        }

        self.worker.report_limit(Limit::BufferSpace);
        if self.budget.take().is_some_and(|budget| budget.take()) {
            let reason = Reason::BufferFailed;
            warn!(%reason, "cannot buffer a body: {cause}; see `folder` and `max_bytes` in [buffers]");
        }
    }
}

impl FrameSource for SpooledBody {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let read = ready!(self.spool.borrow_mut().poll_read(cx, space));
        let length =
            read.inspect_err(|error| self.warn(error.kind())).map_err(|_| Reason::BufferFailed)?;
        if length > 0 {
            self.moved.update(|moved| moved + length as u64);
            return Poll::Ready(Ok(Frame::Data(&space[..length])));
        }

        let Some(end) = self.end.get() else { return Poll::Pending };
        end?;
        Poll::Ready(Ok(match &self.reader.borrow().trailers {
            Some(own) if own.fields.has_fields() => {
                trailers.append(&own.fields);
                Frame::Trailers(trailers)
            }
            _ => Frame::End,
        }))
    }
}
