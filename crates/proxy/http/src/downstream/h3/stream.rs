//! One request stream. Like one of HTTP/2 it stores no waker, since the connection polls its request
//! after every event for it.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_http1::{Head, Method, response_fields_for_h2};
use evenkeel_http2::h3::{self, BodyPart, Code, Error, RequestReader};
use evenkeel_net::quic::StreamEnd;
use evenkeel_net::{Buffer, Pooled};
use evenkeel_types::Reason;

use super::transport::H3Transport;
use crate::body::endpoints::{FrameSink, FrameSource};
use crate::body::filter::Frame;
use crate::downstream::request_head::IncomingRequest;
use crate::transport::{ByteCounts, FrameStream};

/// The most payload in one DATA frame, which bounds what waits outside QUIC's send window.
const MAX_FRAME_BYTES: usize = 32 << 10;
/// A body up to this size is copied behind its frame's header, since each write allocates.
const MAX_JOINED_BYTES: usize = 2 << 10;
/// From here on, a body justifies a larger receive window.
const LARGE_BODY_BYTES: u64 = 64 << 10;

/// The receiving side of a request stream.
#[derive(Debug, Default)]
pub(super) struct Receiver {
    pub(super) reader: RequestReader,
    pub(super) end: Option<StreamEnd>,
    body_bytes: u64,
}

impl Receiver {
    fn is_upload(&self) -> bool {
        self.body_bytes.max(self.reader.declared_length().unwrap_or(0)) > LARGE_BODY_BYTES
    }
}

pub(crate) struct H3Stream {
    transport: Rc<H3Transport>,
    handle: usize,
    id: u64,
    method: Method,
    /// The request's head as text, until it is parsed.
    head: Cell<Option<Pooled<Vec<u8>>>>,
    receiver: RefCell<Receiver>,
    /// The rest of a frame, which waits for flow control.
    unsent: RefCell<Vec<u8>>,
    state: Cell<SendState>,
    sent: Cell<usize>,
    counts: ByteCounts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendState {
    Open,
    /// The stream ends after what is unsent.
    Ending,
    Finished,
    /// We have reset it, because the request was malformed or cancelled, or instead of a response.
    Reset(Reason),
}

impl H3Stream {
    pub(super) fn new(
        transport: Rc<H3Transport>,
        id: u64,
        incoming: IncomingRequest<usize>,
        receiver: Receiver,
    ) -> Self {
        transport.uploads.update(|count| count + u32::from(receiver.is_upload()));
        Self {
            transport,
            handle: incoming.handle,
            id,
            method: incoming.method,
            head: Cell::new(Some(incoming.head)),
            receiver: RefCell::new(receiver),
            unsent: RefCell::default(),
            state: Cell::new(SendState::Open),
            sent: Cell::new(0),
            counts: ByteCounts::default(),
        }
    }

    pub(crate) fn take_head(&self, buffer: &mut Buffer) {
        if let Some(head) = self.head.take() {
            buffer.append(&head);
            self.counts.add_received(head.len());
        }
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.transport.quic.local_addr()
    }

    /// Resets the stream instead of responding.
    pub(crate) fn reset(&self, code: Code) {
        self.transport.quic.reset(self.id, code as u32);
        self.state.set(SendState::Reset(Reason::Finished));
    }

    fn fail(&self, error: Error) -> Reason {
        // A complete response stays valid, whatever becomes of the request.
        if self.state.get() != SendState::Finished || error.is_fatal() {
            self.transport.fail(self.id, error);
            self.state.set(SendState::Reset(error.reason));
        }
        error.reason
    }

    fn poll_part(&self, space: &mut [u8], trailers: &mut Head) -> Poll<Result<BodyPart, Error>> {
        let receiver = &mut *self.receiver.borrow_mut();
        let was_upload = receiver.is_upload();
        let Receiver { reader, end, body_bytes } = &mut *receiver;
        let session = &mut self.transport.session.borrow_mut();
        let input = &mut self.transport.input(self.id, end);
        let part = ready!(reader.poll_body(input, session, space))?;
        match part {
            BodyPart::Data(read) => {
                *body_bytes += read as u64;
                self.transport.uploads.update(|count| {
                    count + u32::from(!was_upload && *body_bytes > LARGE_BODY_BYTES)
                });
                self.counts.add_received(read);
            }
            BodyPart::Trailers => {
                for (name, value) in
                    reader.trailers(&mut self.transport.shared.fields.borrow_mut(), session)?
                {
                    trailers.add(str::from_utf8(name).unwrap_or_default(), value.trim_ascii());
                }
                self.counts.add_received(trailers.field_text().len());
            }
            BodyPart::End => {}
        }
        Poll::Ready(Ok(part))
    }

    /// Sends a frame, of which `write` appends the beginning. What flow control does not allow yet
    /// is kept.
    fn send(
        &self,
        write: impl FnOnce(&mut Vec<u8>),
        mut payload: &[u8],
        is_last: bool,
    ) -> io::Result<()> {
        let mut first = self.transport.shared.buffers.byte_vec();
        write(&mut first);
        if payload.len() <= MAX_JOINED_BYTES {
            first.extend_from_slice(std::mem::take(&mut payload));
        }
        let mut unsent = self.unsent.borrow_mut();
        for part in [&first[..], payload].into_iter().filter(|part| !part.is_empty()) {
            let written = if unsent.is_empty() { self.write(part)? } else { 0 };
            unsent.extend_from_slice(&part[written..]);
        }
        drop(unsent);
        if is_last {
            self.state.set(SendState::Ending);
            let _ = self.poll_unsent()?;
        }
        Ok(())
    }

    fn write(&self, data: &[u8]) -> io::Result<usize> {
        let written = self.transport.quic.write(self.id, data).ok_or(ErrorKind::ConnectionReset)?;
        self.sent.set(self.sent.get() + written);
        Ok(written)
    }

    /// Ready when nothing is left to send.
    fn poll_unsent(&self) -> Poll<io::Result<()>> {
        if self.is_cancelled() {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        let mut unsent = self.unsent.borrow_mut();
        // Only a write that is blocked altogether leads to an event later.
        while !unsent.is_empty() {
            match self.write(&unsent)? {
                0 => return Poll::Pending,
                written => drop(unsent.drain(..written)),
            }
        }
        if self.state.get() == SendState::Ending && self.transport.quic.finish(self.id) {
            self.state.set(SendState::Finished);
        }
        Poll::Ready(Ok(()))
    }
}

impl FrameSource for H3Stream {
    fn poll_frame<'f>(
        &self,
        _: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        match self.state.get() {
            SendState::Reset(reason) => return Poll::Ready(Err(reason)),
            _ if self.is_cancelled() => return Poll::Ready(Err(Reason::ClientReset)),
            _ => {}
        }
        Poll::Ready(match ready!(self.poll_part(space, trailers)) {
            Ok(BodyPart::Data(read)) => Ok(Frame::Data(&space[..read])),
            Ok(BodyPart::Trailers) if trailers.has_fields() => Ok(Frame::Trailers(trailers)),
            Ok(BodyPart::Trailers | BodyPart::End) => Ok(Frame::End),
            Err(error) => Err(self.fail(error)),
        })
    }
}

impl FrameSink for H3Stream {
    fn poll_send_head(
        &self,
        _: &mut Context<'_>,
        head: &Head,
        is_last: bool,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent())?;
        // The error response to a request that could not be parsed has a body even for HEAD.
        let is_last = head.status() >= 200 && (is_last || self.method == Method::Head);
        self.counts.add_sent(head.as_bytes().len());
        Poll::Ready(self.send(
            |out| h3::write_fields(out, Some(head.status()), response_fields_for_h2(head, "")),
            &[],
            is_last,
        ))
    }

    fn poll_send_frame(&self, _: &mut Context<'_>, frame: Frame<'_>) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent())?;
        let length =
            if let Frame::Data(data) = frame { data.len().min(MAX_FRAME_BYTES) } else { 0 };
        match frame {
            _ if self.state.get() != SendState::Open => {}
            Frame::Data([]) => {}
            Frame::Data(data) => {
                self.counts.add_sent(length);
                self.send(|out| h3::write_data_header(out, length), &data[..length], false)?;
            }
            Frame::Trailers(trailers) => {
                self.counts.add_sent(trailers.field_text().len());
                self.send(
                    |out| h3::write_fields(out, None, response_fields_for_h2(trailers, "")),
                    &[],
                    true,
                )?;
            }
            Frame::End => self.send(|_| {}, &[], true)?,
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_unsent()
    }
}

impl FrameStream for H3Stream {
    fn is_tunnelled(&self) -> bool {
        false
    }

    fn byte_counts(&self) -> &ByteCounts {
        &self.counts
    }

    fn has_frames(&self) -> bool {
        self.receiver.borrow().reader.has_more()
    }

    fn is_cancelled(&self) -> bool {
        match self.state.get() {
            SendState::Open | SendState::Ending => self.transport.quic.is_stopped(self.id),
            SendState::Finished => false,
            SendState::Reset(_) => true,
        }
    }

    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send_frame(cx, Frame::End).map_ok(drop)
    }
}

impl Drop for H3Stream {
    fn drop(&mut self) {
        let transport = &self.transport;
        match self.state.get() {
            SendState::Finished => transport.session.borrow_mut().handle_response(self.sent.get()),
            SendState::Reset(_) => {}
            _ if self.is_cancelled() && self.sent.get() == 0 => {
                transport.fail(self.id, Code::RequestCancelled.into());
            }
            _ if self.is_cancelled() => self.reset(Code::RequestCancelled),
            _ => self.reset(Code::Internal),
        }
        // The rest of the request is not needed (RFC 9114 §4.1).
        if self.receiver.get_mut().end.is_none() {
            transport.quic.stop(self.id, Code::NoError as u32);
        }
        transport.uploads.update(|count| count - u32::from(self.receiver.get_mut().is_upload()));
        transport.requests.borrow_mut()[self.handle] = None;
    }
}

impl fmt::Debug for H3Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "H3Stream({})", self.id)
    }
}
