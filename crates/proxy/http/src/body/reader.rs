//! The receiving half of a transfer: reads a body from its sender, as data, trailers and an end.

use std::io;
use std::task::{Context, Poll, ready};

use evenkeel_http1::Head;
use evenkeel_net::budget::{self, Work};
use evenkeel_net::{Buffer, Stream};
use evenkeel_types::Reason;

use crate::body::endpoints::{BodyInput, BodySource, FrameSource};
use crate::body::filter::Frame;
use crate::body::framing::{BodyDecoder, FrameDecoder, Trailers};
use crate::body::replay::ReplayBuffer;

/// Why a body stopped before its end.
#[derive(Debug)]
pub(crate) enum TransferError {
    /// Reading from the sender's connection failed.
    Read(io::Error),
    /// A sender that has frames gave up, for this reason.
    Aborted(Reason),
    /// The sender closed in the middle of the body.
    Truncated,
    /// The body is malformed or too large.
    Rejected(Reason),
    /// A filter failed, or rejected the body.
    Filter(Reason),
    /// Writing to the receiver failed.
    Write,
}

/// What the receiver of a body can take.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadOptions {
    /// Chunks with their framing.
    pub(crate) keeps_chunks: bool,
    /// Trailers after a body of declared length, so the sender's last frame must be awaited.
    pub(crate) awaits_end: bool,
}

/// Where the next bytes to forward are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataOrigin {
    /// At the front of the sender's buffer.
    Buffer,
    /// At the end of a body that was in memory from the start.
    WholeBody,
    /// They are the CR that the sender has left out before an LF.
    MissingCr,
}

/// A body that is being read.
#[derive(Debug)]
pub(crate) struct BodyReader {
    pub(super) decoder: BodyDecoder,
    /// How many bytes are forwarded next.
    ready: usize,
    origin: DataOrigin,
    /// See [`BodyReader::is_repaired`].
    is_repaired: bool,
    /// They count only once the decoder is done.
    pub(super) trailers: Option<Box<Trailers>>,
    /// Reported once the data that came before it has been forwarded.
    error: Option<TransferError>,
    /// How many more payload bytes are allowed.
    pub(super) remaining_limit: u64,
    /// Some of the sender's buffer has been consumed.
    pub(super) is_touched: bool,
    /// The consumed part of the body, unless it exceeded the replay limit.
    pub(super) replay: Option<ReplayBuffer>,
    /// The sender's connection was reset, so an end of stream does not prove that the body is
    /// complete.
    pub(super) sender_reset: bool,
}

impl BodyReader {
    /// A body that `decoder` decodes, or one that is in memory and has `whole_bytes` bytes.
    #[inline]
    pub(crate) fn new(decoder: BodyDecoder, whole_bytes: usize) -> Self {
        Self {
            decoder,
            ready: whole_bytes,
            origin: if whole_bytes > 0 { DataOrigin::WholeBody } else { DataOrigin::Buffer },
            is_repaired: false,
            trailers: None,
            error: None,
            remaining_limit: u64::MAX,
            is_touched: false,
            replay: None,
            sender_reset: false,
        }
    }

    /// Whether nothing follows the [data](Self::data), except perhaps trailers.
    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        self.decoder.is_done()
    }

    /// Whether its framing was malformed. The sender may then see its end elsewhere, so that the
    /// connection must not be reused.
    #[inline]
    pub(crate) fn is_repaired(&self) -> bool {
        self.is_repaired
    }

    /// The trailers of a body that is done.
    pub(crate) fn take_trailers(&mut self) -> Option<Head> {
        self.trailers.take().map(|trailers| trailers.fields).filter(Head::has_fields)
    }

    /// The length of the [data](Self::data).
    #[inline]
    pub(crate) fn ready(&self) -> usize {
        self.ready
    }

    /// The bytes to forward next. `whole` is the body, if it is in memory.
    #[inline]
    pub(crate) fn data<'d>(&self, whole: &'d [u8], buffer: &'d Buffer) -> &'d [u8] {
        match self.origin {
            DataOrigin::Buffer => &buffer.filled()[..self.ready],
            DataOrigin::WholeBody => &whole[whole.len() - self.ready..],
            DataOrigin::MissingCr => &b"\r"[..self.ready],
        }
    }

    /// Marks the first `n` bytes of the [data](Self::data) as forwarded.
    #[inline]
    pub(crate) fn consume(&mut self, buffer: &mut Buffer, n: usize) {
        self.ready -= n;
        match self.origin {
            DataOrigin::Buffer => self.take_from(buffer, n),
            DataOrigin::MissingCr if self.ready == 0 => self.origin = DataOrigin::Buffer,
            DataOrigin::MissingCr | DataOrigin::WholeBody => {}
        }
    }

    fn take_from(&mut self, buffer: &mut Buffer, n: usize) {
        if n == 0 {
            return;
        }
        self.is_touched = true;
        if let Some(replay) = &mut self.replay
            && !replay.add(&buffer.filled()[..n])
        {
            self.replay = None;
        }
        buffer.consume(n);
    }

    /// Finds the next data in the buffer, unless some is still to be forwarded.
    ///
    /// # Errors
    /// The body is malformed or too large.
    #[inline]
    pub(crate) fn decode(
        &mut self,
        buffer: &mut Buffer,
        options: ReadOptions,
    ) -> Result<(), TransferError> {
        if self.ready > 0 || self.is_done() {
            return Ok(());
        }
        let segment = self.decoder.next_segment(buffer.filled(), options.keeps_chunks);
        let segment = segment.map_err(TransferError::Rejected)?;
        self.take_from(buffer, segment.skipped);
        self.ready = segment.ready;
        self.is_repaired |= segment.is_repaired;
        if segment.inserts_cr {
            (self.origin, self.ready) = (DataOrigin::MissingCr, 1);
        }
        if let Some(trailers) = segment.trailers {
            self.set_trailers(trailers);
        }
        if let BodyDecoder::Frames(FrameDecoder { left, is_ended, .. }) = self.decoder {
            match left {
                Some(0) if is_ended || !options.awaits_end => self.decoder = BodyDecoder::Done,
                None if is_ended => self.decoder = BodyDecoder::Done,
                _ => {}
            }
        }
        self.charge_limit(segment.payload)
    }

    /// Trailers are not buffered for a replay: requests with trailers are rare.
    fn set_trailers(&mut self, trailers: Box<Trailers>) {
        self.trailers = Some(trailers);
        self.is_touched = true;
        self.replay = None;
    }

    #[inline]
    pub(super) fn charge_limit(&mut self, payload: u64) -> Result<(), TransferError> {
        let left = self.remaining_limit.checked_sub(payload);
        self.remaining_limit = left.ok_or(TransferError::Rejected(Reason::BodyTooLarge))?;
        Ok(())
    }

    /// Receives more from the sender. Ready if there may be more to [decode](Self::decode).
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut BodySource<'_>,
    ) -> Poll<Result<(), TransferError>> {
        match from.input {
            BodyInput::Http1(stream) => self.poll_bytes(cx, stream, from.buffer),
            BodyInput::Frames(source) => match self.error.take() {
                Some(error) => Poll::Ready(Err(error)),
                // The last data has been forwarded, and is less than the declared length.
                None if self.is_at_last_frame() => Poll::Ready(Err(TransferError::Truncated)),
                None => self.poll_frames(cx, source, from.buffer).map(Ok),
            },
            BodyInput::None => Poll::Ready(Err(TransferError::Truncated)),
        }
    }

    fn is_at_last_frame(&self) -> bool {
        matches!(self.decoder, BodyDecoder::Frames(FrameDecoder { is_ended: true, .. }))
    }

    fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Stream,
        buffer: &mut Buffer,
    ) -> Poll<Result<(), TransferError>> {
        let ends_by_close = matches!(self.decoder, BodyDecoder::UntilClose);
        Poll::Ready(match ready!(stream.poll_read(cx, buffer)) {
            Ok(1..) => Ok(()),
            Err(error) if !(ends_by_close && lacks_close_notify(&error, stream)) => {
                Err(TransferError::Read(error))
            }
            _ if ends_by_close && !self.sender_reset => {
                self.decoder = BodyDecoder::Done;
                Ok(())
            }
            _ => Err(TransferError::Truncated),
        })
    }

    /// Takes all frames that have arrived, as far as the buffer has room. Ready if there was any.
    pub(super) fn poll_frames(
        &mut self,
        cx: &mut Context<'_>,
        source: &dyn FrameSource,
        buffer: &mut Buffer,
    ) -> Poll<()> {
        let mut polled = Poll::Pending;
        while let BodyDecoder::Frames(decoder @ FrameDecoder { is_ended: false, .. }) =
            &mut self.decoder
            && self.error.is_none()
            && !buffer.is_full()
        {
            let mut fields = Head::default();
            let Poll::Ready(frame) = source.poll_frame(cx, buffer.space(), &mut fields) else {
                break;
            };
            polled = Poll::Ready(());
            match frame {
                Ok(Frame::Data(data)) => {
                    let length = data.len();
                    buffer.advance(length);
                    budget::spend(Work::Io(length));
                }
                Ok(Frame::End) => decoder.is_ended = true,
                Ok(Frame::Trailers(_)) => match decoder.check(fields) {
                    Ok(trailers) => {
                        decoder.is_ended = true;
                        if decoder.left.is_none() {
                            self.set_trailers(trailers);
                        } else {
                            // The request can be replayed, since its sender repeats them.
                            self.trailers = Some(trailers);
                        }
                    }
                    Err(reason) => self.error = Some(TransferError::Rejected(reason)),
                },
                Err(reason) => self.error = Some(TransferError::Aborted(reason)),
            }
        }
        buffer.release_if_empty();
        polled
    }
}

/// Whether the error is a TLS close without close_notify. Many servers end a close-delimited body
/// like that, and nginx and HAProxy accept it, too.
#[cold]
fn lacks_close_notify(error: &io::Error, from: &Stream) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof && from.negotiated_tls().is_some()
}
