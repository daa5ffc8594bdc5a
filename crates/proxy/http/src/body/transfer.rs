//! Streams one message from its sender through its filters to its receiver, with back-pressure.
//!
//! The [reader](super::reader) and the [writer](super::writer) know the protocols of the two sides.
//! Between them pass only data, trailers and the end. If both sides speak HTTP/1 and no filter
//! reads the payload, chunks pass unchanged and a large body of known length is spliced.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_disk::SendFile;
use evenkeel_http1::Head;
use evenkeel_net::budget;
use evenkeel_net::{Buffer, BufferPool, RelayDirection, RelayError, Throttle};
use evenkeel_types::Reason;

use crate::body::endpoints::{BodyInput, BodySink, BodySource, FrameSource, Message};
use crate::body::filter::Frame;
use crate::body::filter_chain::{BodyFilters, Demand, FilterChain};
use crate::body::framing::{BodyDecoder, FrameDecoder, FramingMode, Trailers};
use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::body::replay::ReplayBuffer;
use crate::body::writer::{Encoding, MessageWriter};

/// When at least this much of a body of known length remains, `splice` takes over after a read that
/// has filled the buffer.
const MIN_SPLICE_BYTES: u64 = 128 * 1024;
/// A shorter file fits into the buffer, and leaves in one write with its head.
const MIN_FILE_BYTES: u64 = 32 * 1024;
/// How many times per message we acknowledge received data immediately before waiting for more (a
/// sender that writes head and body separately may be waiting for the ACK). Later in a long body,
/// the kernel acknowledges often enough by itself.
const MAX_QUICK_ACKS: u8 = 3;

/// What a pending transfer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockedOn {
    /// The sender.
    Read,
    /// One of its filters.
    Filter,
    /// The receiver.
    Write,
    /// A bandwidth limit.
    Bandwidth,
}

/// One message in transit. Each call must be given the same [`Message`] and the same two sides.
#[derive(Debug)]
pub(crate) struct Transfer {
    reader: BodyReader,
    filters: BodyFilters,
    writer: MessageWriter,
    /// Boxed, because it is large and rarely needed.
    splice: Option<Box<RelayDirection>>,
    /// Set if the transfer has a bandwidth limit, and is therefore never spliced.
    pub(crate) throttle: Option<Box<Throttle>>,
    mode: FramingMode,
    quick_acks_left: u8,
    blocked: BlockedOn,
    write_error: Option<io::ErrorKind>,
    is_done: bool,
}

impl Transfer {
    /// A message, and the `decoder` for the part of its body that is still to be received.
    #[inline]
    pub(crate) fn new(
        message: Message<'_>,
        decoder: BodyDecoder,
        mode: FramingMode,
        buffers: &BufferPool,
    ) -> Self {
        let encoding = match (mode, &decoder) {
            (FramingMode::PassThrough, BodyDecoder::Chunked(_)) => Encoding::PassThrough,
            (FramingMode::PassThrough, BodyDecoder::Frames(FrameDecoder { left: None, .. }))
            | (FramingMode::Reframe { chunked: true }, _) => Encoding::Chunked,
            _ => Encoding::Bare,
        };
        Self {
            reader: BodyReader::new(decoder, message.body.len()),
            filters: BodyFilters::default(),
            writer: MessageWriter::new(message.head, encoding, buffers),
            splice: None,
            throttle: None,
            mode,
            quick_acks_left: MAX_QUICK_ACKS,
            blocked: BlockedOn::Write,
            write_error: None,
            is_done: false,
        }
    }

    /// A message that is complete in memory, framed as its head declares.
    pub(crate) fn of_whole(message: Message<'_>, buffers: &BufferPool) -> Self {
        let mode = FramingMode::Reframe { chunked: is_chunked(message.head) };
        Self::new(message, BodyDecoder::Done, mode, buffers)
    }

    /// A head after which its stream stays open: an interim response, or a protocol switch.
    pub(crate) fn of_head(head: &Head, buffers: &BufferPool) -> Self {
        let message = Message { head, body: &[] };
        let mut transfer = Self::new(message, BodyDecoder::Done, FramingMode::PassThrough, buffers);
        transfer.writer.stop_after_head();
        transfer
    }

    /// Records that the receiver already has the first byte of the message's `head`.
    #[cold]
    pub(crate) fn skip_first_byte(&mut self, head: &Head) {
        self.writer.skip_first_byte(head);
    }

    /// Allows at most `max_bytes` of payload, and keeps up to `max_replay_bytes` of the body so
    /// that it can be sent again.
    #[inline]
    pub(crate) fn set_limits(&mut self, max_bytes: u64, max_replay_bytes: usize) {
        let reader = &mut self.reader;
        reader.remaining_limit = max_bytes;
        if max_replay_bytes > 0 && !reader.is_done() {
            let bytes = self.writer.buffers.byte_vec();
            reader.replay = Some(ReplayBuffer::new(bytes, max_replay_bytes, &reader.decoder));
        }
    }

    /// Runs the body through these filters, after [`Self::set_limits`]. The message's head must
    /// declare the framing of their output.
    pub(crate) fn set_filters(&mut self, filters: BodyFilters, message: Message<'_>) {
        self.filters = filters;
        let Some(chain) = self.filters.0.as_mut().filter(|chain| chain.reads_data) else { return };
        let is_chunked = is_chunked(message.head);
        self.writer.encoding = if is_chunked { Encoding::Chunked } else { Encoding::Bare };
        let replay = self.reader.replay.take();
        if let Some(reader) = chain.reader.take() {
            self.reader = reader;
            return;
        }
        let max_replay_bytes = replay.map_or(0, |replay| replay.max_bytes());
        chain.max_replay_bytes = Some(max_replay_bytes.max(2 * message.body.len()));
        let ends_by_close = self.mode == (FramingMode::Reframe { chunked: false })
            || matches!(self.reader.decoder, BodyDecoder::UntilClose);
        let declared = message.head.get("content-length");
        let declared = declared.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        chain.length_left = declared.or((!ends_by_close).then_some(0)).filter(|_| !is_chunked);
    }

    /// Bytes written so far, with any HTTP/1 framing.
    #[inline]
    pub(crate) fn moved(&self) -> u64 {
        self.writer.moved + self.splice.as_ref().map_or(0, |direct| direct.moved())
    }

    /// How long the transfer has waited for bandwidth limits.
    pub(crate) fn throttled(&self) -> Duration {
        self.throttle.as_ref().map_or(Duration::ZERO, |throttle| throttle.waited())
    }

    /// Whether the whole message has been written and flushed.
    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Whether it is done, or its receiver takes no more.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.is_done || self.write_error.is_some()
    }

    /// What it waits for, after a poll that was pending.
    pub(crate) fn blocked(&self) -> BlockedOn {
        self.blocked
    }

    /// The error that writing to the receiver failed with, if it has.
    pub(crate) fn write_error(&self) -> Option<io::ErrorKind> {
        self.write_error
    }

    /// The trailers of a message that is done.
    pub(crate) fn trailers(&self) -> Option<&Head> {
        self.writer.trailers.as_ref().map(|trailers| &trailers.fields)
    }

    /// Records that the sender was reset: a failed write has consumed the error, so reads will not
    /// report it.
    pub(crate) fn mark_sender_reset(&mut self) {
        self.reader.sender_reset = true;
    }

    /// See [`BodyReader::is_repaired`].
    #[inline]
    pub(crate) fn is_repaired(&self) -> bool {
        self.reader.is_repaired()
    }

    /// Whether none of the sender's bytes have been consumed.
    pub(crate) fn is_untouched(&self) -> bool {
        !self.reader.is_touched
    }

    /// Whether the message could be sent again: what has been consumed of its body was kept.
    #[inline]
    pub(crate) fn is_replayable(&self) -> bool {
        match self.data_filters() {
            Some(chain) => chain.replay().is_some(),
            None => !self.reader.is_touched || self.reader.replay.is_some(),
        }
    }

    /// Whether [`rewind`](Self::rewind) would return the whole body to its sender, as it was received.
    pub(crate) fn is_restorable(&self) -> bool {
        self.data_filters().is_none() && self.is_replayable()
    }

    /// A copy of the payload, if all of it has been sent and kept.
    pub(crate) fn copy_payload(&self, message: Message<'_>) -> Option<Vec<u8>> {
        match (self.data_filters(), &self.reader.replay) {
            _ if !self.is_done || !self.is_replayable() => None,
            (Some(chain), _) => chain.replay().map(<[u8]>::to_vec),
            (None, Some(replay)) if self.reader.is_touched => Some(replay.payload()),
            (None, _) => Some(message.body.to_vec()),
        }
    }

    /// Prepares for sending the message again, with its body back in the sender's buffer. Returns
    /// the filters for the next transfer, or `None` if part of the body is gone.
    pub(crate) fn rewind(mut self, buffer: &mut Buffer) -> Option<BodyFilters> {
        if !self.is_replayable() {
            return None;
        }
        if let Some(replay) = self.reader.replay.take().filter(|_| self.reader.is_touched) {
            replay.restore(buffer);
        }
        if let Some(chain) = &mut self.filters.0 {
            chain.rewind();
            chain.reader = chain.reads_data.then_some(self.reader);
        }
        Some(self.filters)
    }

    /// Ends an unfinished body of unknown length with these trailers, which the next poll sends.
    /// Returns `false` if the receiver could not tell them from the payload so far.
    pub(crate) fn end_with(&mut self, fields: Head, to: BodySink<'_>) -> bool {
        let is_at_boundary = match (self.mode, &self.reader.decoder) {
            (FramingMode::PassThrough, BodyDecoder::Chunked(decoder)) => {
                decoder.is_between_chunks()
            }
            _ => self.writer.encoding == Encoding::Chunked,
        };
        let writer = &self.writer;
        if !is_at_boundary || writer.has_output() || writer.is_ended() {
            return false;
        }
        if self.data_filters().is_some() {
            // Their output may stop in the middle of an encoding.
            return false;
        }
        self.writer.encoding = Encoding::Chunked;
        self.writer.queue_end(Some(Box::new(Trailers { fields, as_received: None })), to);
        true
    }

    #[inline]
    fn data_filters(&self) -> Option<&FilterChain> {
        self.filters.0.as_deref().filter(|chain| chain.reads_data)
    }

    /// Like [`Self::poll`], for a message that needs nothing more from a sender.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        message: Message<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        let buffer = &mut self.writer.buffers.buffer();
        self.poll(cx, message, &mut BodySource { input: BodyInput::None, buffer }, to)
    }

    /// Moves what can be moved now. Ready when the whole message has been written and flushed.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        message: Message<'_>,
        from: &mut BodySource<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        if let (BodyInput::Frames(source), 0) = (from.input, self.writer.moved)
            && !self.begin_file(source, to)
        {
            // What has arrived with the head goes out with it.
            let _ = self.reader.poll_frames(cx, source, from.buffer);
        }
        if let BodySink::Http1(stream) = to
            && self.has_only_head_left()
        {
            // Most requests have no body, and need nothing of the loop below.
            self.blocked = BlockedOn::Write;
            let written = ready!(self.writer.poll_write_head(cx, message.head, stream));
            written.map_err(|error| self.record_write_error(&error))?;
            ready!(self.poll_flush(cx, to))?;
            self.is_done = true;
            return Poll::Ready(Ok(()));
        }
        if self.writer.encoding == Encoding::PassThrough && matches!(to, BodySink::Frames(_)) {
            self.writer.encoding = Encoding::Chunked;
        }
        loop {
            if self.writer.has_room() && self.splice.is_none() {
                self.queue_frames(cx, message.body, from.buffer, to)?;
            }
            if self.writer.has_output() {
                ready!(self.poll_write(cx, message, from.buffer, to))?;
                ready!(self.poll_proceed(cx, to))?;
            } else if self.writer.is_ended() {
                ready!(self.poll_flush(cx, to))?;
                self.is_done = true;
                return Poll::Ready(Ok(()));
            } else if self.splice.is_some() {
                ready!(self.poll_splice(cx, from.input, to))?;
            } else if self.filters.0.as_ref().is_some_and(|chain| chain.is_pending) {
                return self.wait(cx, BlockedOn::Filter, from.input, to);
            } else if !from.buffer.is_empty() {
                // Only framing was consumed; payload may follow it in the buffer.
            } else if let Some(sent) = self.poll_send_file(cx, from.input, to) {
                ready!(sent)?;
                ready!(self.poll_proceed(cx, to))?;
            } else if let Poll::Ready(filled) = self.reader.poll_fill(cx, from) {
                filled?;
                self.begin_splice(from, to)?;
            } else if !self.flush_filters()? {
                return self.wait(cx, BlockedOn::Read, from.input, to);
            }
        }
    }

    /// Gives the writer the next data, and the end if that follows.
    #[inline]
    fn queue_frames(
        &mut self,
        cx: &mut Context<'_>,
        whole: &[u8],
        buffer: &mut Buffer,
        to: BodySink<'_>,
    ) -> Result<(), TransferError> {
        let options = self.read_options(to);
        let Self { reader, writer, filters, .. } = self;
        reader.decode(buffer, options)?;
        let is_at_trailers = reader.is_done() && reader.ready() == 0 && reader.trailers.is_some();
        if let Some(chain) = &mut filters.0
            && (chain.reads_data || chain.is_started || is_at_trailers)
        {
            run_filters(cx, chain, reader, whole, buffer, options)?;
            writer.queue_data(chain.data().len(), to);
            if chain.is_ended && (chain.data().is_empty() || chain.trailers.is_none()) {
                // Chunks that were passed through end only with a blank line.
                let blank = (writer.encoding == Encoding::PassThrough).then(Box::default);
                writer.queue_end(chain.trailers.clone().or(blank), to);
            }
            return Ok(());
        }
        writer.queue_data(reader.ready(), to);
        if is_at_trailers || (reader.is_done() && reader.trailers.is_none()) {
            writer.queue_end(reader.trailers.take(), to);
        }
        Ok(())
    }

    #[inline]
    fn read_options(&self, to: BodySink<'_>) -> ReadOptions {
        ReadOptions {
            keeps_chunks: self.writer.encoding == Encoding::PassThrough,
            awaits_end: matches!(to, BodySink::Frames(_)),
        }
    }

    /// Returns `false` if no filter held anything back.
    fn flush_filters(&mut self) -> Result<bool, TransferError> {
        let Some(chain) = &mut self.filters.0 else { return Ok(false) };
        chain.flush().map_err(TransferError::Filter)
    }

    /// Ends the task's turn if its budget is used up and the message is incomplete.
    #[inline]
    fn poll_proceed(
        &mut self,
        cx: &mut Context<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        if !budget::is_used_up() || (self.writer.is_ended() && !self.writer.has_output()) {
            return Poll::Ready(Ok(()));
        }

        cx.waker().wake_by_ref();
        ready!(self.poll_flush(cx, to))?;
        Poll::Pending
    }

    /// Flushes, so that the receiver need not wait for what was written, and then is pending.
    fn wait(
        &mut self,
        cx: &mut Context<'_>,
        blocked: BlockedOn,
        from: BodyInput<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        ready!(self.poll_flush(cx, to))?;
        self.blocked = blocked;
        if let (BodyInput::Http1(stream), 1..) = (from, self.quick_acks_left) {
            self.quick_acks_left -= 1;
            stream.quick_ack();
        }
        Poll::Pending
    }

    #[inline]
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        message: Message<'_>,
        buffer: &mut Buffer,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        let allowed = ready!(self.poll_allowance(cx, self.writer.queued_bytes(), to))?;
        self.blocked = BlockedOn::Write;
        let chain = self.filters.0.as_mut().filter(|chain| chain.reads_data);
        let data = match &chain {
            Some(chain) => chain.data(),
            None => self.reader.data(message.body, buffer),
        };
        let written = match ready!(self.writer.poll_write(cx, message.head, &data[..allowed], to)) {
            Ok(written) => written,
            Err(error) => return Poll::Ready(Err(self.record_write_error(&error))),
        };

        match chain {
            Some(chain) => chain.consume(written),
            None => self.reader.consume(buffer, written),
        }
        if let Some(throttle) = &mut self.throttle {
            throttle.consume(written);
        }
        Poll::Ready(Ok(()))
    }

    /// How many of the `wanted` bytes of data may be written now.
    #[inline]
    fn poll_allowance(
        &mut self,
        cx: &mut Context<'_>,
        wanted: usize,
        to: BodySink<'_>,
    ) -> Poll<Result<usize, TransferError>> {
        let Some(throttle) = &mut self.throttle else { return Poll::Ready(Ok(wanted)) };
        if let Poll::Ready(allowed) = throttle.poll_allowance(cx, wanted) {
            return Poll::Ready(Ok(allowed));
        }

        ready!(self.poll_flush(cx, to))?;
        self.blocked = BlockedOn::Bandwidth;
        Poll::Pending
    }

    #[inline]
    fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        self.blocked = BlockedOn::Write;
        self.writer.poll_flush(cx, to).map_err(|error| self.record_write_error(&error))
    }

    #[inline]
    fn has_only_head_left(&self) -> bool {
        let reader = &self.reader;
        let is_read = reader.is_done() && reader.ready() == 0 && reader.trailers.is_none();
        is_read
            && self.writer.encoding == Encoding::Bare
            && self.filters.is_empty()
            && self.splice.is_none()
    }

    fn record_write_error(&mut self, error: &io::Error) -> TransferError {
        self.write_error = Some(error.kind());
        TransferError::Write
    }

    /// Whether all of a file can bypass the buffer. The head then shares a packet with its first bytes.
    #[inline]
    fn begin_file(&self, source: &dyn FrameSource, to: BodySink<'_>) -> bool {
        let BodyDecoder::Frames(FrameDecoder { left: Some(MIN_FILE_BYTES..), .. }) =
            self.reader.decoder
        else {
            return false;
        };
        let BodySink::Http1(stream) = to else { return false };
        let Some(socket) = stream.socket() else { return false };

        let is_ready = self.writer.encoding == Encoding::Bare
            && self.filters.is_empty()
            && source.prepare_sending();
        if is_ready {
            socket.announce_more();
        }
        is_ready
    }

    /// Lets a file bypass the empty buffer; `None` if the body is none, or must be copied.
    #[inline]
    fn poll_send_file(
        &mut self,
        cx: &mut Context<'_>,
        from: BodyInput<'_>,
        to: BodySink<'_>,
    ) -> Option<Poll<Result<(), TransferError>>> {
        let (BodyInput::Frames(source), BodySink::Http1(stream)) = (from, to) else { return None };
        let BodyDecoder::Frames(FrameDecoder { left: Some(left), .. }) = self.reader.decoder else {
            return None;
        };
        if self.writer.encoding != Encoding::Bare || !self.filters.is_empty() {
            return None;
        }

        let wanted = usize::try_from(left).unwrap_or(usize::MAX);
        let allowed = match self.poll_allowance(cx, wanted, to) {
            Poll::Ready(Ok(allowed)) => allowed as u64,
            other => return Some(other.map_ok(drop)),
        };
        self.blocked = match source.send_to(cx, stream, allowed) {
            SendFile::Sent(bytes) => {
                self.record_sent_file(bytes);
                return Some(Poll::Ready(Ok(())));
            }
            SendFile::WaitsForDisk => BlockedOn::Read,
            SendFile::WaitsForSocket => BlockedOn::Write,
            SendFile::Unavailable => return None,
        };
        Some(Poll::Pending)
    }

    fn record_sent_file(&mut self, bytes: usize) {
        if let BodyDecoder::Frames(FrameDecoder { left: Some(left), .. }) = &mut self.reader.decoder
        {
            *left -= bytes as u64;
        }
        self.writer.moved += bytes as u64;
        if let Some(throttle) = &mut self.throttle {
            throttle.consume(bytes);
        }
    }

    /// Called after each read into the empty buffer. Lets `splice` take over if that is worthwhile.
    fn begin_splice(
        &mut self,
        from: &mut BodySource<'_>,
        to: BodySink<'_>,
    ) -> Result<(), TransferError> {
        let (BodyDecoder::Length(left), BodySink::Http1(_)) = (&self.reader.decoder, to) else {
            return Ok(());
        };
        let beyond = left.saturating_sub(from.buffer.len() as u64);
        if from.buffer.is_full()
            && self.reader.replay.is_none()
            && beyond >= MIN_SPLICE_BYTES
            && self.writer.encoding == Encoding::Bare
            && self.data_filters().is_none()
            && self.throttle.is_none()
        {
            // What is in the buffer goes first; the rest bypasses it.
            self.reader.decode(from.buffer, ReadOptions::default())?;
            self.writer.queue_data(self.reader.ready(), to);
            self.reader.charge_limit(beyond)?;
            self.splice = Some(Box::new(RelayDirection::splicing(&self.writer.buffers, beyond)));
        }
        Ok(())
    }

    fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        from: BodyInput<'_>,
        to: BodySink<'_>,
    ) -> Poll<Result<(), TransferError>> {
        let (Some(direct), BodyInput::Http1(from), BodySink::Http1(to)) =
            (&mut self.splice, from, to)
        else {
            return Poll::Ready(Err(TransferError::Rejected(Reason::Internal)));
        };
        let polled = direct.poll(cx, from, to);
        if polled.is_pending() {
            self.blocked =
                if direct.has_buffered_bytes() { BlockedOn::Write } else { BlockedOn::Read };
        }
        match ready!(polled) {
            Ok(()) if direct.missing() > 0 => Poll::Ready(Err(TransferError::Truncated)),
            Ok(()) => {
                self.writer.moved += direct.moved();
                self.splice = None;
                self.reader.decoder = BodyDecoder::Done;
                Poll::Ready(Ok(()))
            }
            Err(RelayError::Read(error)) => Poll::Ready(Err(TransferError::Read(error))),
            Err(RelayError::Write(error)) => Poll::Ready(Err(self.record_write_error(&error))),
        }
    }
}

fn is_chunked(head: &Head) -> bool {
    head.get("transfer-encoding").is_some()
}

/// Feeds the filters what has been received, until they need more, have to wait, or have enough
/// output.
fn run_filters(
    cx: &mut Context<'_>,
    chain: &mut FilterChain,
    reader: &mut BodyReader,
    whole: &[u8],
    buffer: &mut Buffer,
    options: ReadOptions,
) -> Result<(), TransferError> {
    let mut has_fed = false;
    loop {
        let demand = chain.poll_output(cx).map_err(TransferError::Filter)?;
        chain.is_pending = demand.is_pending();
        if demand != Poll::Ready(Demand::Input) {
            return Ok(());
        }
        if std::mem::replace(&mut has_fed, true) && budget::poll_proceed(cx).is_pending() {
            chain.is_pending = true;
            return Ok(());
        }

        reader.decode(buffer, options)?;
        let length = reader.ready().min(chain.max_input_bytes());
        let mut trailers =
            if length == 0 && reader.is_done() { reader.trailers.take() } else { None };
        let frame = match &mut trailers {
            Some(trailers) => Frame::Trailers(&mut trailers.fields),
            None if length > 0 => Frame::Data(&reader.data(whole, buffer)[..length]),
            None if reader.is_done() => Frame::End,
            None => return Ok(()),
        };
        chain.handle_frame(frame).map_err(TransferError::Filter)?;
        reader.consume(buffer, length);
    }
}

#[cfg(test)]
mod tests;
