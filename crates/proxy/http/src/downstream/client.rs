//! The client's side of an exchange.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_net::budget;
use evenkeel_net::rt::{self, Deadline, Instant};
use evenkeel_net::{Buffer, BufferPool, Socket, Stream};
use evenkeel_types::Reason;

use crate::body::endpoints::{BodyInput, BodySource, FrameSource, Message};
use crate::body::filter::Frame;
use crate::body::spool::SpooledRequest;
use crate::body::transfer::Transfer;
use crate::downstream::client_stream::{ClientStream, ClientVersion};
use crate::downstream::request_extras::RequestExtras;
use crate::transport::{FrameStream, Transport};

/// The client's connection, or its stream of a shared one.
#[derive(Debug)]
pub(crate) struct Downstream {
    pub(crate) transport: Transport<ClientStream>,
    /// Received, but not yet consumed.
    pub(crate) buffer: Buffer,
    pub(crate) deadline: Deadline,
    pub(crate) extras: RequestExtras,
    /// [`Downstream::disconnected`] also ends with `deadline`, which is set to the total timeout.
    pub(crate) has_total_deadline: bool,
    /// The client has half-closed: it sends nothing more.
    pub(crate) half_closed: bool,
    /// Treat a half-close as a disconnect.
    pub(crate) abort_on_close: bool,
    /// Part of the current response may have reached the client.
    pub(crate) response_started: bool,
    /// For the log: the ID of an HTTP/2 stream, or the number of an HTTP/3 request, from 1.
    pub(crate) stream_number: u32,
}

/// By how much a client's own deadline may pass earlier for it than for us.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(250);

/// After a rejection, how long and how much of the client's remaining data to read and discard, so
/// that our response arrives before a reset does (RFC 9112 §9.6).
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_LINGER_BYTES: u64 = 64 << 20;
/// Browsers read the response only after their upload, and repeat the request after a reset. So the
/// wait is extended while this much arrives in each period, for about as long as in nginx.
const MIN_UPLOAD_BYTES: u64 = 4 << 10;
const LINGER_EXTENSION: Duration = Duration::from_secs(5);
const MAX_LINGER_EXTENSIONS: u8 = 6;

impl Downstream {
    /// `deadline` is when the client must have sent something. `abort_on_close` makes a half-close
    /// count as a disconnect.
    pub(crate) fn new(
        transport: Transport<ClientStream>,
        buffer: Buffer,
        deadline: Deadline,
        abort_on_close: bool,
    ) -> Self {
        Self {
            transport,
            buffer,
            deadline,
            extras: RequestExtras::default(),
            has_total_deadline: false,
            half_closed: false,
            abort_on_close,
            response_started: false,
            stream_number: 0,
        }
    }

    /// Returns the parts, for serving the connection in a protocol other than HTTP/1.
    pub(crate) fn into_parts(self) -> (Transport<ClientStream>, Buffer, Deadline) {
        (self.transport, self.buffer, self.deadline)
    }

    /// Whether it carries one request, as frames.
    #[inline]
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.transport, Transport::Frames(_))
    }

    pub(crate) fn version(&self) -> ClientVersion {
        match &self.transport {
            Transport::Http1(_) => ClientVersion::Http1,
            Transport::Frames(stream) => stream.version(),
        }
    }

    /// The address that the client has connected to.
    pub(crate) fn local_addr(&self) -> Option<std::net::SocketAddr> {
        match &self.transport {
            Transport::Http1(stream) => stream.local_addr(),
            Transport::Frames(stream) => stream.local_addr(),
        }
    }

    /// The socket of the client's connection, unless that is QUIC or leads through a tunnel.
    pub(crate) fn socket(&self) -> Option<&Socket> {
        match &self.transport {
            Transport::Http1(stream) => stream.transport_socket(),
            Transport::Frames(stream) => stream.socket(),
        }
    }

    /// Where the request's body comes from.
    #[inline]
    pub(crate) fn source(&mut self) -> BodySource<'_> {
        match self.extras.spooled_mut() {
            None => self.transport.source(&mut self.buffer),
            Some(SpooledRequest { body, buffer, .. }) => {
                BodySource { input: BodyInput::Frames(body), buffer }
            }
        }
    }

    /// Whether there are received bytes that have not been consumed.
    pub(crate) fn has_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Whether the client has half-closed, and everything from it is consumed.
    pub(crate) fn is_at_eof(&self) -> bool {
        self.half_closed && !self.has_bytes()
    }

    /// Whether no unread data is known to exist, so that closing would not cause a reset.
    pub(crate) fn has_no_unread_data(&self) -> bool {
        !self.has_bytes() && !self.transport.http1().is_some_and(|stream| stream.is_stale(false))
    }

    /// How many bytes from the client have been consumed in all.
    pub(crate) fn bytes_consumed(&self) -> u64 {
        // A replaced `Host` can make the buffer longer than what was received.
        self.transport.received().saturating_sub(self.buffer.len() as u64)
    }

    /// On a stream, puts the request's head into the buffer, once.
    #[inline]
    pub(crate) fn take_stream_head(&mut self) {
        if let Transport::Frames(stream) = &self.transport {
            stream.take_head(&mut self.buffer);
        }
    }

    /// Reads more, growing the buffer if it is full. On a stream, that is payload, and 0
    /// means that the body is complete.
    pub(crate) fn poll_read_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.buffer.is_full() {
            // The parser rejects a head that exceeds its limit; until then there must be room.
            self.buffer.grow(self.buffer.capacity() * 2);
        }
        match &self.transport {
            Transport::Http1(stream) => stream.poll_read(cx, &mut self.buffer),
            Transport::Frames(stream) => poll_payload(cx, stream, &mut self.buffer),
        }
    }

    /// Detects that the client disconnects while we wait for something else. While the request body
    /// `is_being_read`, that takes a transport which signals it apart from its data.
    #[inline]
    pub(crate) fn is_gone(&mut self, cx: &mut Context<'_>, is_being_read: bool) -> bool {
        let stream = match &self.transport {
            Transport::Frames(stream) => return stream.is_cancelled(),
            Transport::Http1(stream) if is_being_read => {
                return stream.poll_cancelled(cx).is_ready();
            }
            Transport::Http1(stream) => stream,
        };
        // Received bytes are kept until the buffer is full; the rest waits in the kernel.
        if !self.half_closed {
            match stream.poll_end(cx, &mut self.buffer) {
                Poll::Pending => return false,
                Poll::Ready(Ok(ended)) => self.half_closed = ended,
                Poll::Ready(Err(_)) => return true,
            }
        }
        self.half_closed && self.abort_on_close
    }

    /// Sets the deadline for one phase of a request. It never exceeds the client's own deadline.
    #[inline]
    pub(crate) fn set_deadline(&mut self, now: Instant, timeout: Duration) {
        let left = self
            .extras
            .deadline()
            .map_or(timeout, |until| timeout.min(until.saturating_duration_since(now)));
        self.deadline.set_from(now, left);
    }

    /// Whether the client's own deadline has passed.
    pub(crate) fn is_past_deadline(&self) -> bool {
        self.extras.deadline().is_some_and(|until| Instant::now() >= *until)
    }

    /// Whether the client's own deadline has passed by its clock, which started before ours.
    pub(crate) fn is_near_deadline(&self) -> bool {
        let until = self.extras.deadline();
        until.is_some_and(|until| Instant::now() + DEADLINE_TOLERANCE >= *until)
    }

    /// Waits until the client disconnects, however much it has sent before, or until its own
    /// deadline.
    pub(crate) async fn disconnected(&mut self) {
        if !poll_fn(|cx| self.poll_disconnected(cx)).await {
            self.broken().await;
        }
    }

    /// Like [`Downstream::disconnected`], but also detects a close over TCP, which looks like a
    /// half-close until we write. So the first byte of the response is sent ahead: a closed socket
    /// answers with a reset, and a half-closed client reads the same response as without it.
    pub(crate) async fn closed(&mut self) {
        let is_gone = poll_fn(|cx| match self.poll_disconnected(cx) {
            Poll::Pending if self.half_closed && !self.is_stream() => Poll::Ready(false),
            polled => polled,
        });
        if is_gone.await {
            return;
        }

        if self.half_closed && poll_fn(|cx| self.poll_send_first_byte(cx)).await.is_err() {
            return;
        }
        self.broken().await;
    }

    /// Omits from a response the byte that [`Downstream::closed`] has sent ahead, if it has.
    #[inline]
    pub(crate) fn skip_sent_byte(&self, transfer: &mut Transfer, head: &Head) {
        if self.has_sent_first_byte() {
            transfer.skip_first_byte(head);
        }
    }

    /// How many bytes will have been sent after this response head.
    #[inline]
    pub(crate) fn sent_after(&self, head: &Head) -> u64 {
        self.transport.sent() + head.as_bytes().len() as u64 - u64::from(self.has_sent_first_byte())
    }

    #[inline]
    fn has_sent_first_byte(&self) -> bool {
        self.extras.first_byte_end().is_some_and(|end| end == self.transport.sent())
    }

    fn poll_send_first_byte(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(stream) = self.transport.http1() else { return Poll::Ready(Ok(())) };

        // Every status line begins with `HTTP/`.
        if !self.has_sent_first_byte() && ready!(stream.poll_write(cx, &[IoSlice::new(b"H")]))? > 0
        {
            self.extras.set_first_byte_end(stream.sent());
        }
        stream.poll_flush(cx)
    }

    /// Ready with `true` if the client is gone, and with `false` if reading cannot tell any more.
    #[inline]
    fn poll_disconnected(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let until = self.extras.deadline();
        if poll_client_deadline(&mut self.deadline, until, self.has_total_deadline, cx).is_ready()
            || self.is_gone(cx, false)
        {
            return Poll::Ready(true);
        }

        // With a full buffer we cannot see a close, but we can still see a reset.
        let is_blind = self.buffer.is_full() && self.transport.http1().is_some();
        if is_blind { Poll::Ready(false) } else { Poll::Pending }
    }

    /// Waits until an HTTP/1 connection is reset, or until the client's own deadline.
    async fn broken(&mut self) {
        let Self { transport, deadline, extras, has_total_deadline, .. } = self;
        let Some(stream) = transport.http1() else { return };
        rt::either(
            stream.broken(),
            poll_fn(|cx| {
                poll_client_deadline(deadline, extras.deadline(), *has_total_deadline, cx)
            }),
        )
        .await;
    }

    /// Skips empty lines, which some clients send after a body (RFC 9112 §2.2). Returns whether
    /// anything is left.
    pub(crate) fn skip_empty_lines(&mut self) -> bool {
        let lines = self.buffer.filled().chunks(2).take_while(|pair| *pair == b"\r\n").count();
        self.buffer.consume(lines * 2);
        // A lone CR may be the start of another empty line.
        !matches!(self.buffer.filled(), [] | [b'\r'])
    }

    /// Sends the rest of a message that needs nothing more from its sender. `timeout` restarts
    /// after every write that makes progress.
    pub(crate) async fn send(
        &mut self,
        transfer: &mut Transfer,
        message: Message<'_>,
        timeout: Duration,
    ) -> Result<(), Reason> {
        self.response_started = true;
        self.skip_sent_byte(transfer, message.head);

        let mut moved = None;
        poll_fn(|cx| {
            if let Poll::Ready(sent) = transfer.poll_send(cx, message, self.transport.sink()) {
                return Poll::Ready(sent.map_err(|_| Reason::ClientReset));
            }
            if moved.replace(transfer.moved()) != moved {
                self.deadline.set(timeout);
            }
            self.deadline.poll_expired(cx).map(|()| Err(Reason::WriteTimeout))
        })
        .await
    }

    /// Sends a head that no body follows: that of an interim response, or of a protocol switch.
    pub(crate) async fn send_head(
        &mut self,
        head: &Head,
        buffers: &BufferPool,
        timeout: Duration,
    ) -> Result<(), Reason> {
        // Boxed: rarely needed, so it must not enlarge the state of every request.
        let mut transfer = Box::new(Transfer::of_head(head, buffers));
        self.send(&mut transfer, Message { head, body: &[] }, timeout).await
    }

    /// Asks for a body that the proxy reads itself.
    pub(crate) async fn send_continue(
        &mut self,
        buffers: &BufferPool,
        timeout: Duration,
    ) -> Result<(), Reason> {
        let mut head = Head::default();
        head.start_response(100, b"Continue");

        let sent = self.send_head(&head, buffers, timeout).await;
        self.response_started = false;
        sent
    }

    /// Half-closes an HTTP/1 connection, and for a while reads and drops what the client still
    /// sends. For a stream, the HTTP/2 codec does the like.
    pub(crate) async fn linger(&mut self, may_extend: &dyn Fn() -> bool) {
        let Transport::Http1(stream) = &self.transport else { return };
        let max_received = stream.received() + MAX_LINGER_BYTES;

        // What arrives in the first half may only have been waiting in buffers.
        self.deadline.set(LINGER_TIMEOUT / 2);
        if linger(stream, &mut self.buffer, &mut self.deadline, MAX_LINGER_BYTES).await {
            return;
        }

        for period in 0..=MAX_LINGER_EXTENSIONS {
            let before = stream.received();
            self.deadline.set(if period == 0 { LINGER_TIMEOUT / 2 } else { LINGER_EXTENSION });

            let max = max_received - before;
            let is_over = linger(stream, &mut self.buffer, &mut self.deadline, max).await;
            if is_over || !may_extend() || stream.received() < before + MIN_UPLOAD_BYTES {
                return;
            }
        }
    }
}

/// Appends the next data of a request body to the buffer.
#[cold]
fn poll_payload(
    cx: &mut Context<'_>,
    stream: &ClientStream,
    buffer: &mut Buffer,
) -> Poll<io::Result<usize>> {
    let trailers = &mut Head::default();
    let read = stream.poll_frame(cx, buffer.space(), trailers).map(|frame| match frame {
        Ok(Frame::Data(data)) => Ok(data.len()),
        Ok(Frame::Trailers(_) | Frame::End) => Ok(0),
        Err(_) => Err(ErrorKind::ConnectionReset.into()),
    });
    if let Poll::Ready(Ok(read)) = read {
        buffer.advance(read);
    }
    buffer.release_if_empty();
    read
}

/// Ready once the client's own deadline has passed, if it has one. With `is_set`, `deadline` is
/// already set to that or an earlier time.
fn poll_client_deadline(
    deadline: &mut Deadline,
    until: Option<&Instant>,
    is_set: bool,
    cx: &mut Context<'_>,
) -> Poll<()> {
    if !is_set {
        let Some(until) = until else { return Poll::Pending };
        deadline.set_from(*until, Duration::ZERO);
    }
    deadline.poll_expired(cx)
}

/// Half-closes, and until the deadline reads and drops what the client still sends, up to `most`
/// bytes. Returns `false` if the client could still receive something, but the deadline has passed.
pub(crate) async fn linger(
    stream: &Stream,
    buffer: &mut Buffer,
    deadline: &mut Deadline,
    max: u64,
) -> bool {
    let max = stream.received() + max;
    let mut is_finished = false;
    let drop_all = |cx: &mut Context<'_>| {
        // Keep reading while the shutdown is pending: the client may not read until we have
        // accepted what it sends.
        if !is_finished && let Poll::Ready(finished) = stream.poll_finish(cx) {
            if finished.is_err() {
                return Poll::Ready(());
            }
            is_finished = true;
        }
        loop {
            buffer.consume(buffer.len());
            match ready!(stream.poll_read(cx, buffer)) {
                Ok(read) if read > 0 && stream.received() < max => {}
                Ok(0) if !is_finished => return Poll::Pending,
                _ => return Poll::Ready(()),
            }
            ready!(budget::poll_proceed(cx));
        }
    };
    deadline.race(drop_all).await.is_some()
}
