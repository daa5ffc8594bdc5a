//! The body of a request, before it is forwarded.

use std::task::{Context, Poll};

use evenkeel_config::{HttpSettings, RequestTimeouts};
use evenkeel_http1::{Framing, Head, HeadLimits};
use evenkeel_net::budget;
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_types::Reason;

use crate::body::framing::{BodyDecoder, FrameDecoder};
use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::downstream::client::Downstream;
use crate::upstream::peer_checks::receive_from_client;

/// The body of a suspended request, and the client that sends it.
#[derive(Debug)]
pub(crate) struct RequestBody<'a> {
    pub(crate) client: &'a mut Downstream,
    pub(crate) buffers: &'a BufferPool,
    pub(crate) settings: &'a HttpSettings,
    pub(crate) limits: HeadLimits,
    /// The body, if all of it is in memory.
    pub(crate) whole: &'a mut Option<Pooled<Vec<u8>>>,
    /// The framing of what is still to be read.
    pub(crate) framing: &'a mut Framing,
    pub(crate) expects_continue: &'a mut bool,
    /// The client has been sent `100 (Continue)`.
    pub(crate) has_continued: bool,
    /// The route's limit.
    pub(crate) max_bytes: Option<u64>,
    /// Set once any of the body is consumed, with the number of bytes so far.
    pub(crate) reading: Option<(BodyReader, u64)>,
}

/// Why a body cannot be read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReadError {
    /// The client gets an error response.
    Reject(Reason),
    /// The connection has failed.
    Close(Reason),
}

impl ReadError {
    /// For a wait for the client that has ended with this reason.
    pub(crate) fn of_wait(reason: Reason) -> Self {
        if reason == Reason::ClientVanished { Self::Close(reason) } else { Self::Reject(reason) }
    }
}

impl From<TransferError> for ReadError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Rejected(reason) => Self::Reject(reason),
            TransferError::Truncated => Self::Close(Reason::ClientClosed),
            _ => Self::Close(Reason::ClientReset),
        }
    }
}

impl RequestBody<'_> {
    /// Whether the request has a body.
    pub(super) fn exists(&self) -> bool {
        self.framing.has_body() || self.whole.as_ref().is_some_and(|body| !body.is_empty())
    }

    /// The length of the body, if it is known.
    pub(super) fn length(&self) -> Option<u64> {
        match *self.framing {
            Framing::None => Some(self.whole.as_ref().map_or(0, |body| body.len() as u64)),
            Framing::Length(length) => Some(length),
            _ => None,
        }
    }

    /// Consumes the whole body; `None` if it has more than `max` bytes. The request can then be
    /// forwarded only after [`Self::replace`].
    pub(super) async fn read(&mut self, max: usize) -> Result<Option<Vec<u8>>, ReadError> {
        if matches!(*self.framing, Framing::Length(length) if length > max as u64) {
            return Ok(None);
        }
        let mut body = self.whole.as_deref().cloned().unwrap_or_default();
        self.consume(|data| {
            body.extend_from_slice(data);
            body.len() <= max
        })
        .await?;
        Ok((body.len() <= max).then_some(body))
    }

    /// Discards what is left of the client's body, and declares `body` in the `head` instead.
    pub(super) async fn replace(&mut self, body: &[u8], head: &mut Head) -> Result<(), ReadError> {
        self.consume(|_| true).await?;
        *self.framing = Framing::None;
        self.whole.insert(self.buffers.byte_vec()).extend_from_slice(body);
        head.remove_if(|name| name.is("transfer-encoding") || name.is("trailer"));
        head.set("content-length", body.len().to_string());
        Ok(())
    }

    /// The first bytes of the body, at most this many, and whether there are no more. Waits for
    /// them, but does not consume them.
    pub(super) async fn peek(&mut self, max: usize) -> Result<(Vec<u8>, bool), ReadError> {
        if *self.framing == Framing::None {
            let body = self.whole.as_deref().map(Vec::as_slice).unwrap_or_default();
            return Ok((body[..body.len().min(max)].to_vec(), body.len() <= max));
        }
        if max == 0 {
            return Ok((Vec::new(), false));
        }
        self.send_continue().await?;
        let rest = self.client.transport.decoder(*self.framing, &self.limits, false);
        let mut peek = BodyPeek { rest, offset: 0, body: Vec::new() };
        // Stop buffering if chunk overhead exceeds the limit.
        while !peek.rest.is_done() && peek.body.len() <= max && peek.offset <= 4 * max {
            if peek.offset == self.client.buffer.len() && !self.read_more().await? {
                peek.rest = BodyDecoder::Done;
            }
            peek.advance(self.client.buffer.filled()).map_err(ReadError::Reject)?;
        }
        let is_complete = peek.rest.is_done() && peek.body.len() <= max;
        peek.body.truncate(max);
        Ok((peek.body, is_complete))
    }

    /// Adapts the head that a target gets to what has been done with the body.
    pub(super) fn update_head(&self, head: &mut Head) {
        if self.has_continued {
            head.remove("expect");
        }
    }

    /// Passes what is still to be read to `take`, until the end or until that returns `false`.
    async fn consume(&mut self, mut take: impl FnMut(&[u8]) -> bool) -> Result<(), ReadError> {
        if !self.framing.has_body() {
            return Ok(());
        }
        self.send_continue().await?;
        let client = &mut *self.client;
        let (reader, total) = self.reading.get_or_insert_with(|| {
            (BodyReader::new(client.transport.decoder(*self.framing, &self.limits, false), 0), 0)
        });
        loop {
            reader.decode(&mut client.buffer, ReadOptions::default())?;
            let length = reader.ready();
            *total += length as u64;
            if self.max_bytes.is_some_and(|max| *total > max) {
                return Err(ReadError::Reject(Reason::BodyTooLarge));
            }
            let wants_more = take(reader.data(&[], &client.buffer));
            reader.consume(&mut client.buffer, length);
            if reader.is_done() || !wants_more {
                return Ok(());
            }
            if client.buffer.is_empty() {
                receive(client, self.settings, |client, cx| {
                    reader.poll_fill(cx, &mut client.source())
                })
                .await??;
            }
        }
    }

    async fn send_continue(&mut self) -> Result<(), ReadError> {
        if std::mem::take(self.expects_continue) {
            self.has_continued = true;
            let sent = self.client.send_continue(self.buffers, self.settings.write_timeout).await;
            sent.map_err(ReadError::Close)?;
        }
        Ok(())
    }

    /// Returns `false` at the end of a body in frames.
    async fn read_more(&mut self) -> Result<bool, ReadError> {
        match receive(self.client, self.settings, Downstream::poll_read_more).await? {
            Ok(1..) => Ok(true),
            Ok(0) if self.client.transport.http1().is_none() => Ok(false),
            Ok(0) => Err(ReadError::Close(Reason::ClientClosed)),
            Err(_) => Err(ReadError::Close(Reason::ClientReset)),
        }
    }
}

/// Waits for `poll`, at most for the body timeout.
async fn receive<T>(
    client: &mut Downstream,
    settings: &HttpSettings,
    poll: impl FnMut(&mut Downstream, &mut Context<'_>) -> Poll<T>,
) -> Result<T, ReadError> {
    budget::proceed().await;

    let timeouts = RequestTimeouts { listener: settings, route: None, grpc: None };
    match receive_from_client(client, timeouts, poll).await {
        Err(_) if client.is_past_deadline() => Err(ReadError::Reject(Reason::DeadlineExceeded)),
        received => received.map_err(ReadError::of_wait),
    }
}

/// The part of a body that has been decoded so far.
struct BodyPeek {
    rest: BodyDecoder,
    /// How much of the client's buffer has been looked at.
    offset: usize,
    body: Vec<u8>,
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
