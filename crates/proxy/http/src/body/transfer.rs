//! Streams one message: a head that we wrote, then the body as it arrives.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use evenkeel_http1::{GrpcStatus, LAST_CHUNK, write_chunk_size};
use evenkeel_net::{Buffer, BufferPool, Pooled, RelayDirection, RelayError, Stream};
use evenkeel_state::{ListenerView, RouteFilters};
use evenkeel_types::Reason;

use self::trailers::TrailerState;
use crate::body::compress::CompressedBody;
use crate::body::framing::{BodyDecoder, FramingMode, SegmentPrefix, filter_trailers};
use crate::body::replay::ReplayBuffer;
use crate::message::grpc::status_from_trailers;
use crate::message::request_context::RouteMatch;

/// When at least this much of a body of known length remains, `splice` takes over after a few full
/// reads.
const MIN_SPLICE_BYTES: u64 = 128 * 1024;
const FULL_READS_BEFORE_SPLICE: u8 = 4;
/// How many times per message we acknowledge received data immediately before waiting for more (a
/// sender that writes head and body separately may be waiting for the ACK). Later in a long body,
/// the kernel acknowledges often enough by itself.
const MAX_QUICK_ACKS: u8 = 3;
/// If at most this much of the body remains, it is copied behind the head: `send` of one piece
/// costs the kernel less than `writev` of two, by more than the copy costs.
const MAX_INLINE_BODY_BYTES: usize = 2048;

/// Where a message comes from.
#[derive(Debug)]
pub(crate) struct BodySource<'s> {
    pub(crate) stream: &'s Stream,
    /// Received, but not yet consumed.
    pub(crate) buffer: &'s mut Buffer,
}

/// Where a message goes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BodySink<'s> {
    pub(crate) stream: &'s Stream,
}

/// What a pending transfer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockedOn {
    /// The sender.
    Read,
    /// The receiver.
    Write,
}

/// Why a transfer stopped before the end.
#[derive(Debug)]
pub(crate) enum TransferError {
    /// Reading from the sender failed.
    Read(io::Error),
    /// The sender closed in the middle of the body.
    Truncated,
    /// The body is malformed or too large.
    Rejected(Reason),
    /// Writing to the receiver failed.
    Write,
}

/// One message in transit.
#[derive(Debug)]
pub(crate) struct Transfer {
    /// Written first: the head, or a chunk's size line.
    prefix: Pooled<Vec<u8>>,
    prefix_offset: usize,
    /// How many bytes at the front of the sender's buffer are written next.
    ready: usize,
    /// Written after those bytes.
    suffix: &'static [u8],
    decoder: BodyDecoder,
    mode: FramingMode,
    /// Boxed, because it is large and rarely needed.
    splice: Option<Box<RelayDirection>>,
    buffers: BufferPool,
    full_reads: u8,
    quick_acks_left: u8,
    /// How many more payload bytes are allowed.
    remaining_limit: u64,
    moved: u64,
    body_taken: bool,
    /// The consumed part of the body, unless it exceeded the replay limit.
    replay: Option<ReplayBuffer>,
    /// Some of what was written may still be buffered on our side.
    unflushed: bool,
    blocked: BlockedOn,
    write_error: Option<io::ErrorKind>,
    /// The sender's connection was reset, so an end of stream does not prove that the body is
    /// complete.
    sender_reset: bool,
    /// The gRPC status from the trailers, if they have one.
    grpc_status: Option<GrpcStatus>,
    /// Compresses the body. Boxed, because few messages need it.
    compressor: Option<Box<CompressedBody>>,
    trailer_state: TrailerState,
    /// The filters of a request, which may remove trailers.
    policies: Option<Arc<RouteFilters>>,
}

impl Transfer {
    /// A message with this head and the `decoder` of its body, which may have at most
    /// `remaining_limit` bytes.
    pub(crate) fn new(
        head: Pooled<Vec<u8>>,
        decoder: BodyDecoder,
        mode: FramingMode,
        remaining_limit: u64,
        buffers: &BufferPool,
    ) -> Self {
        // A chunked body needs its last chunk even when it is empty.
        let is_empty = decoder.is_done() && mode == (FramingMode::Reframe { chunked: true });
        Self {
            prefix: head,
            prefix_offset: 0,
            ready: 0,
            suffix: if is_empty { LAST_CHUNK } else { b"" },
            decoder,
            mode,
            splice: None,
            buffers: buffers.clone(),
            full_reads: 0,
            quick_acks_left: MAX_QUICK_ACKS,
            remaining_limit,
            moved: 0,
            body_taken: false,
            replay: None,
            unflushed: true,
            blocked: BlockedOn::Write,
            write_error: None,
            sender_reset: false,
            grpc_status: None,
            compressor: None,
            trailer_state: TrailerState::Unknown,
            policies: None,
        }
    }

    /// Keeps up to `most` bytes of the body, so that it can be sent again.
    pub(crate) fn with_replay(mut self, max: usize) -> Self {
        if max > 0 && !self.decoder.is_done() {
            self.replay = Some(ReplayBuffer::new(self.buffers.byte_vec(), max, self.prefix.len()));
        }
        self
    }

    /// Applies the route's filters to the trailers of a request that comes `from` this stream.
    #[inline]
    pub(crate) fn set_trailer_filters(
        &mut self,
        route_match: RouteMatch,
        view: &ListenerView,
        from: &Stream,
    ) {
        let may_have_trailers = match self.decoder {
            BodyDecoder::Chunked(_) => true,
            _ => trailers::may_follow(from),
        };
        if may_have_trailers {
            self.policies = route_match.plan(view).ok().and_then(|plan| plan.filters.clone());
        }
    }

    /// Compresses the body, if a compressor is given. The mode must be [`FramingMode::Reframe`].
    pub(crate) fn with_compression(mut self, compressor: Option<CompressedBody>) -> Self {
        self.compressor = compressor.map(Box::new);
        self
    }

    /// The body's compressor, if any.
    pub(crate) fn compressor(&self) -> Option<&CompressedBody> {
        self.compressor.as_deref()
    }

    /// Bytes written so far, framing included.
    pub(crate) fn moved(&self) -> u64 {
        self.moved + self.splice.as_ref().map_or(0, |direct| direct.moved())
    }

    /// Whether the whole message has been written and flushed.
    pub(crate) fn is_done(&self) -> bool {
        self.decoder.is_done()
            && !self.has_output()
            && !self.unflushed
            && self.trailer_state != TrailerState::Awaited
    }

    /// Whether what has been written could be followed by the end of a chunked body.
    pub(crate) fn is_between_chunks(&self) -> bool {
        let is_at_boundary = match (self.mode, &self.decoder) {
            (FramingMode::PassThrough, BodyDecoder::Chunked(decoder)) => {
                decoder.is_between_chunks()
            }
            (FramingMode::Reframe { chunked }, decoder) => {
                chunked && !decoder.is_done() && self.compressor.is_none()
            }
            (FramingMode::PassThrough, _) => false,
        };
        is_at_boundary && !self.has_output()
    }

    /// What it waits for, after a poll that was pending.
    pub(crate) fn blocked(&self) -> BlockedOn {
        self.blocked
    }

    /// The error that writing to the receiver failed with, if it has.
    pub(crate) fn write_error(&self) -> Option<io::ErrorKind> {
        self.write_error
    }

    /// The gRPC status from the trailers, once they have arrived.
    pub(crate) fn grpc_status(&self) -> Option<GrpcStatus> {
        self.grpc_status
    }

    /// Records that the sender was reset: a failed write has consumed the error, so reads will not
    /// report it.
    pub(crate) fn mark_sender_reset(&mut self) {
        self.sender_reset = true;
    }

    /// The head that is written first.
    pub(crate) fn head(&self) -> &[u8] {
        &self.prefix
    }

    /// Whether none of the body has been consumed.
    pub(crate) fn is_untouched(&self) -> bool {
        !self.body_taken
    }

    /// Whether the message could be sent again: what has been consumed of its body was kept.
    pub(crate) fn is_replayable(&self) -> bool {
        !self.body_taken || self.replay.is_some()
    }

    /// A copy of the whole message, if all of it has been sent and kept.
    pub(crate) fn copy(&self) -> Option<Vec<u8>> {
        match &self.replay {
            _ if !self.is_done() => None,
            Some(replay) => Some(replay.copy(&self.prefix)),
            None => (!self.body_taken).then(|| self.prefix.to_vec()),
        }
    }

    /// The head, to send again, with the body back in the sender's buffer; `None` if part of it is
    /// gone.
    pub(crate) fn into_head(mut self, buffer: &mut Buffer) -> Option<Pooled<Vec<u8>>> {
        if self.body_taken {
            self.replay?.restore(&mut self.prefix, buffer);
        }
        Some(self.prefix)
    }

    /// Removes from the sender's buffer what has been forwarded.
    fn consume(&mut self, buffer: &mut Buffer, n: usize) {
        self.body_taken = true;
        if let Some(replay) = &mut self.replay
            && !replay.add(&buffer.filled()[..n])
        {
            self.replay = None;
        }
        buffer.consume(n);
    }

    fn has_output(&self) -> bool {
        self.prefix_offset < self.prefix.len() || self.ready > 0 || !self.suffix.is_empty()
    }

    /// Moves what can be moved now. Ready when the whole message has been written and flushed.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut BodySource<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        if self.trailer_state == TrailerState::Unknown {
            self.expect_trailers(from.stream, to.stream);
        }
        loop {
            if self.ready == 0
                && self.suffix.is_empty()
                && !from.buffer.is_empty()
                && self.splice.is_none()
            {
                self.prepare_segment(from.buffer).map_err(TransferError::Rejected)?;
            }
            if self.has_output() {
                ready!(self.poll_write(cx, from.buffer, to))
                    .map_err(|error| self.record_write_error(&error))?;
            } else if self.decoder.is_done() {
                if self.trailer_state == TrailerState::Awaited {
                    ready!(self.poll_trailers(cx, from.stream, to))?;
                }
                ready!(self.poll_flush(cx, to)).map_err(|error| self.record_write_error(&error))?;
                return Poll::Ready(Ok(()));
            } else if self.splice.is_some() {
                ready!(self.poll_splice(cx, from.stream, to))?;
            } else if !from.buffer.is_empty() {
                // Only framing was consumed; payload may follow it in the buffer.
            } else if let Poll::Ready(filled) = self.poll_fill(cx, from) {
                filled?;
            } else if self.flush_compressor().map_err(TransferError::Rejected)? {
                // Write the compressor's flushed output first.
            } else {
                // Nothing more to read for now: flush, so that the receiver need not wait for what
                // was written.
                ready!(self.poll_flush(cx, to)).map_err(|error| self.record_write_error(&error))?;
                self.blocked = BlockedOn::Read;
                if let Some(left) = self.quick_acks_left.checked_sub(1) {
                    self.quick_acks_left = left;
                    from.stream.quick_ack();
                }
                return Poll::Pending;
            }
        }
    }

    fn record_write_error(&mut self, error: &io::Error) -> TransferError {
        self.write_error = Some(error.kind());
        TransferError::Write
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>, to: BodySink<'_>) -> Poll<io::Result<()>> {
        self.blocked = BlockedOn::Write;
        if self.unflushed {
            ready!(to.stream.poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        to: BodySink<'_>,
    ) -> Poll<io::Result<()>> {
        self.blocked = BlockedOn::Write;
        self.unflushed = true;
        self.join_small_body(buffer);
        while self.has_output() {
            let head = &self.prefix[self.prefix_offset..];
            let body = &buffer.filled()[..self.ready];
            let slices = [IoSlice::new(head), IoSlice::new(body), IoSlice::new(self.suffix)];
            // Pass only the slices that hold something. Most messages have no tail, and many no
            // body.
            let used = if !self.suffix.is_empty() {
                &slices[..]
            } else if body.is_empty() {
                &slices[..1]
            } else if head.is_empty() {
                &slices[1..2]
            } else {
                &slices[..2]
            };
            let written = ready!(to.stream.poll_write(cx, used))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written, buffer);
        }
        Poll::Ready(Ok(()))
    }

    /// Appends a small body to the head, if all of it is here.
    fn join_small_body(&mut self, buffer: &mut Buffer) {
        let fits = self.ready > 0 && self.ready <= MAX_INLINE_BODY_BYTES && self.suffix.is_empty();
        if fits && self.decoder.is_done() && self.prefix_offset < self.prefix.len() {
            self.prefix.extend_from_slice(&buffer.filled()[..self.ready]);
            self.consume(buffer, self.ready);
            self.ready = 0;
        }
    }

    fn advance(&mut self, written: usize, buffer: &mut Buffer) {
        self.moved += written as u64;
        let of_head = written.min(self.prefix.len() - self.prefix_offset);
        self.prefix_offset += of_head;
        let of_body = (written - of_head).min(self.ready);
        if of_body > 0 {
            self.ready -= of_body;
            self.consume(buffer, of_body);
        }
        self.suffix = &self.suffix[(written - of_head - of_body).min(self.suffix.len())..];
    }

    /// Decides what is written next out of the buffer.
    fn prepare_segment(&mut self, buffer: &mut Buffer) -> Result<(), Reason> {
        if self.compressor.is_some() {
            return self.compress(buffer);
        }
        let before = buffer.len();
        let piece = self.decoder.next_segment(self.mode, buffer)?;
        if buffer.len() < before {
            // Framing that we rewrite is not kept: chunked requests with trailers are rare.
            (self.body_taken, self.replay) = (true, None);
        }
        self.put_prefix(piece.prefix);
        // A decoder that consumes nothing and yields nothing would loop forever.
        if piece.ready == 0 && buffer.len() == before && !self.decoder.is_done() {
            return Err(Reason::BadChunk);
        }
        (self.ready, self.suffix) = (piece.ready, piece.suffix);
        self.charge_limit(piece.payload)
    }

    /// Puts a chunk's framing where the head was, to be written before its payload.
    fn put_prefix(&mut self, before: SegmentPrefix) {
        if matches!(before, SegmentPrefix::None) {
            return;
        }
        self.body_taken = true;
        if self.prefix_offset == self.prefix.len() {
            self.prefix.clear();
            self.prefix_offset = 0;
        }
        match before {
            SegmentPrefix::None => {}
            SegmentPrefix::ChunkSize(size) => write_chunk_size(&mut self.prefix, size),
            SegmentPrefix::Trailers(mut text) => {
                if let Some(parts) = &self.policies {
                    filter_trailers(parts, &mut text);
                }
                self.grpc_status = status_from_trailers(&text);
                self.prefix.extend_from_slice(&text);
            }
        }
    }

    fn charge_limit(&mut self, payload: u64) -> Result<(), Reason> {
        self.remaining_limit =
            self.remaining_limit.checked_sub(payload).ok_or(Reason::BodyTooLarge)?;
        Ok(())
    }

    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut BodySource<'_>,
    ) -> Poll<Result<(), TransferError>> {
        let room = from.buffer.capacity();
        let read = match ready!(from.stream.poll_read(cx, from.buffer)) {
            Err(error) if self.ends_without_close_notify(&error, from.stream) => 0,
            read => read.map_err(TransferError::Read)?,
        };
        if read == 0 {
            return Poll::Ready(self.handle_eof());
        }
        self.full_reads = if read == room { self.full_reads.saturating_add(1) } else { 0 };
        if let BodyDecoder::Length(left) = self.decoder
            && self.compressor.is_none()
        {
            let beyond = left.saturating_sub(from.buffer.len() as u64);
            if self.full_reads >= FULL_READS_BEFORE_SPLICE && beyond >= MIN_SPLICE_BYTES {
                self.prepare_segment(from.buffer).map_err(TransferError::Rejected)?;
                // What is in the buffer goes first; the rest bypasses it.
                self.charge_limit(beyond).map_err(TransferError::Rejected)?;
                self.replay = None;
                self.splice = Some(Box::new(RelayDirection::splicing(&self.buffers, beyond)));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Whether the error is a TLS close without close_notify that ends a close-delimited body. Many
    /// servers close like that, and nginx and HAProxy accept it, too.
    #[cold]
    fn ends_without_close_notify(&self, error: &io::Error, from: &Stream) -> bool {
        error.kind() == io::ErrorKind::UnexpectedEof
            && matches!(self.decoder, BodyDecoder::UntilClose)
            && from.negotiated_tls().is_some()
    }

    fn handle_eof(&mut self) -> Result<(), TransferError> {
        let tail = if self.sender_reset { None } else { self.decoder.handle_eof(self.mode) };
        self.suffix = tail.ok_or(TransferError::Truncated)?;
        self.finish_compressor().map_err(TransferError::Rejected)
    }

    fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        from: &Stream,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        let Some(direct) = &mut self.splice else { return Poll::Ready(Ok(())) };
        let polled = direct.poll(cx, from, to.stream);
        if polled.is_pending() {
            self.blocked =
                if direct.has_buffered_bytes() { BlockedOn::Write } else { BlockedOn::Read };
        }
        match ready!(polled) {
            Ok(()) if direct.missing() > 0 => Poll::Ready(Err(TransferError::Truncated)),
            Ok(()) => {
                self.moved += direct.moved();
                self.splice = None;
                self.decoder = BodyDecoder::Done;
                Poll::Ready(Ok(()))
            }
            Err(RelayError::Read(error)) => Poll::Ready(Err(TransferError::Read(error))),
            Err(RelayError::Write(error)) => Poll::Ready(Err(self.record_write_error(&error))),
        }
    }
}

mod compression;
#[cfg(test)]
mod tests;
mod trailers;
