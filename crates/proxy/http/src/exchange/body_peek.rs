//! Peeks at the start of a request body without consuming it.

use std::future::poll_fn;
use std::task::Poll;

use evenkeel_http1::{Framing, Head};
use evenkeel_net::rt::Instant;
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::body::framing::{BodyDecoder, FrameDecoder};
use crate::message::request::request_limits;

/// The part of a body that has been decoded so far.
struct BodyPeek {
    rest: BodyDecoder,
    /// How much of the client's buffer has been looked at.
    offset: usize,
    body: Vec<u8>,
}

impl Exchange<'_> {
    /// The first bytes of the request's body, at most this many, and whether there are no more.
    /// Waits for them.
    pub(super) async fn peek_body(
        &mut self,
        max: usize,
    ) -> Result<(Vec<u8>, bool), ConnectionNext> {
        if self.request.framing == Framing::None {
            // All of it arrived with the head.
            let body = self.request.body.as_deref().map(Vec::as_slice).unwrap_or_default();
            return Ok((body[..body.len().min(max)].to_vec(), body.len() <= max));
        }
        if max == 0 {
            return Ok((Vec::new(), false));
        }
        let http = &self.view.http.settings;
        if std::mem::take(&mut self.request.expects_continue) {
            let mut head = Head::default();
            head.start_response(100, b"Continue");
            let sent = self.client.send_head(&head, &self.shared.buffers, http.write_timeout).await;
            self.client.response_started = false;
            sent.map_err(|reason| self.close_with(reason))?;
            self.request.outgoing.remove("expect");
        }
        let rest =
            self.client.transport.decoder(self.request.framing, &request_limits(http), false);
        let mut peek = BodyPeek { rest, offset: 0, body: Vec::new() };
        // Stop buffering if chunk overhead exceeds the limit.
        while !peek.rest.is_done() && peek.body.len() <= max && peek.offset <= 4 * max {
            if peek.offset == self.client.buffer.len() && !self.read_more().await? {
                peek.rest = BodyDecoder::Done;
            }
            if let Err(reason) = peek.advance(self.client.buffer.filled()) {
                return Err(self.reject(reason).await);
            }
        }
        let is_complete = peek.rest.is_done() && peek.body.len() <= max;
        peek.body.truncate(max);
        Ok((peek.body, is_complete))
    }

    /// Returns `false` at the end of a body in frames.
    async fn read_more(&mut self) -> Result<bool, ConnectionNext> {
        self.client.set_deadline(Instant::now(), self.view.http.settings.body_timeout);
        let client = &mut *self.client;
        let read = poll_fn(|cx| match client.poll_read_more(cx) {
            Poll::Ready(read) => Poll::Ready(Some(read)),
            Poll::Pending => client.deadline.poll_expired(cx).map(|()| None),
        });
        match read.await {
            Some(Ok(1..)) => Ok(true),
            Some(Ok(0)) if self.client.transport.http1().is_none() => Ok(false),
            Some(Ok(0)) => Err(self.close_with(Reason::ClientClosed)),
            Some(Err(_)) => Err(self.close_with(Reason::ClientReset)),
            None if self.client.is_past_deadline() => {
                Err(self.reject(Reason::DeadlineExceeded).await)
            }
            None => Err(self.reject(Reason::BodyTimeout).await),
        }
    }
}

impl BodyPeek {
    /// Decodes new bytes in the buffer, up to one run of payload.
    fn advance(&mut self, buffer: &[u8]) -> Result<(), Reason> {
        let new = &buffer[self.offset..];
        let segment = self.rest.next_segment(new, false)?;
        self.body.extend_from_slice(&new[segment.skipped..][..segment.ready]);
        self.offset += segment.skipped + segment.ready;
        if matches!(self.rest, BodyDecoder::Frames(FrameDecoder { left: Some(0), .. })) {
            self.rest = BodyDecoder::Done;
        }
        Ok(())
    }
}
