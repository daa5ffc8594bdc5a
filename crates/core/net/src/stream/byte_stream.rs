//! A connected byte stream over any transport.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Weak;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;

use crate::budget::{self, Work};
use crate::buffer::io_buffer::{Buffer, BufferPool};
use crate::rt::sleep;
use crate::socket::connected::Socket;
use crate::stream::transport::{ByteSink, StreamTransport, VirtualStream};
use crate::tls::session::{DetachedSession, NegotiatedTls, TlsSession};

/// How often [`Stream::hung_up`] polls the socket.
const HANG_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A connected byte stream that counts the bytes read and written.
#[derive(Debug)]
pub struct Stream {
    layer: StreamLayer,
    received: Cell<u64>,
    sent: Cell<u64>,
}

/// Whether the stream uses its transport directly or through TLS.
#[derive(Debug)]
enum StreamLayer {
    Plain(StreamTransport),
    Tls(Box<TlsSession>),
}

/// An idle stream on its way to another worker.
#[derive(Debug)]
pub struct DetachedStream {
    socket: Socket,
    session: Option<DetachedSession>,
    received: Cell<u64>,
    sent: Cell<u64>,
}

impl DetachedStream {
    /// Continues the stream on this worker.
    ///
    /// # Errors
    /// If its socket cannot be registered with the runtime.
    pub fn attach(self, buffers: &BufferPool) -> io::Result<Stream> {
        let Self { mut socket, session, received, sent } = self;
        socket.register_here()?;

        let transport = StreamTransport::Socket(socket);
        let layer = match session {
            None => StreamLayer::Plain(transport),
            Some(session) => {
                StreamLayer::Tls(Box::new(session.attach(transport, buffers.buffer())))
            }
        };
        Ok(Stream { layer, received, sent })
    }
}

impl From<Socket> for Stream {
    fn from(socket: Socket) -> Self {
        Self::over(StreamLayer::Plain(StreamTransport::Socket(socket)))
    }
}

impl Stream {
    /// Wraps a virtual stream, which has no socket of its own.
    pub fn from_virtual(by: Box<dyn VirtualStream>) -> Self {
        Self::over(StreamLayer::Plain(StreamTransport::Virtual(by)))
    }

    /// A stream inside a TLS session.
    pub(crate) fn from_tls(by: TlsSession) -> Self {
        Self::over(StreamLayer::Tls(Box::new(by)))
    }

    fn over(layer: StreamLayer) -> Self {
        Self { layer, received: Cell::new(0), sent: Cell::new(0) }
    }

    /// The transport, to put a TLS session over it. Returns the stream itself if it already has
    /// one.
    pub(crate) fn into_transport(self) -> Result<StreamTransport, Self> {
        match self.layer {
            StreamLayer::Plain(transport) => Ok(transport),
            StreamLayer::Tls(_) => Err(self),
        }
    }

    /// Prepares an idle stream for another worker. Closes it if it has no socket, or unread input.
    pub fn detach(self) -> Option<DetachedStream> {
        let (transport, session) = match self.layer {
            StreamLayer::Plain(transport) => (transport, None),
            StreamLayer::Tls(session) => {
                let (transport, session) = session.detach()?;
                (transport, Some(session))
            }
        };

        let StreamTransport::Socket(socket) = transport else { return None };
        Some(DetachedStream { socket, session, received: self.received, sent: self.sent })
    }

    /// The negotiated TLS parameters; `None` without TLS.
    pub fn negotiated_tls(&self) -> Option<NegotiatedTls> {
        match &self.layer {
            StreamLayer::Plain(_) => None,
            StreamLayer::Tls(session) => Some(session.negotiated()),
        }
    }

    /// Details of the error, if TLS with a target has failed.
    pub fn tls_error(&self) -> Option<String> {
        match &self.layer {
            StreamLayer::Plain(_) => None,
            StreamLayer::Tls(session) => session.error_detail(),
        }
    }

    /// The transport, below TLS if there is any.
    fn transport(&self) -> &StreamTransport {
        match &self.layer {
            StreamLayer::Plain(transport) => transport,
            StreamLayer::Tls(session) => session.transport(),
        }
    }

    /// Returns true if reads come from a buffer, so that a short read costs no further system call.
    #[inline]
    pub fn has_buffered_reads(&self) -> bool {
        matches!(self.layer, StreamLayer::Tls(_))
    }

    /// Reads what is available into the buffer. `Ok(0)`: the stream has ended, or the buffer is
    /// full.
    #[inline]
    pub fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut Buffer) -> Poll<io::Result<usize>> {
        self.poll_read_at_most(cx, buffer, usize::MAX)
    }

    /// Like [`Stream::poll_read`], but reads at most `most` bytes.
    #[inline]
    pub fn poll_read_at_most(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        max: usize,
    ) -> Poll<io::Result<usize>> {
        let polled = match &self.layer {
            StreamLayer::Plain(transport) => match transport.poll_read(cx, buffer, max) {
                Poll::Ready(Ok(0)) => Poll::Ready(self.check_eof()),
                polled => polled,
            },
            StreamLayer::Tls(session) => {
                buffer.poll_fill(max, |space| session.poll_read(cx, space))
            }
        };
        count(&self.received, polled)
    }

    /// Like [`Stream::poll_read`], but passes the bytes to `take` and consumes all of them. With
    /// TLS, that saves a copy. `space` must be empty, and stays so.
    pub fn poll_read_with(
        &self,
        cx: &mut Context<'_>,
        space: &mut Buffer,
        mut take: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        if let StreamLayer::Tls(session) = &self.layer {
            return count(&self.received, session.poll_read_with(cx, take));
        }
        let polled = self.poll_read(cx, space);
        if !space.is_empty() {
            take(space.filled());
            space.consume(usize::MAX);
        }
        polled
    }

    /// See [`VirtualStream::set_sink`]. The caller counts these bytes, with [`Stream::add_bypassed`].
    pub fn divert(&self, sink: Weak<dyn ByteSink>) {
        if let StreamLayer::Plain(StreamTransport::Virtual(inner)) = &self.layer {
            inner.set_sink(sink);
        }
    }

    /// Writes from the slices, in order, and returns how many bytes were taken. Call
    /// [`Stream::poll_flush`] when there is nothing more to write.
    #[inline]
    pub fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = match &self.layer {
            StreamLayer::Plain(transport) => transport.poll_write(cx, bytes),
            StreamLayer::Tls(session) => session.poll_write(cx, bytes),
        };
        count(&self.sent, polled)
    }

    /// Whether it has TLS.
    #[inline]
    pub fn is_encrypted(&self) -> bool {
        matches!(self.layer, StreamLayer::Tls(_))
    }

    /// With TLS, takes bytes from the slices as far as they fill whole records, and returns how many. It
    /// sends nothing before the next write or flush. A caller that collects its output thus need not copy
    /// these bytes.
    pub fn encrypt_ahead(&self, bytes: &[io::IoSlice<'_>]) -> usize {
        let StreamLayer::Tls(session) = &self.layer else { return 0 };
        let taken = session.encrypt_ahead(bytes);
        self.add_bypassed(0, taken);
        taken
    }

    /// See [`VirtualStream::poll_write_shared`].
    pub fn poll_write_shared(
        &self,
        cx: &mut Context<'_>,
        bytes: &Bytes,
    ) -> Poll<io::Result<usize>> {
        match &self.layer {
            StreamLayer::Plain(StreamTransport::Virtual(inner)) => {
                count(&self.sent, inner.poll_write_shared(cx, bytes))
            }
            _ => self.poll_write(cx, &[io::IoSlice::new(bytes)]),
        }
    }

    /// Writes and flushes all these bytes, and removes those that were taken.
    pub fn poll_send(&self, cx: &mut Context<'_>, bytes: &mut Vec<u8>) -> Poll<io::Result<()>> {
        while !bytes.is_empty() {
            let sent = ready!(self.poll_write(cx, &[io::IoSlice::new(bytes)]))?;
            bytes.drain(..sent);
        }
        self.poll_flush(cx)
    }

    /// Ensures that everything written is on its way. Call it before waiting for the other side, or
    /// before reporting a message as sent.
    #[inline]
    pub fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.poll_flush(cx),
            StreamLayer::Tls(session) => session.poll_flush(cx),
        }
    }

    /// Acknowledges at once what has arrived. Call it when waiting for the rest of an incomplete
    /// message: a sender that writes in two steps holds the second back until the first is
    /// acknowledged (RFC 9293 §3.7.4), and our kernel would wait 40 ms for data to send along with
    /// the acknowledgement.
    #[inline]
    pub fn quick_ack(&self) {
        self.transport().quick_ack();
    }

    /// Half-closes: ends our direction, and leaves the other open. With TLS, the end is a message,
    /// which may have to wait for room.
    #[inline]
    pub fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.poll_finish(cx),
            StreamLayer::Tls(session) => session.poll_finish(cx),
        }
    }

    /// Waits until the connection breaks, by a reset or a network failure. A close does not count.
    pub async fn broken(&self) {
        self.transport().broken().await;
    }

    /// Ready when the stream was cancelled, if its transport reports that separately from its
    /// bytes. A socket does not: there, one must first read what was sent before.
    #[inline]
    pub fn poll_cancelled(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.poll_cancelled(cx),
            StreamLayer::Tls(_) => Poll::Pending,
        }
    }

    /// Waits until the peer has fully closed a unix socket, so that it can no longer read a
    /// response.
    pub async fn hung_up(&self) {
        // The runtime does not report this separately from what can be read.
        while !self.transport().has_hung_up() {
            sleep(HANG_UP_POLL_INTERVAL).await;
        }
    }

    /// Reads ahead until EOF (`true`) or until the buffer is full (`false`).
    ///
    /// # Errors
    /// If the connection breaks, or is a unix socket that was closed completely.
    pub fn poll_end(&self, cx: &mut Context<'_>, ahead: &mut Buffer) -> Poll<io::Result<bool>> {
        while !ahead.is_full() {
            if ready!(self.poll_read(cx, ahead))? == 0 {
                let has_hung_up = self.transport().has_hung_up();
                return Poll::Ready(if has_hung_up {
                    Err(ErrorKind::BrokenPipe.into())
                } else {
                    Ok(true)
                });
            }
        }
        Poll::Ready(Ok(false))
    }

    /// Reads ahead until EOF or a connection error. Once the buffer is full, only errors can still
    /// be detected.
    pub async fn ended(&self, ahead: &mut Buffer) {
        if let Ok(false) = std::future::poll_fn(|cx| self.poll_end(cx, ahead)).await {
            self.broken().await;
        }
    }

    /// Whether an idle connection was closed, or received unexpected data. This takes no system
    /// call unless the runtime has already seen the socket become readable; with `force_check`, it
    /// always checks with the kernel.
    pub fn is_stale(&self, force_check: bool) -> bool {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.is_stale(force_check),
            StreamLayer::Tls(session) => session.is_stale(force_check),
        }
    }

    /// Whether the connection below has data to read, or has ended. Reads nothing, so that it can
    /// be called while another task waits for data. `force_check`: see [`Stream::is_stale`].
    pub fn is_readable(&self, force_check: bool) -> bool {
        self.transport().is_stale(force_check)
    }

    /// Whether dropping the stream resets it instead of closing it. Set this while sending
    /// something whose end is marked only by the close, so that an interruption, whatever its
    /// cause, is not taken for the end.
    #[inline]
    pub fn reset_on_drop(&self, resets: bool) {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.reset_on_drop(resets),
            StreamLayer::Tls(session) => session.reset_on_drop(resets),
        }
    }

    /// Like `reset_on_drop(true)` for a tunnelled stream, whose other end would treat a close as a
    /// half-close and keep working. A socket is left as it is: its reset would cost a system call.
    #[inline]
    pub fn reset_on_drop_if_tunnelled(&self) {
        if self.is_tunnelled() {
            self.reset_on_drop(true);
        }
    }

    /// Whether the stream broke because its agent could not be found. A new stream would fail too.
    pub fn is_lost(&self) -> bool {
        matches!(self.transport(), StreamTransport::Virtual(inner) if inner.is_lost())
    }

    /// Whether it leads through a tunnel, between a balancer and an agent.
    #[inline]
    pub fn is_tunnelled(&self) -> bool {
        matches!(self.transport(), StreamTransport::Virtual(inner) if inner.is_tunnelled())
    }

    /// Whether the other end of a tunnel closed the stream without using it. Only valid once
    /// reading has ended or failed.
    pub fn is_rejected(&self) -> bool {
        matches!(self.transport(), StreamTransport::Virtual(inner) if inner.is_rejected())
    }

    /// A tunnelled stream is open before the agent has connected to its server. This is ready once
    /// there is data or EOF, and returns whether the agent closed the stream without using it. It
    /// consumes nothing.
    pub fn poll_rejected(&self, cx: &mut Context<'_>) -> Poll<bool> {
        match &self.layer {
            StreamLayer::Plain(StreamTransport::Virtual(inner)) if inner.is_tunnelled() => {
                inner.poll_read(cx, &mut []).map(|_| self.is_rejected())
            }
            _ => Poll::Ready(false),
        }
    }

    /// At an agent that serves a range of ports, reads the port with which a stream begins; `None` if
    /// it has none. The stream can still be rejected afterwards.
    pub fn poll_port_header(&self, cx: &mut Context<'_>) -> Poll<Option<u16>> {
        match self.transport() {
            StreamTransport::Virtual(inner) => inner.poll_port_header(cx),
            StreamTransport::Socket(_) => Poll::Ready(None),
        }
    }

    /// Appends unread bytes to the empty `buffer` without taking them, once there are more than
    /// `seen`. Returns `false` if the stream ends first. Only for a stream without TLS.
    pub(crate) async fn peek_beyond(&self, seen: usize, buffer: &mut Buffer) -> io::Result<bool> {
        match self.transport() {
            StreamTransport::Socket(socket) => socket.peek_beyond(seen, buffer).await,
            StreamTransport::Virtual(inner) => {
                let peeking = std::future::poll_fn(|cx| {
                    buffer.poll_fill(usize::MAX, |space| {
                        inner.poll_peek(cx, seen + 1, space).map(|count| Ok(count.unwrap_or(0)))
                    })
                });
                Ok(peeking.await? > seen)
            }
        }
    }

    /// Discards bytes that [`Stream::peek_beyond`] has shown. `space` must be empty.
    pub(crate) fn skip_header(&self, length: usize, space: &mut Buffer) -> io::Result<()> {
        match self.transport() {
            StreamTransport::Socket(socket) => socket.skip(length, space),
            StreamTransport::Virtual(inner) => {
                inner.skip_header(length);
                Ok(())
            }
        }
    }

    /// The port from [`Stream::poll_port_header`], unless that was 0.
    pub fn requested_port(&self) -> Option<u16> {
        match self.transport() {
            StreamTransport::Virtual(inner) => inner.requested_port().filter(|port| *port != 0),
            StreamTransport::Socket(_) => None,
        }
    }

    /// Our own address, for TCP.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.transport().local_addr()
    }

    /// The peer's address, for TCP.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.transport().peer_addr()
    }

    /// Bytes read so far.
    #[inline]
    pub fn received(&self) -> u64 {
        self.received.get()
    }

    /// Bytes written so far.
    #[inline]
    pub fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// The current position, to be passed to [`Stream::is_unread_since`]. Everything written so far
    /// must have been flushed.
    #[inline]
    pub fn mark(&self) -> u64 {
        match &self.layer {
            StreamLayer::Plain(_) => self.sent.get(),
            // With TLS, the network counts encrypted bytes.
            StreamLayer::Tls(session) => session.sent(),
        }
    }

    /// How many of the bytes before the current [`Stream::mark`] have arrived; all of them if that
    /// is unknown.
    pub fn delivered(&self) -> u64 {
        let written = self.mark();
        match (self.transport().delivered(), self.transport()) {
            (Some(arrived), _) => arrived.min(written),
            (None, StreamTransport::Socket(socket)) => {
                written.saturating_sub(socket.queued_bytes().into())
            }
            (None, StreamTransport::Virtual(_)) => written,
        }
    }

    /// Whether the peer cannot have read any byte written since this [`Stream::mark`]. Only valid
    /// after the peer has closed cleanly, since its FIN also acknowledges everything that it
    /// received.
    pub fn is_unread_since(&self, mark: u64) -> bool {
        self.transport().delivered().is_some_and(|arrived| arrived <= mark)
    }

    /// The socket, if bytes may pass unchanged, as `splice(2)` requires.
    #[inline]
    pub fn socket(&self) -> Option<&Socket> {
        match &self.layer {
            StreamLayer::Plain(transport) => transport.socket(),
            StreamLayer::Tls(_) => None,
        }
    }

    /// The socket, below TLS if there is any.
    pub fn transport_socket(&self) -> Option<&Socket> {
        self.transport().socket()
    }

    /// What a read of 0 bytes means: the end of the stream, or a reset whose error a write has
    /// consumed.
    #[cold]
    pub(crate) fn check_eof(&self) -> io::Result<usize> {
        let is_truncated =
            self.socket().is_some_and(|socket| socket.is_truncated(self.received.get()));
        if is_truncated { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(0) }
    }

    /// Counts bytes that bypassed [`Stream::poll_read`] and [`Stream::poll_write`].
    pub fn add_bypassed(&self, received: usize, sent: usize) {
        self.received.set(self.received.get() + received as u64);
        self.sent.set(self.sent.get() + sent as u64);
        budget::spend(Work::Io(sent));
    }
}

#[inline]
fn count(total: &Cell<u64>, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
    if let Poll::Ready(Ok(bytes)) = polled {
        total.set(total.get() + bytes as u64);
        budget::spend(Work::Io(bytes));
    }
    polled
}
