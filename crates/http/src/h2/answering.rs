//! The answer of a stream: written as HTTP/1 text, sent as frames.

use std::io;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use evenkeel_base::Reason::DowngradeRequired;
use evenkeel_wire::{Framing, Method};
use h2::server::SendResponse;
use h2::{Reason, SendStream, StreamId};
use http::StatusCode;
use http::header::SEC_WEBSOCKET_ACCEPT;

use super::flood_guard::FloodGuard;
use crate::frames::body_in_frames::BodyInFrames;
use crate::frames::heads::{self, Answer, broken, reset};

/// Smaller frames do not entitle the client to more window updates: it chose a tiny window.
const FAIR_BYTES: usize = 1024;

/// An answer in progress.
pub(super) struct Answering {
    method: Method,
    respond: SendResponse<Bytes>,
    /// The final head has been sent.
    begun: Option<Begun>,
    /// The request is for a WebSocket.
    wants_socket: bool,
    /// The WebSocket is open.
    is_socket: bool,
}

/// An answer whose head has been sent.
struct Begun {
    stream: SendStream<Bytes>,
    body: BodyInFrames,
}

impl Answering {
    pub(super) fn new(respond: SendResponse<Bytes>, method: Method, wants_socket: bool) -> Self {
        Self { method, respond, begun: None, wants_socket, is_socket: false }
    }

    pub(super) fn stream_id(&self) -> StreamId {
        self.respond.stream_id()
    }

    /// Accepts text, unless too much is held already.
    pub(super) fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
        watch: &FloodGuard,
    ) -> Poll<io::Result<usize>> {
        let is_full = |begun: &Option<Begun>| begun.as_ref().is_some_and(|begun| begun.body.is_full());
        if is_full(&self.begun) && self.poll_send(cx, watch)?.is_pending() && is_full(&self.begun) {
            return Poll::Pending;
        }
        for slice in slices {
            let mut text = &slice[..];
            while self.begun.is_none() && !text.is_empty() {
                text = &text[self.take_head(text)?..];
            }
            if let Some(Begun { body, .. }) = &mut self.begun {
                body.take(text)?;
            }
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    /// Sends the head at the start of `text`. Returns its length.
    fn take_head(&mut self, text: &[u8]) -> io::Result<usize> {
        let Answer { mut response, framing, len } = heads::read_answer(text, self.method)?;
        let status = response.status();
        if self.wants_socket && status == StatusCode::SWITCHING_PROTOCOLS {
            // In HTTP/2, success is a 200, without the fields of the HTTP/1 handshake (RFC 8441 §5).
            *response.status_mut() = StatusCode::OK;
            response.headers_mut().remove(SEC_WEBSOCKET_ACCEPT);
            let stream = self.respond.send_response(response, false).map_err(|_| reset())?;
            self.begun = Some(Begun { stream, body: BodyInFrames::unframed() });
            self.is_socket = true;
            return Ok(len);
        }
        if status == StatusCode::HTTP_VERSION_NOT_SUPPORTED
            && response
                .headers()
                .get("x-evenkeel-reason")
                .is_some_and(|reason| reason == DowngradeRequired.as_str())
        {
            // With this code instead of the answer, clients repeat the request over HTTP/1.1 (RFC 9113 §7).
            self.respond.send_reset(Reason::HTTP_1_1_REQUIRED);
            return Ok(text.len());
        }
        if status.is_informational() {
            self.respond.send_informational(response).map_err(|_| reset())?;
            return Ok(len);
        }
        if self.wants_socket && status.is_success() {
            // The client would take it for an open WebSocket.
            *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
        }
        if framing == Framing::UntilClose {
            // The client counts as HTTP/1.1, so that answers without a length are always chunked.
            return Err(broken());
        }
        let stream = self.respond.send_response(response, !framing.has_body()).map_err(|_| reset())?;
        self.begun = Some(Begun { stream, body: BodyInFrames::new(framing) });
        Ok(len)
    }

    /// Sends what is held, as far as the client's window allows.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>, watch: &FloodGuard) -> Poll<io::Result<()>> {
        let Some(Begun { stream, body }) = &mut self.begun else { return Poll::Ready(Ok(())) };
        body.poll_send(cx, stream, |bytes, is_all| {
            if is_all || bytes >= FAIR_BYTES {
                watch.answered(bytes);
            }
        })
    }

    /// Ends a WebSocket. Other answers end by their framing.
    pub(super) fn finish(&mut self, watch: &FloodGuard) -> io::Result<()> {
        match &mut self.begun {
            Some(Begun { body, .. }) if self.is_socket => body.finish(),
            _ => return Ok(()),
        }
        match self.poll_send(&mut Context::from_waker(Waker::noop()), watch) {
            Poll::Ready(sent) => sent,
            // Cannot happen: the caller has flushed it.
            Poll::Pending => Err(reset()),
        }
    }

    /// Ready if the stream has been reset, or the connection is gone.
    pub(super) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.begun {
            Some(Begun { stream, .. }) => stream.poll_reset(cx),
            None => self.respond.poll_reset(cx),
        }
        .map(drop)
    }

    fn is_over(&self) -> bool {
        self.begun.as_ref().is_some_and(|begun| begun.body.is_over())
    }

    /// Whether the answer is complete, so that the rest of the request is irrelevant.
    pub(super) fn is_answered(&self) -> bool {
        self.is_over() && !self.is_socket
    }

    /// Whether this is an open WebSocket, where each direction ends by itself.
    pub(super) fn is_socket(&self) -> bool {
        self.is_socket
    }

    /// Resets the stream if the answer is incomplete. Returns whether the client had cancelled the request before its answer
    /// began.
    pub(super) fn end(&mut self) -> bool {
        if self.is_over() {
            // If the request is still being sent, the codec tells the client to stop.
            return false;
        }
        let is_given_up = self.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready();
        if !is_given_up {
            // For a WebSocket, CANCEL corresponds to a TCP reset (RFC 8441 §5).
            self.respond.send_reset(if self.is_socket { Reason::CANCEL } else { Reason::INTERNAL_ERROR });
        }
        is_given_up && self.begun.is_none()
    }
}
