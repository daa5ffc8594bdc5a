//! One stream of a connection to a target: it sends a request and receives the response as frames.
//!
//! Sending never fails, because a target that stops reading may still have responded. Errors
//! surface when the response is received.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_http1::{Head, Method, request_fields_for_h2};
use evenkeel_http2::{ErrorCode, RequestHandle, StreamError};
use evenkeel_net::{Buffer, Stream};
use evenkeel_types::Reason;

use super::connection::H2Connection;
use super::needs::StreamNeeds;
use super::recv::{BodyKind, ResponseReceiver};
use super::request_head::H2RequestHead;
use crate::body::endpoints::{FrameSink, FrameSource};
use crate::body::filter::Frame;
use crate::transport::{ByteCounts, FrameStream};
use crate::upstream::read_failure::ReadFailure;
use crate::upstream::target_stream::TargetStream;

/// How much of a body is buffered while waiting for flow control before sending blocks.
const MAX_BUFFERED_BYTES: usize = 16 * 1024;
/// An empty body buffer keeps at most this much memory while the target is silent.
const MAX_IDLE_BUFFER_BYTES: usize = 32 * 1024;

/// One request to a target, and its response.
pub(crate) struct H2Stream {
    connection: Rc<H2Connection>,
    /// `None` until the head is sent, and an error if that has failed.
    handle: Cell<Option<Result<RequestHandle, StreamError>>>,
    /// The request opens a WebSocket, so the stream outlasts the request's body.
    is_websocket: Cell<bool>,
    /// The target has reported that it did not process the request.
    is_unprocessed: Cell<bool>,
    is_idempotent: Cell<bool>,
    /// See [`StreamNeeds::share`].
    window_share: u32,
    counts: ByteCounts,
}

impl H2Stream {
    /// A stream for one request on this connection.
    pub(super) fn new(
        connection: Rc<H2Connection>,
        keep_alive: Duration,
        needs: StreamNeeds,
    ) -> Self {
        let window_share = needs.share(connection.transport.codec().send_windows());
        connection.begin(keep_alive, window_share);

        Self {
            connection,
            handle: Cell::new(None),
            is_websocket: Cell::new(false),
            is_unprocessed: Cell::new(false),
            is_idempotent: Cell::new(false),
            window_share,
            counts: ByteCounts::default(),
        }
    }

    /// Whether the target accepts WebSockets on this connection (RFC 8441).
    pub(crate) fn allows_websocket(&self) -> bool {
        self.connection.transport.codec().allows_extended_connect()
    }

    /// Classifies the error of a response that is missing or incomplete.
    #[cold]
    fn handle_error(&self, error: StreamError) -> ReadFailure {
        let (code, is_unprocessed) = match error {
            StreamError::Malformed(_) => return ReadFailure::Aborted(Reason::BadResponse),
            StreamError::HeadTooLarge => return ReadFailure::Aborted(Reason::AnswerHeadTooLarge),
            StreamError::Closed => return ReadFailure::Closed,
            StreamError::Broken => return ReadFailure::Broken(Reason::TargetReset),
            // These requests were not processed (RFC 9113 §8.7).
            StreamError::Unprocessed(code) => (code, true),
            StreamError::Reset(code) => (code, code == ErrorCode::RefusedStream),
        };
        if matches!(code, ErrorCode::RefusedStream | ErrorCode::EnhanceYourCalm) {
            // The target accepts fewer streams than it advertises, so new requests use another
            // connection.
            self.connection.retire();
        }
        let needs_http1 = code == ErrorCode::Http11Required && self.connection.use_http1();
        self.is_unprocessed.set(is_unprocessed || needs_http1);
        match code {
            _ if needs_http1 => ReadFailure::Http1Required,
            ErrorCode::EnhanceYourCalm => ReadFailure::Aborted(Reason::TargetBusy),
            _ if is_unprocessed => ReadFailure::Closed,
            _ => ReadFailure::Aborted(Reason::TargetReset),
        }
    }

    /// Ends the request once all of its data has been sent.
    fn poll_end(&self, cx: &mut Context<'_>, trailers: &Head) -> Poll<io::Result<()>> {
        let Some(Ok(handle)) = self.handle.get() else { return Poll::Pending };
        self.connection.transport.update(|state| {
            if !state.codec.end_request(handle, request_fields_for_h2(trailers, "")) {
                return state.pending(handle, cx);
            }
            self.counts.add_sent(trailers.field_text().len());
            Poll::Ready(Ok(()))
        })
    }
}

/// Nothing more of a malformed response is passed on. Other errors are reported once what came
/// before them has been read.
fn is_malformed(error: StreamError) -> bool {
    matches!(error, StreamError::Malformed(_))
}

impl TargetStream for H2Stream {
    fn connection(&self) -> &Stream {
        self.connection.stream()
    }

    fn poll_heads(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
    ) -> Poll<Result<(), ReadFailure>> {
        let polled = match self.handle.get() {
            None => Poll::Pending,
            Some(Err(error)) => Poll::Ready(Err(error)),
            Some(Ok(handle)) => self.connection.transport.update(|state| {
                let Some((receiver, codec)) = state.receiver(handle) else { return Poll::Pending };
                match codec.error(handle) {
                    Some(error) if receiver.heads.is_empty() || is_malformed(error) => {
                        Poll::Ready(Err(error))
                    }
                    _ if receiver.heads.is_empty() => state.pending(handle, cx),
                    _ => {
                        buffer.append(&receiver.heads);
                        self.counts.add_received(receiver.heads.len());
                        receiver.heads.clear();
                        Poll::Ready(Ok(()))
                    }
                }
            }),
        };
        polled.map_err(|error| match self.handle_error(error) {
            ReadFailure::Aborted(Reason::TargetBusy)
                if self.connection.transport.is_congested() =>
            {
                ReadFailure::Congested
            }
            // Other requests may have exhausted a limit of the connection, so a new one is tried.
            ReadFailure::Aborted(Reason::TargetBusy)
                if self.is_idempotent.get() && self.connection.streams() > 1 =>
            {
                ReadFailure::Closed
            }
            failure => failure,
        })
    }

    fn is_unprocessed(&self) -> bool {
        self.is_unprocessed.get()
    }

    fn retire_connection(&self) {
        self.connection.retire();
    }
}

impl FrameSource for H2Stream {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let Some(Ok(handle)) = self.handle.get() else { return Poll::Pending };
        let polled = self.connection.transport.update(|state| {
            let Some((receiver, codec)) = state.receiver(handle) else { return Poll::Pending };
            let body = &mut receiver.body;
            Poll::Ready(match codec.error(handle) {
                Some(error) if is_malformed(error) => Err(error),
                _ if !body.data.is_empty() => {
                    let read = body.read(space);
                    codec.consume_body(handle, read);

                    let size = codec.stream_window(handle);
                    let more = self.connection.grow_window(&mut receiver.window, size, read);
                    codec.grow_stream_window(handle, more);

                    self.counts.add_received(read);
                    Ok(Frame::Data(&space[..read]))
                }
                _ if codec.is_complete(handle) => {
                    self.counts.add_received(body.trailers.field_text().len());
                    Ok(body.last_frame(trailers))
                }
                // After a reset, the length shows whether the body is complete.
                Some(_)
                    if receiver.body_kind == BodyKind::DeclaredLength
                        && codec.has_declared_length(handle) =>
                {
                    Ok(Frame::End)
                }
                Some(error) => Err(error),
                None => {
                    if body.data.capacity() > MAX_IDLE_BUFFER_BYTES {
                        body.data = VecDeque::new();
                    }
                    return state.pending(handle, cx);
                }
            })
        });
        polled.map_err(|error| self.handle_error(error).reason())
    }
}

impl FrameSink for H2Stream {
    fn poll_send_head(
        &self,
        _: &mut Context<'_>,
        head: &Head,
        is_last: bool,
    ) -> Poll<io::Result<()>> {
        let connection = &*self.connection;
        let sent = self.handle.get().unwrap_or_else(|| {
            connection.transport.update(|state| {
                let request = H2RequestHead::new(head, &state.codec);
                let handle = request.send(&mut state.codec, connection.scheme, is_last)?;
                let method = Method::from_bytes(request.method.as_bytes());
                let heads = connection.common.buffers.byte_vec();
                state.add(handle, ResponseReceiver::new(method, request.websocket_accept, heads));
                self.is_idempotent.set(method.is_idempotent());
                self.is_websocket.set(request.websocket_accept.is_some());
                self.counts.add_sent(head.as_bytes().len());
                Ok(handle)
            })
        });
        self.handle.set(Some(sent));
        // If the head could not be sent, receiving reports the cause.
        if sent.is_ok() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn poll_send_frame(&self, cx: &mut Context<'_>, frame: Frame<'_>) -> Poll<io::Result<usize>> {
        let Some(Ok(handle)) = self.handle.get() else { return Poll::Pending };
        match frame {
            Frame::Data(data) => self.connection.transport.update(|state| {
                let codec = &mut state.codec;
                if codec.is_reset(handle) || codec.unsent_bytes(handle) >= MAX_BUFFERED_BYTES {
                    return state.pending(handle, cx);
                }
                codec.send_data(handle, data);
                self.counts.add_sent(data.len());
                Poll::Ready(Ok(data.len()))
            }),
            _ if self.is_websocket.get() => Poll::Ready(Ok(0)),
            Frame::Trailers(trailers) => self.poll_end(cx, trailers).map_ok(|()| 0),
            Frame::End => self.poll_end(cx, &Head::default()).map_ok(|()| 0),
        }
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(Ok(handle)) = self.handle.get() else { return Poll::Ready(Ok(())) };
        self.connection.transport.update(|state| match state.codec.unsent_bytes(handle) {
            0 => Poll::Ready(Ok(())),
            _ => state.pending(handle, cx),
        })
    }
}

impl FrameStream for H2Stream {
    fn is_tunnelled(&self) -> bool {
        self.connection().is_tunnelled()
    }

    fn byte_counts(&self) -> &ByteCounts {
        &self.counts
    }

    #[inline]
    fn has_frames(&self) -> bool {
        let Some(Ok(handle)) = self.handle.get() else { return false };
        self.connection.transport.update(|state| {
            state.receiver(handle).is_some_and(|(receiver, codec)| {
                receiver.body_kind != BodyKind::Absent
                    && !(receiver.body.is_empty() && codec.is_complete(handle))
            })
        })
    }

    /// Always false: callers receive while they wait for a target, which reports a reset.
    fn is_cancelled(&self) -> bool {
        false
    }

    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_end(cx, &Head::default())
    }
}

impl Drop for H2Stream {
    fn drop(&mut self) {
        if let Some(Ok(handle)) = self.handle.get() {
            self.connection.transport.update(|state| state.release(handle));
        }
        self.connection.end(self.window_share);
    }
}

impl fmt::Debug for H2Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "H2Stream({:?})", self.connection)
    }
}
