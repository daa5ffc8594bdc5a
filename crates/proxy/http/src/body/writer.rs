//! The sending half of a transfer: writes a head, data, trailers and the end to the receiver.

use std::io::{self, IoSlice};
use std::task::{Context, Poll, ready};

use evenkeel_http1::{Head, LAST_CHUNK, write_chunk_size};
use evenkeel_net::budget::{self, Work};
use evenkeel_net::{BufferPool, Pooled, Stream};

use crate::body::endpoints::{BodySink, FrameSink};
use crate::body::filter::Frame;
use crate::body::framing::Trailers;

/// At most this much data is copied behind the head: `send` of one piece costs the kernel less
/// than `writev` of two, by more than the copy costs.
const MAX_JOINED_DATA_BYTES: usize = 2048;

/// How data is framed for an HTTP/1 receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Not at all: the receiver knows the end by the length or by the close.
    Bare,
    /// Each piece becomes a chunk.
    Chunked,
    /// The data is the sender's chunks, up to and including the last one.
    PassThrough,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Open,
    /// The last frame is still to be sent. In HTTP/1, it is part of the queued bytes instead.
    EndQueued,
    Ended,
}

/// A message that is being written. Its head and its data stay with their owners.
#[derive(Debug)]
pub(super) struct MessageWriter {
    pub(super) encoding: Encoding,
    /// How many bytes of the head's text are unsent.
    head_left: usize,
    /// HTTP/1 framing that precedes the data: a chunk's size line, or the trailers.
    prefix: Option<Pooled<Vec<u8>>>,
    /// How many bytes of data are queued.
    data_left: usize,
    /// HTTP/1 framing that follows the data.
    suffix: &'static [u8],
    progress: Progress,
    pub(super) trailers: Option<Box<Trailers>>,
    /// Some of what was written may still be buffered on our side.
    is_unflushed: bool,
    /// Bytes written so far, with any framing.
    pub(super) moved: u64,
    pub(super) buffers: BufferPool,
}

impl MessageWriter {
    #[inline]
    pub(super) fn new(head: &Head, encoding: Encoding, buffers: &BufferPool) -> Self {
        Self {
            encoding,
            head_left: head.as_bytes().len(),
            prefix: None,
            data_left: 0,
            suffix: b"",
            progress: Progress::Open,
            trailers: None,
            is_unflushed: true,
            moved: 0,
            buffers: buffers.clone(),
        }
    }

    /// Writes nothing after the head, not even an end.
    pub(super) fn stop_after_head(&mut self) {
        self.progress = Progress::Ended;
    }

    /// Begins with the second byte of the head, unless more of it is written already.
    pub(super) fn skip_first_byte(&mut self, head: &Head) {
        self.head_left = self.head_left.min(head.as_bytes().len().saturating_sub(1));
    }

    /// Whether more may be queued. That may happen before the head is sent.
    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.progress == Progress::Open && self.data_left == 0 && self.suffix.is_empty()
    }

    #[inline]
    pub(super) fn has_output(&self) -> bool {
        self.head_left > 0
            || self.data_left > 0
            || self.prefix.is_some()
            || !self.suffix.is_empty()
            || self.progress == Progress::EndQueued
    }

    /// How many bytes of data are queued.
    pub(super) fn queued_bytes(&self) -> usize {
        self.data_left
    }

    /// Whether the end has been queued.
    #[inline]
    pub(super) fn is_ended(&self) -> bool {
        self.progress != Progress::Open
    }

    /// Queues this many bytes of data.
    #[inline]
    pub(super) fn queue_data(&mut self, length: usize, to: BodySink<'_>) {
        self.data_left = length;
        if self.encoding == Encoding::Chunked && length > 0 && matches!(to, BodySink::Http1(_)) {
            write_chunk_size(self.prefix.insert(self.buffers.byte_vec()), length as u64);
            self.suffix = b"\r\n";
        }
    }

    /// Queues the end behind the data. With trailers, no data may be queued.
    #[inline]
    pub(super) fn queue_end(&mut self, trailers: Option<Box<Trailers>>, to: BodySink<'_>) {
        self.trailers = trailers;
        if matches!(to, BodySink::Frames(_)) {
            self.progress = Progress::EndQueued;
            return;
        }
        self.progress = Progress::Ended;
        match (self.encoding, &self.trailers) {
            (Encoding::Bare, _) | (Encoding::PassThrough, None) => {}
            (Encoding::Chunked, None) if self.data_left > 0 => self.suffix = b"\r\n0\r\n\r\n",
            (Encoding::Chunked, None) => self.suffix = LAST_CHUNK,
            (encoding, Some(trailers)) => {
                let text = self.prefix.insert(self.buffers.byte_vec());
                if encoding == Encoding::Chunked {
                    write_chunk_size(text, 0);
                }
                let as_received = trailers.as_received.as_deref();
                text.extend_from_slice(as_received.unwrap_or(trailers.fields.as_bytes()));
            }
        }
    }

    /// Writes some of the output. `data` is the queued data, or its first part. Returns how much of it was written.
    #[inline]
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        head: &Head,
        data: &[u8],
        to: BodySink<'_>,
    ) -> Poll<io::Result<usize>> {
        self.is_unflushed = true;
        let written = ready!(match to {
            BodySink::Http1(stream) => self.poll_write_text(cx, head.as_bytes(), data, stream),
            BodySink::Frames(sink) => self.poll_send_frame(cx, head, data, sink),
        })?;
        self.data_left -= written;
        Poll::Ready(Ok(written))
    }

    /// Writes what is left of a head that nothing follows.
    #[inline]
    pub(super) fn poll_write_head(
        &mut self,
        cx: &mut Context<'_>,
        head: &Head,
        stream: &Stream,
    ) -> Poll<io::Result<()>> {
        self.progress = Progress::Ended;
        let text = head.as_bytes();
        while self.head_left > 0 {
            self.is_unflushed = true;
            let rest = IoSlice::new(&text[text.len() - self.head_left..]);
            let written = ready!(stream.poll_write(cx, &[rest]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.head_left -= written;
            self.moved += written as u64;
        }
        Poll::Ready(Ok(()))
    }

    #[inline]
    pub(super) fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        to: BodySink<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_unflushed {
            ready!(match to {
                BodySink::Http1(stream) => stream.poll_flush(cx),
                BodySink::Frames(sink) => sink.poll_flush(cx),
            })?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_text(
        &mut self,
        cx: &mut Context<'_>,
        head: &[u8],
        data: &[u8],
        stream: &Stream,
    ) -> Poll<io::Result<usize>> {
        let head = &head[head.len() - self.head_left..];
        let prefix = self.prefix.as_deref().map_or(&[][..], Vec::as_slice);

        // A socket takes megabytes of a body that is in memory.
        let data = &data[..data.len().min(budget::TURN_BYTES)];
        let suffix = if data.len() < self.data_left { &[] } else { self.suffix };

        let parts = [head, prefix, data, suffix];
        let has_framing = !prefix.is_empty() || !suffix.is_empty();
        let mut written = ready!(if !has_framing && (head.is_empty() || data.is_empty()) {
            stream.poll_write(cx, &[IoSlice::new(if head.is_empty() { data } else { head })])
        } else if !head.is_empty() && data.len() <= MAX_JOINED_DATA_BYTES {
            let mut joined = self.buffers.byte_vec();
            let parts = parts.into_iter().filter(|part| !part.is_empty());
            parts.for_each(|part| joined.extend_from_slice(part));
            stream.poll_write(cx, &[IoSlice::new(&joined)])
        } else {
            stream.poll_write(cx, &parts.map(IoSlice::new))
        })?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.moved += written as u64;
        let mut take = |length: usize| {
            let taken = written.min(length);
            written -= taken;
            taken
        };
        self.head_left -= take(self.head_left);
        if let Some(prefix) = &mut self.prefix {
            let taken = take(prefix.len());
            prefix.drain(..taken);
            self.prefix.take_if(|prefix| prefix.is_empty());
        }
        let of_data = take(data.len());
        self.suffix = &self.suffix[take(self.suffix.len())..];
        Poll::Ready(Ok(of_data))
    }

    fn poll_send_frame(
        &mut self,
        cx: &mut Context<'_>,
        head: &Head,
        data: &[u8],
        sink: &dyn FrameSink,
    ) -> Poll<io::Result<usize>> {
        let trailers = self.trailers.as_mut().map(|trailers| &mut trailers.fields);
        let trailers = trailers.filter(|fields| fields.has_fields());
        if self.head_left > 0 {
            let is_last = self.progress == Progress::EndQueued
                && self.encoding == Encoding::Bare
                && data.is_empty()
                && trailers.is_none();
            ready!(sink.poll_send_head(cx, head, is_last))?;
            self.moved += std::mem::take(&mut self.head_left) as u64;
            if is_last {
                self.progress = Progress::Ended;
            }
        } else if !data.is_empty() {
            let sent = ready!(sink.poll_send_frame(cx, Frame::Data(data)))?;
            self.moved += sent as u64;
            budget::spend(Work::Io(sent));
            return Poll::Ready(Ok(sent));
        } else {
            ready!(sink.poll_send_frame(cx, trailers.map_or(Frame::End, Frame::Trailers)))?;
            self.progress = Progress::Ended;
        }
        Poll::Ready(Ok(0))
    }
}
