//! Datagrams of many clients through one stream, such as one to an agent.

use std::fmt;
use std::task::{Context, Poll, ready};

use evenkeel_tunnel_transport::{Datagram, DatagramControl, FlowAddrs, SessionOffer};
use evenkeel_types::Reason;

use super::batch::{BATCH_SLOTS, Batch};
use crate::buffer::io_buffer::{Buffer, BufferPool};
use crate::socket::dial::DialFuture;
use crate::stream::byte_stream::Stream;

/// Limit of the send queue, about the size of a socket's send buffer.
const MAX_QUEUED_BYTES: usize = 256 * 1024;

/// A stream that carries datagrams. Like a UDP socket it never blocks: datagrams that do not fit
/// are dropped whole.
pub struct DatagramStream {
    state: State,
    incoming: Buffer,
    outgoing: Vec<u8>,
    /// Datagrams that wait until the agent has accepted a resumed session.
    held: Option<Vec<u8>>,
    unsent: u32,
    peer: PeerState,
    /// The flows that the other end has reported as refused.
    refused: Vec<FlowAddrs>,
    /// The sending direction closes once the queue is empty.
    is_finishing: bool,
    has_finished: bool,
}

/// What the other end has said in [`DatagramControl`] messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct PeerState {
    /// The balancer's latest offer.
    pub offer: Option<SessionOffer>,
    /// The agent has accepted our offer.
    pub has_accepted: bool,
    /// The session continues on another stream.
    pub is_moving: bool,
}

enum State {
    Dialling(DialFuture<'static>),
    Open(Stream),
    Ended(Reason),
}

impl DatagramStream {
    /// Accepts datagrams immediately, and sends them once the stream is connected.
    pub fn new(stream: DialFuture<'static>, buffers: &BufferPool) -> Self {
        Self {
            state: State::Dialling(stream),
            incoming: buffers.buffer(),
            outgoing: Vec::new(),
            held: None,
            unsent: 0,
            peer: PeerState::default(),
            refused: Vec::new(),
            is_finishing: false,
            has_finished: false,
        }
    }

    /// What the other end has said so far.
    pub fn peer(&self) -> PeerState {
        self.peer
    }

    /// Returns the flows that have been reported as refused since the last call.
    pub fn take_refused(&mut self) -> Vec<FlowAddrs> {
        std::mem::take(&mut self.refused)
    }

    /// Queues a control message until [`DatagramStream::flush`]. A refusal is dropped like a datagram.
    pub fn send_control(&mut self, control: DatagramControl) {
        let is_dropped = matches!(control, DatagramControl::Refused(_))
            && self.outgoing.len() >= MAX_QUEUED_BYTES;
        if !self.is_finishing && !is_dropped {
            control.write(&mut self.outgoing);
        }
    }

    /// Holds datagrams back until the agent accepts the session, beginning with those that the
    /// session's previous stream holds.
    pub fn hold_until_accepted(&mut self, previous: Option<&mut Self>) {
        self.held = Some(previous.and_then(|stream| stream.held.take()).unwrap_or_default());
    }

    /// Makes [`DatagramStream::flush`] close the sending direction after what is queued.
    pub fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// Waits for the first frame, and returns it if it is an offer. A datagram is left unread.
    pub fn poll_offer(&mut self, cx: &mut Context<'_>) -> Poll<Option<SessionOffer>> {
        while self.peer.offer.is_none() && !matches!(self.state, State::Ended(_)) {
            match Datagram::read(self.incoming.filled()) {
                Ok(None) => ready!(self.poll_fill(cx)),
                Ok(Some(frame)) => {
                    let Some(control) = DatagramControl::read(&frame) else { break };
                    self.take_control(cx, control, frame.payload.len());
                }
                Err(_) => break,
            }
        }
        Poll::Ready(self.peer.offer)
    }

    /// Queues the datagrams of a slot until [`DatagramStream::flush`].
    ///
    /// # Errors
    /// [`Reason::DatagramDropped`] if there is no room, or why the stream has ended.
    pub fn send(&mut self, batch: &Batch, slot: usize, addrs: FlowAddrs) -> Result<(), Reason> {
        if let State::Ended(reason) = self.state {
            return Err(reason);
        }
        let queue = self.held.as_mut().unwrap_or(&mut self.outgoing);
        if queue.len() >= MAX_QUEUED_BYTES {
            return Err(Reason::DatagramDropped);
        }
        let mut write = |payload| {
            Datagram { addrs, payload }
                .write(queue)
                .map(|()| self.unsent = self.unsent.saturating_add(1))
        };
        match usize::from(batch.meta(slot).segment) {
            0 => write(batch.bytes(slot)),
            segment => batch.bytes(slot).chunks(segment).try_for_each(write),
        }
    }

    /// Writes as much as the stream accepts, and wakes the task when it accepts more or has ended.
    pub fn flush(&mut self, cx: &mut Context<'_>) {
        let Poll::Ready(Ok(stream)) = self.state.poll_open(cx) else { return };
        if self.has_finished {
            return;
        }
        match stream.poll_send(cx, &mut self.outgoing) {
            // After an error, what the other end has sent can still be read.
            Poll::Ready(_) if self.is_finishing => {
                self.has_finished = stream.poll_finish(cx).is_ready();
            }
            Poll::Ready(Ok(())) if self.held.is_none() => self.unsent = 0,
            Poll::Ready(Err(_)) => self.state.end(cx, Reason::StreamReset),
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
    }

    /// Returns how many datagrams were queued since the queue was last empty, and resets the count.
    pub fn take_unsent(&mut self) -> u32 {
        std::mem::take(&mut self.unsent)
    }

    /// Receives into the slots from the first on, each as if it came from its client, and returns
    /// how many were filled.
    ///
    /// # Errors
    /// Why the stream has ended, or could not be opened.
    pub fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Batch,
    ) -> Poll<Result<usize, Reason>> {
        let mut count = 0;
        while count < BATCH_SLOTS {
            ready!(self.state.poll_open(cx))?;
            match Datagram::read(self.incoming.filled()) {
                Ok(Some(frame)) => {
                    let len = frame.payload.len();
                    if let Some(control) = DatagramControl::read(&frame) {
                        self.take_control(cx, control, len);
                        continue;
                    }
                    batch.put(count, frame.addrs.client, frame.addrs.local, frame.payload);
                    count += 1;
                    self.incoming.consume(Datagram::HEADER_BYTES + len);
                }
                _ if count > 0 => break,
                Err(reason) => self.state.end(cx, reason),
                Ok(None) => ready!(self.poll_fill(cx)),
            }
        }
        Poll::Ready(Ok(count))
    }

    /// Reads more bytes, or notes that the stream has ended.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Ok(stream) = ready!(self.state.poll_open(cx)) else { return Poll::Ready(()) };
        if self.incoming.is_full() {
            self.incoming.grow(Datagram::HEADER_BYTES + usize::from(u16::MAX));
        }
        if !matches!(ready!(stream.poll_read(cx, &mut self.incoming)), Ok(1..)) {
            self.state.end(cx, Reason::StreamReset);
        }
        Poll::Ready(())
    }

    /// Consumes a control frame with a payload of `len` bytes, and wakes the task to act on it.
    fn take_control(&mut self, cx: &Context<'_>, control: DatagramControl, len: usize) {
        self.incoming.consume(Datagram::HEADER_BYTES + len);
        match control {
            DatagramControl::Offer(offer) => self.peer.offer = Some(offer),
            DatagramControl::Accepted => {
                self.peer.has_accepted = true;
                self.outgoing.extend(self.held.take().unwrap_or_default());
            }
            DatagramControl::Moving => self.peer.is_moving = true,
            DatagramControl::Refused(flow) if self.refused.len() < BATCH_SLOTS => {
                self.refused.push(flow);
            }
            DatagramControl::Refused(_) | DatagramControl::Unknown => {}
        }
        cx.waker().wake_by_ref();
    }
}

impl State {
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<Result<&Stream, Reason>> {
        if let Self::Dialling(dialling) = self {
            *self = ready!(dialling.as_mut().poll(cx))
                .map_or_else(|error| Self::Ended(error.reason), Self::Open);
            // The sending side may finish the dial; wake the task so that the receiving side polls
            // too.
            cx.waker().wake_by_ref();
        }
        match self {
            Self::Dialling(_) => Poll::Pending,
            Self::Open(stream) => Poll::Ready(Ok(stream)),
            Self::Ended(reason) => Poll::Ready(Err(*reason)),
        }
    }

    fn end(&mut self, cx: &Context<'_>, reason: Reason) {
        *self = Self::Ended(reason);
        cx.waker().wake_by_ref();
    }
}

impl fmt::Debug for DatagramStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatagramStream").field("unsent", &self.unsent).finish_non_exhaustive()
    }
}
