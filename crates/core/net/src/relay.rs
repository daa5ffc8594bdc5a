//! Relays bytes between two streams: unchanged, with back-pressure and half-close, and by
//! `splice(2)` once a flow is sustained.

mod handover;
mod reset;
mod websocket;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_rate_limit::Direction;
use evenkeel_types::Reason;

use crate::budget;
use crate::buffer::io_buffer::{Buffer, BufferPool};
use crate::buffer::pipe::PooledPipe;
use crate::rt::Deadline;
use crate::stream::byte_stream::Stream;
use crate::throttle::Throttle;
pub use handover::ResumedRelay;
use websocket::WebSocketState;

/// How many consecutive reads must fill the buffer before a direction is spliced. Splicing takes
/// two calls per piece, like copying, but each costs more, which does not pay off for a short
/// response.
const FULL_READS_BEFORE_SPLICE: u8 = 4;
/// How much to request per splice; the pipe's size limits what arrives.
const SPLICE_BYTES: usize = budget::TURN_BYTES;

/// One direction of a relay.
///
/// ```text
/// Copying ──4 full reads──▶ Splicing
///    │ end of input / limit     │
///    └────────▶ Finishing ◀─────┘ ──▶ Done
/// ```
#[derive(Debug)]
pub struct RelayDirection {
    buffers: BufferPool,
    buffer: Buffer,
    pipe: Option<PooledPipe>,
    full_reads: u8,
    /// How many more bytes to read; `None`: until the end.
    left: Option<u64>,
    /// Half-close the output when the input ends.
    finish: bool,
    /// Its receiver is closed as soon as it is done, which makes a half-close needless.
    precedes_close: bool,
    input_ended: bool,
    done: bool,
    moved: u64,
    /// Set for the direction of a WebSocket that leads to the client.
    websocket: Option<Box<WebSocketState>>,
    /// Set if it has a bandwidth limit. It is then never spliced.
    throttle: Option<Box<Throttle>>,
}

/// The error that stopped a direction.
#[derive(Debug)]
pub enum RelayError {
    /// Reading from the sender failed.
    Read(io::Error),
    /// Writing to the receiver failed.
    Write(io::Error),
}

impl RelayDirection {
    /// A direction that begins with `first`, which was already read, then moves `left` more bytes
    /// (`None`: until the end). With `finish`, the output is half-closed when the input ends.
    pub fn new(buffers: &BufferPool, first: Buffer, left: Option<u64>, finish: bool) -> Self {
        Self {
            buffers: buffers.clone(),
            buffer: first,
            pipe: None,
            full_reads: 0,
            left,
            finish,
            precedes_close: false,
            input_ended: false,
            done: false,
            moved: 0,
            websocket: None,
            throttle: None,
        }
    }

    /// A direction for a flow that is known to be long: spliced from the first byte.
    pub fn splicing(buffers: &BufferPool, left: u64) -> Self {
        // Without a pipe (descriptors may have run out), it copies.
        Self {
            pipe: PooledPipe::take(buffers),
            ..Self::new(buffers, buffers.buffer(), Some(left), false)
        }
    }

    /// Whether bytes already read are waiting for the receiver.
    pub fn has_buffered_bytes(&self) -> bool {
        self.pipe.as_ref().is_some_and(|pipe| pipe.buffered > 0) || !self.buffer.is_empty()
    }

    /// Bytes delivered so far.
    pub fn moved(&self) -> u64 {
        self.moved
    }

    /// Whether everything has been delivered.
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// How many of the expected bytes never came.
    pub fn missing(&self) -> u64 {
        self.left.unwrap_or(0)
    }

    /// Moves what can be moved now. Ready when this direction is done.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &Stream,
        to: &Stream,
    ) -> Poll<Result<(), RelayError>> {
        let mut has_read = false;
        loop {
            if self.done {
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_write(cx, to)).map_err(RelayError::Write)?;
            if self.input_ended || self.left == Some(0) {
                ready!(to.poll_flush(cx)).map_err(RelayError::Write)?;
                if self.finish && !self.precedes_close {
                    ready!(to.poll_finish(cx)).map_err(RelayError::Write)?;
                }
                self.pipe = None;
                self.done = true;
            } else if let Some(last) = self.websocket.as_ref().and_then(|state| state.last_bytes())
            {
                self.buffer.replace(0, last);
                self.input_ended = true;
            } else if (!has_read || budget::poll_proceed(cx).is_ready())
                && let Poll::Ready(read) = self.poll_fill(cx, from, to)
            {
                has_read = true;
                if let Err(error) = read {
                    (self.input_ended, self.finish) = (true, false);
                    return Poll::Ready(Err(RelayError::Read(error)));
                }
            } else {
                // Nothing more to read in this turn: flush, so that the receiver need not wait for what
                // was written.
                ready!(to.poll_flush(cx)).map_err(RelayError::Write)?;
                return Poll::Pending;
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, to: &Stream) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            let written = ready!(match &mut self.throttle {
                None => to.poll_write(cx, &[io::IoSlice::new(self.buffer.filled())]),
                Some(throttle) => poll_write_throttled(cx, self.buffer.filled(), throttle, to),
            })?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.buffer.consume(written);
            self.moved += written as u64;
        }
        while let Some((pipe, socket)) =
            self.pipe.as_mut().filter(|pipe| pipe.buffered > 0).zip(to.socket())
        {
            let written = ready!(pipe.poll_drain(cx, socket))?;
            to.add_bypassed(0, written);
            self.moved += written as u64;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        from: &Stream,
        to: &Stream,
    ) -> Poll<io::Result<()>> {
        // The frame headers of a WebSocket must be read, so only its payloads are spliced.
        let left = self.websocket.as_ref().map(|state| state.frames.payload_left()).or(self.left);
        let read = if let (Some(pipe), Some(socket), Some(_), None | Some(1..)) =
            (&mut self.pipe, from.socket(), to.socket(), left)
        {
            let max = left.map_or(SPLICE_BYTES, |left| left.min(SPLICE_BYTES as u64) as usize);
            let read = match ready!(pipe.poll_fill(cx, socket, max)) {
                // This socket does not support splicing: copy.
                Err(e) if e.kind() == io::ErrorKind::InvalidInput => {
                    self.pipe = None;
                    return Poll::Ready(Ok(()));
                }
                Ok(0) => from.check_eof()?,
                read => read.inspect(|read| from.add_bypassed(*read, 0))?,
            };
            if let Some(state) = &mut self.websocket {
                state.frames.skip_payload(read);
            }
            read
        } else {
            ready!(self.poll_copy(cx, from, to.socket().is_some() && self.throttle.is_none()))?
        };
        self.input_ended = read == 0;
        if let Some(left) = &mut self.left {
            *left = left.saturating_sub(read as u64);
        }
        Poll::Ready(self.read_end_early(cx, from, to))
    }

    /// If the end of the stream has arrived behind the buffered bytes, reads it before they are written, so
    /// that both leave in one packet.
    fn read_end_early(
        &mut self,
        cx: &mut Context<'_>,
        from: &Stream,
        to: &Stream,
    ) -> io::Result<()> {
        let is_plain =
            self.finish && self.left.is_none() && self.websocket.is_none() && self.pipe.is_none();
        let has_room =
            !self.buffer.is_empty() && self.buffer.filled().len() < self.buffer.capacity() / 2;
        let (Some(source), Some(sink), true) = (from.socket(), to.socket(), is_plain && has_room)
        else {
            return Ok(());
        };

        if source.is_known_ended(cx)
            && let Poll::Ready(read) = from.poll_read_at_most(cx, &mut self.buffer, usize::MAX)
            && read? == 0
        {
            self.input_ended = true;
            if self.throttle.is_none() {
                sink.announce_end();
            }
        }
        Ok(())
    }

    /// Whether it waits for a bandwidth limit.
    fn is_throttled(&self) -> bool {
        self.throttle.as_ref().is_some_and(|throttle| throttle.is_waiting())
    }

    /// Whether it has passed on a real end of the stream from this side, which is a plain socket.
    fn has_read_end_of(&self, side: &Stream) -> bool {
        self.done && self.input_ended && self.websocket.is_none() && side.socket().is_some()
    }

    /// Reads into the buffer. Switches to a pipe after several full reads, if `splices` says that
    /// the receiver is a socket.
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &Stream,
        splices: bool,
    ) -> Poll<io::Result<usize>> {
        // Do not read beyond the limit: those bytes are the next request, or an overlong response.
        let left = self.websocket.as_ref().map_or(self.left, |state| state.read_limit());
        let max = left.map_or(usize::MAX, |left| usize::try_from(left).unwrap_or(usize::MAX));
        let room = self.buffer.capacity();
        let read = ready!(from.poll_read_at_most(cx, &mut self.buffer, max))?;
        if let Some(state) = &mut self.websocket {
            state.frames.scan(self.buffer.filled());
        }
        self.full_reads = if read == room { self.full_reads + 1 } else { 0 };
        if self.full_reads >= FULL_READS_BEFORE_SPLICE
            && self.left.is_none_or(|left| left > 2 * room as u64)
        {
            self.full_reads = 0;
            // Without a pipe (descriptors may have run out), it continues to copy.
            self.pipe = if splices && from.socket().is_some() {
                PooledPipe::take(&self.buffers)
            } else {
                None
            };
        }
        Poll::Ready(Ok(read))
    }
}

#[inline(never)]
fn poll_write_throttled(
    cx: &mut Context<'_>,
    bytes: &[u8],
    throttle: &mut Throttle,
    to: &Stream,
) -> Poll<io::Result<usize>> {
    let Poll::Ready(allowed) = throttle.poll_allowance(cx, bytes.len()) else {
        ready!(to.poll_flush(cx))?;
        return Poll::Pending;
    };
    let written = ready!(to.poll_write(cx, &[io::IoSlice::new(&bytes[..allowed])]))?;
    throttle.consume(written);
    Poll::Ready(Ok(written))
}

/// Conditions that end a relay early.
#[derive(Debug, Clone, Copy, Default)]
pub struct RelayTimeouts {
    /// After this time without any bytes moved.
    pub idle: Option<Duration>,
    /// Replaces `idle` when that expires for a relay that has carried data. Keep-alive probes then
    /// end the relay if a peer is gone.
    pub probed_idle: Option<Duration>,
    /// As soon as the client closes its side, even if the target is still sending.
    pub abort_on_close: bool,
}

/// Two streams, and the two directions between them.
#[derive(Debug)]
pub struct Relay<'s> {
    client: &'s Stream,
    target: &'s Stream,
    up: RelayDirection,
    down: RelayDirection,
    timeout: RelayTimeouts,
    /// Another process may be using the sockets.
    is_offered: bool,
    /// One side has failed, and its last bytes are being delivered.
    failure: Option<Reason>,
}

impl<'s> Relay<'s> {
    /// A relay that has not begun. `up` leads from the client to the target.
    pub fn new(
        client: &'s Stream,
        target: &'s Stream,
        up: RelayDirection,
        down: RelayDirection,
        timeout: RelayTimeouts,
    ) -> Self {
        Self { client, target, up, down, timeout, is_offered: false, failure: None }
    }

    /// Subjects each direction to the bandwidth limits of its throttle, if it has one.
    pub fn limit(&mut self, throttle: impl Fn(Direction) -> Option<Box<Throttle>>) {
        self.up.throttle = throttle(Direction::Upload);
        self.down.throttle = throttle(Direction::Download);
    }

    /// The connection from the client.
    pub fn client(&self) -> &'s Stream {
        self.client
    }

    /// The connection to the target.
    pub fn target(&self) -> &'s Stream {
        self.target
    }

    /// Relays both ways until both directions are done, one side fails, or a timeout expires, and
    /// returns the close reason. `progress` is called whenever bytes have moved; the streams have the
    /// counts.
    ///
    /// Each side's half-close is forwarded separately, so a client that has finished sending still gets
    /// the whole response. If one side fails, the other is reset rather than closed, so that it does
    /// not mistake partial data for complete. It first gets what was sent before the failure.
    ///
    /// No byte is lost if the future is dropped and the relay is run again.
    pub async fn run(&mut self, mut progress: impl FnMut()) -> Reason {
        let Self { client, target, ref mut up, ref mut down, timeout, failure, .. } = *self;
        // If this future is dropped (by an operator, or at the end of the grace period), the transfer
        // is incomplete, and both sides must notice.
        client.reset_on_drop(true);
        target.reset_on_drop(true);
        let mut idle_timer = timeout.idle.map(IdleTimer::new);
        let mut probed_idle = timeout.probed_idle;
        let mut reported = up.moved() + down.moved();
        let mut first_ended = None;
        let mut ended_side: Option<Pin<Box<dyn Future<Output = ()> + '_>>> = None;
        let outcome = std::future::poll_fn(|cx| {
            if let Some(reason) = failure {
                return Poll::Ready(Err(reason));
            }
            let polled = poll_both(cx, client, target, up, down);
            if up.moved() + down.moved() > reported {
                reported = up.moved() + down.moved();
                progress();
                if let Some(idle_timer) = &mut idle_timer {
                    idle_timer.record_activity();
                }
            }
            if first_ended.is_none() && (up.is_done() || down.is_done()) {
                first_ended = Some(if up.is_done() && !down.is_done() {
                    Reason::ClientClosed
                } else {
                    Reason::TargetClosed
                });
            }
            if polled.is_ready() {
                return polled;
            }
            if timeout.abort_on_close && up.input_ended && first_ended == Some(Reason::ClientClosed)
            {
                return Poll::Ready(Err(Reason::ClientClosed));
            }
            // We no longer read from a side that has ended, and write nothing to it while the other is
            // silent. So we must wait for its reset explicitly to notice that it is gone.
            if let Some(reason) = first_ended {
                let (side, reset) = match reason {
                    Reason::ClientClosed => (client, Reason::ClientReset),
                    _ => (target, Reason::TargetReset),
                };
                let broken = ended_side.get_or_insert_with(|| Box::pin(side.broken()));
                if broken.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(Err(reset));
                }
            }
            let Some(idle_timer) = &mut idle_timer else { return Poll::Pending };
            if up.is_throttled() || down.is_throttled() {
                return Poll::Pending;
            }

            ready!(idle_timer.poll_expired(cx));
            if client.received() + client.sent() > 0
                && let Some(length) = probed_idle.take()
            {
                start_probes([client, target]);
                *idle_timer = IdleTimer::new(length);
                ready!(idle_timer.poll_expired(cx));
            }
            Poll::Ready(Err(Reason::IdleTimeout))
        })
        .await;
        if outcome.is_ok() {
            client.reset_on_drop(false);
            target.reset_on_drop(false);
        } else if let Err(reason @ (Reason::ClientReset | Reason::TargetReset)) = outcome {
            self.failure = Some(reason);
            // Boxed, so that it does not enlarge the state of every connection.
            Box::pin(match reason {
                Reason::ClientReset => up.deliver_rest(client, target),
                _ => down.deliver_rest(target, client),
            })
            .await;
            if up.moved() + down.moved() > reported {
                progress();
            }
        }
        outcome.map_or_else(|reason| reason, |()| first_ended.unwrap_or(Reason::Finished))
    }
}

/// A stream in a tunnel has no socket. The tunnel has pings of its own.
#[cold]
fn start_probes(sides: [&Stream; 2]) {
    for socket in sides.into_iter().filter_map(Stream::transport_socket) {
        socket.set_probing(crate::Probing::Regular);
    }
}

/// Runs a [`Relay`] to its end.
pub async fn relay(
    client: &Stream,
    target: &Stream,
    up: RelayDirection,
    down: RelayDirection,
    timeout: RelayTimeouts,
    progress: impl FnMut(),
) -> Reason {
    Relay::new(client, target, up, down, timeout).run(progress).await
}

/// A [`relay`] without limits, between two streams of which nothing was read ahead.
pub async fn relay_unlimited(one: &Stream, other: &Stream, buffers: &BufferPool) {
    let direction = || RelayDirection::new(buffers, buffers.buffer(), None, true);
    relay(one, other, direction(), direction(), RelayTimeouts::default(), || {}).await;
}

/// How many steps the idle timeout is divided into.
const IDLE_TIMER_STEPS: u8 = 8;

/// Detects an idle timeout to within an eighth of its length, without reading the clock on every
/// transfer.
struct IdleTimer {
    part: Duration,
    parts: u8,
    had_activity: bool,
    deadline: Deadline,
}

impl IdleTimer {
    fn new(length: Duration) -> Self {
        let part = length / u32::from(IDLE_TIMER_STEPS);
        Self { part, parts: 0, had_activity: false, deadline: Deadline::after(part) }
    }

    /// Records that bytes have moved.
    fn record_activity(&mut self) {
        self.had_activity = true;
    }

    /// Ready once the idle timeout has expired.
    #[inline]
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.parts < IDLE_TIMER_STEPS {
            ready!(self.deadline.poll_expired(cx));
            self.parts = if std::mem::take(&mut self.had_activity) { 0 } else { self.parts + 1 };
            self.deadline.set(self.part);
        }
        Poll::Ready(())
    }
}

fn poll_both(
    cx: &mut Context<'_>,
    client: &Stream,
    target: &Stream,
    up: &mut RelayDirection,
    down: &mut RelayDirection,
) -> Poll<Result<(), Reason>> {
    up.precedes_close = down.has_read_end_of(target);
    match budget::with_half(|| up.poll(cx, client, target)) {
        Poll::Ready(Err(RelayError::Read(_))) => return Poll::Ready(Err(Reason::ClientReset)),
        Poll::Ready(Err(RelayError::Write(error))) => {
            // The target accepts no more. What it sent before may still be on its way to the
            // client. But if the target reset the connection, this write has consumed the error,
            // and the end of stream that the next read shows is not a real one.
            up.abandon();
            down.finish &= error.kind() != io::ErrorKind::ConnectionReset;
        }
        _ => {}
    }
    down.precedes_close = up.has_read_end_of(client);
    let down_polled = down.poll(cx, target, client).map_err(|broken| match broken {
        RelayError::Read(_) => Reason::TargetReset,
        RelayError::Write(_) => Reason::ClientReset,
    });
    match down_polled {
        Poll::Ready(Err(reason)) => Poll::Ready(Err(reason)),
        Poll::Ready(Ok(())) if !down.finish => Poll::Ready(Err(Reason::TargetReset)),
        Poll::Ready(Ok(())) if up.is_done() => Poll::Ready(Ok(())),
        _ => Poll::Pending,
    }
}

impl RelayDirection {
    /// Drops what could not be delivered, and counts the direction as done.
    fn abandon(&mut self) {
        self.buffer.consume(usize::MAX);
        self.pipe = None;
        self.throttle = None;
        self.done = true;
    }
}
