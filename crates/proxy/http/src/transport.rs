//! What carries the messages of one side of an exchange, for each HTTP version.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_http1::{Framing, Head, HeadLimits};
use evenkeel_net::{Buffer, Stream, VirtualStream};
use evenkeel_types::Reason;

use crate::body::endpoints::{BodyInput, BodySink, BodySource, FrameSink, FrameSource};
use crate::body::filter::Frame;
use crate::body::framing::BodyDecoder;

/// The client's or the target's side. Dropping it resets a stream that is incomplete.
#[derive(Debug)]
pub(crate) enum Transport<S: ?Sized> {
    /// A connection, which carries one message after another as text.
    Http1(Stream),
    /// A stream of a shared connection, which carries one request and its response as frames.
    Frames(Rc<S>),
}

/// A stream that carries one request and its response as frames.
pub(crate) trait FrameStream: FrameSource + FrameSink + AsEndpoints + 'static {
    /// Whether its connection leads through a tunnel.
    fn is_tunnelled(&self) -> bool;
    fn byte_counts(&self) -> &ByteCounts;
    /// Whether [`FrameSource::poll_frame`] may yield anything but the end.
    fn has_frames(&self) -> bool;
    /// Whether the peer has reset it. It need not register a waker.
    fn is_cancelled(&self) -> bool;
    /// Ends our direction after a protocol switch.
    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// The two directions of a stream. Generic code cannot coerce a type that may be a trait object.
pub(crate) trait AsEndpoints {
    fn as_source(&self) -> &dyn FrameSource;
    fn as_sink(&self) -> &dyn FrameSink;
}

impl<S: FrameSource + FrameSink> AsEndpoints for S {
    fn as_source(&self) -> &dyn FrameSource {
        self
    }

    fn as_sink(&self) -> &dyn FrameSink {
        self
    }
}

/// The traffic of a stream: its payload, and its heads and trailers as HTTP/1 text.
#[derive(Debug, Default)]
pub(crate) struct ByteCounts {
    received: Cell<u64>,
    sent: Cell<u64>,
}

impl ByteCounts {
    pub(crate) fn add_received(&self, bytes: usize) {
        self.received.set(self.received.get() + bytes as u64);
    }

    pub(crate) fn add_sent(&self, bytes: usize) {
        self.sent.set(self.sent.get() + bytes as u64);
    }
}

impl<S: FrameStream + ?Sized> Transport<S> {
    /// The connection, if it belongs to this side alone.
    #[inline]
    pub(crate) fn http1(&self) -> Option<&Stream> {
        if let Self::Http1(stream) = self { Some(stream) } else { None }
    }

    /// Where bodies are received from. `buffer` holds what has arrived already.
    #[inline]
    pub(crate) fn source<'s>(&'s self, buffer: &'s mut Buffer) -> BodySource<'s> {
        let input = match self {
            Self::Http1(stream) => BodyInput::Http1(stream),
            Self::Frames(stream) => BodyInput::Frames(stream.as_source()),
        };
        BodySource { input, buffer }
    }

    /// Where heads and bodies are sent to.
    #[inline]
    pub(crate) fn sink(&self) -> BodySink<'_> {
        match self {
            Self::Http1(stream) => BodySink::Http1(stream),
            Self::Frames(stream) => BodySink::Frames(stream.as_sink()),
        }
    }

    /// The decoder for a body from this side; see [`BodyDecoder::of`].
    #[inline]
    pub(crate) fn decoder(
        &self,
        framing: Framing,
        limits: &HeadLimits,
        lenient: bool,
    ) -> BodyDecoder {
        match self {
            Self::Frames(_) if framing.has_body() || self.may_have_trailers(framing) => {
                BodyDecoder::of_frames(framing, *limits)
            }
            _ => BodyDecoder::of(framing, limits, lenient),
        }
    }

    /// Whether trailers may follow a body from this side. Only frames have them after a body of
    /// declared length.
    #[inline]
    pub(crate) fn may_have_trailers(&self, framing: Framing) -> bool {
        match self {
            Self::Http1(_) => framing == Framing::Chunked,
            Self::Frames(stream) => stream.has_frames(),
        }
    }

    /// Bytes received so far.
    #[inline]
    pub(crate) fn received(&self) -> u64 {
        match self {
            Self::Http1(stream) => stream.received(),
            Self::Frames(stream) => stream.byte_counts().received.get(),
        }
    }

    /// Bytes sent so far.
    #[inline]
    pub(crate) fn sent(&self) -> u64 {
        match self {
            Self::Http1(stream) => stream.sent(),
            Self::Frames(stream) => stream.byte_counts().sent.get(),
        }
    }

    /// Whether it leads through a tunnel, between a balancer and an agent.
    #[inline]
    pub(crate) fn is_tunnelled(&self) -> bool {
        match self {
            Self::Http1(stream) => stream.is_tunnelled(),
            Self::Frames(stream) => stream.is_tunnelled(),
        }
    }

    /// Whether dropping an HTTP/1 connection resets it; see [`Stream::reset_on_drop`].
    #[inline]
    pub(crate) fn reset_on_drop(&self, resets: bool) {
        if let Self::Http1(stream) = self {
            stream.reset_on_drop(resets);
        }
    }

    /// The bytes that follow a protocol switch. `storage` holds the stream if one has to be made.
    pub(crate) fn upgraded<'s>(&'s self, storage: &'s mut Option<Stream>) -> &'s Stream {
        match self {
            Self::Http1(stream) => stream,
            Self::Frames(stream) => {
                storage.insert(Stream::from_virtual(Box::new(DataFrames(Rc::clone(stream)))))
            }
        }
    }
}

/// The data frames of a stream as bytes, which is how HTTP/2 carries a WebSocket (RFC 8441).
#[derive(Debug)]
struct DataFrames<S: ?Sized>(Rc<S>);

impl<S: FrameStream + ?Sized> VirtualStream for DataFrames<S> {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if space.is_empty() {
            return Poll::Ready(Ok(0));
        }
        Poll::Ready(match ready!(self.0.poll_frame(cx, space, &mut Head::default())) {
            Ok(Frame::Data(data)) => Ok(data.len()),
            Ok(Frame::Trailers(_) | Frame::End) | Err(Reason::TargetClosedEarly) => Ok(0),
            Err(_) => Err(ErrorKind::ConnectionReset.into()),
        })
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        match slices.iter().find(|slice| !slice.is_empty()) {
            Some(data) => self.0.poll_send_frame(cx, Frame::Data(data)),
            None => Poll::Ready(Ok(0)),
        }
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_flush(cx)
    }

    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_finish(cx)
    }

    fn poll_broken(&self, _: &mut Context<'_>) -> Poll<()> {
        if self.0.is_cancelled() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn is_stale(&self) -> bool {
        self.0.is_cancelled()
    }

    /// Does nothing: an incomplete stream is always reset.
    fn reset_on_drop(&self, _: bool) {}

    fn delivered(&self) -> Option<u64> {
        None
    }
}
