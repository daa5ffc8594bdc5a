//! The transport of a stream: its own socket, or a virtual stream.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Weak;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::buffer::io_buffer::Buffer;
use crate::socket::connected::Socket;

#[derive(Debug)]
pub(crate) enum StreamTransport {
    Socket(Socket),
    Virtual(Box<dyn VirtualStream>),
}

/// A receiver that always accepts all bytes; see [`VirtualStream::set_sink`].
pub trait ByteSink {
    /// Takes the next bytes of a stream. It must not use that stream, nor another one of the same
    /// tunnel.
    fn take(&self, bytes: &[u8]);
}

/// A stream without a socket of its own. Methods behave like those of the same name on
/// [`Stream`](crate::Stream).
pub trait VirtualStream: fmt::Debug {
    /// Reads into `space`; `Ok(0)` means EOF.
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>>;
    /// While `sink` exists, bytes that arrive when the read buffer is empty may be passed to it
    /// directly, which saves a copy. All other bytes, and EOF, must still be read.
    fn set_sink(&self, _sink: Weak<dyn ByteSink>) {}
    /// Takes bytes from the slices, in order. They may be held back until [`VirtualStream::poll_flush`].
    fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;
    /// Like `poll_write`, but may keep a reference to the bytes instead of copying them.
    fn poll_write_shared(&self, cx: &mut Context<'_>, bytes: &Bytes) -> Poll<io::Result<usize>> {
        self.poll_write(cx, &[io::IoSlice::new(bytes)])
    }
    /// Flushes all accepted bytes.
    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Half-closes after all accepted bytes. Waits for buffer space if that needs a message.
    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Ready when the stream has broken.
    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()>;
    /// Whether it has ended, or received unexpected data.
    fn is_stale(&self) -> bool;
    /// See [`Stream::is_lost`](crate::Stream::is_lost).
    fn is_lost(&self) -> bool {
        false
    }
    /// Whether dropping it resets the stream instead of closing it.
    fn reset_on_drop(&self, resets: bool);
    /// Whether it leads through a tunnel; see
    /// [`Stream::reset_on_drop_if_tunnelled`](crate::Stream::reset_on_drop_if_tunnelled).
    fn is_tunnelled(&self) -> bool {
        false
    }
    /// Whether the other end of a tunnel closed the stream without using it. Only valid once
    /// reading has ended or failed.
    fn is_rejected(&self) -> bool {
        false
    }
    /// An upper limit of how many of our bytes have arrived; `None` if unknown.
    fn delivered(&self) -> Option<u64>;
    /// See [`Stream::poll_port_header`](crate::Stream::poll_port_header).
    fn poll_port_header(&self, _cx: &mut Context<'_>) -> Poll<Option<u16>> {
        Poll::Ready(None)
    }
    /// At an agent, copies at least `min` received bytes to `space` without taking them, and returns
    /// how many; `None` if the stream ends first. The stream can still be rejected afterwards.
    fn poll_peek(
        &self,
        _cx: &mut Context<'_>,
        _min: usize,
        _space: &mut [u8],
    ) -> Poll<Option<usize>> {
        Poll::Ready(None)
    }
    /// Discards bytes that [`VirtualStream::poll_peek`] has shown.
    fn skip_header(&self, _length: usize) {}
    /// See [`Stream::requested_port`](crate::Stream::requested_port).
    fn requested_port(&self) -> Option<u16> {
        None
    }
    /// Our address on the connection below, for TCP.
    fn local_addr(&self) -> Option<SocketAddr> {
        None
    }
}

/// Each method behaves like the one of the same name on [`Stream`](crate::Stream).
impl StreamTransport {
    #[inline]
    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        max: usize,
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Socket(socket) => socket.poll_read(cx, buffer, max),
            Self::Virtual(inner) => buffer.poll_fill(max, |space| inner.poll_read(cx, space)),
        }
    }

    #[inline]
    pub(crate) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Socket(socket) => socket.poll_write(cx, bytes),
            Self::Virtual(inner) => inner.poll_write(cx, bytes),
        }
    }

    #[inline]
    pub(crate) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            // The kernel already has everything that was written.
            Self::Socket(_) => Poll::Ready(Ok(())),
            Self::Virtual(inner) => inner.poll_flush(cx),
        }
    }

    pub(crate) fn quick_ack(&self) {
        if let Self::Socket(socket) = self {
            socket.quick_ack();
        }
    }

    pub(crate) fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Socket(socket) => Poll::Ready(socket.finish()),
            Self::Virtual(inner) => inner.poll_finish(cx),
        }
    }

    pub(crate) async fn broken(&self) {
        match self {
            Self::Socket(socket) => socket.broken().await,
            Self::Virtual(inner) => poll_fn(|cx| inner.poll_broken(cx)).await,
        }
    }

    pub(crate) fn has_hung_up(&self) -> bool {
        matches!(self, Self::Socket(socket) if socket.has_hung_up())
    }

    #[inline]
    pub(crate) fn poll_cancelled(&self, cx: &mut Context<'_>) -> Poll<()> {
        match self {
            Self::Socket(_) => Poll::Pending,
            Self::Virtual(inner) => inner.poll_broken(cx),
        }
    }

    pub(crate) fn is_stale(&self, force_check: bool) -> bool {
        match self {
            Self::Socket(socket) => socket.is_stale(force_check),
            Self::Virtual(inner) => inner.is_stale(),
        }
    }

    #[inline]
    pub(crate) fn reset_on_drop(&self, resets: bool) {
        match self {
            Self::Socket(socket) => socket.reset_on_drop(resets),
            Self::Virtual(inner) => inner.reset_on_drop(resets),
        }
    }

    #[inline]
    pub(crate) fn socket(&self) -> Option<&Socket> {
        match self {
            Self::Socket(socket) => Some(socket),
            Self::Virtual(_) => None,
        }
    }

    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Socket(socket) => socket.local_addr(),
            Self::Virtual(inner) => inner.local_addr(),
        }
    }

    pub(crate) fn peer_addr(&self) -> Option<SocketAddr> {
        self.socket().and_then(Socket::peer_addr)
    }

    /// An upper limit of how many of our bytes have arrived; `None` if unknown.
    pub(crate) fn delivered(&self) -> Option<u64> {
        match self {
            // Linux also counts the SYN as one byte.
            Self::Socket(socket) => socket.bytes_acked().map(|acked| acked.saturating_sub(1)),
            Self::Virtual(inner) => inner.delivered(),
        }
    }
}
