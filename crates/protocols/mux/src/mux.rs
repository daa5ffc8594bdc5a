//! The public interface of a tunnel.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_types::{IdMap, Reason};

use crate::buffer_pool::RingBufferPool;
use crate::frame::{ACK, Frame, FrameType, PartialHeader, RST, SYN};
use crate::keepalive::{Keepalive, KeepaliveAction};
use crate::limits::{MuxLimits, Role};
use crate::receive_window::{MemoryPressure, WindowContext};
use crate::round_trip::RoundTripMeter;
use crate::scheduler::Scheduler;
use crate::send_queue::SendQueue;
use crate::stream::{HalfState, OpenState, StreamState};
use crate::window_budget::WindowBudget;

mod inbound;
mod outbound;
#[cfg(test)]
mod tests;

/// The id of a stream within one tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StreamId(pub u32);

/// What a reader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadOutcome {
    /// This many bytes were read, at least one.
    Bytes(usize),
    /// Nothing yet; an [`StreamEvent`] follows once there is something to read.
    Empty,
    /// The peer has sent everything.
    End,
}

/// A reader that found no data, or a writer that found no room, should retry: the stream is ready
/// or has ended. After a reset, both flags are set, even if no task was waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamEvent {
    /// The stream.
    pub stream: StreamId,
    /// Wake its reader.
    pub readable: bool,
    /// Wake its writer.
    pub writable: bool,
}

/// Why a tunnel is closed, as the protocol numbers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum GoAwayCode {
    /// No new streams; open ones continue.
    Normal = 0,
    /// The peer violated the protocol.
    ProtocolError = 1,
    /// The sender cannot continue. Piko agents reconnect at once.
    InternalError = 2,
}

/// One side of a tunnel. The owner of the connection passes received bytes to [`feed`](Self::feed),
/// sends what [`flush`](Self::flush) yields, and then wakes the tasks that
/// [`next_event`](Self::next_event) names.
///
/// `now` is the time since any fixed moment. A stream belongs to its user until
/// [`close`](Self::close) or [`reset`](Self::reset), which must follow in every case; its id is
/// invalid afterwards.
#[derive(Debug)]
pub struct Mux {
    role: Role,
    limits: MuxLimits,
    keepalive: Keepalive,
    streams: IdMap<u32, StreamState>,
    next_id: u32,
    /// How many of `streams` the peer has opened.
    peer_streams: u32,
    /// How many of ours were sent, and not acknowledged.
    unacknowledged: u32,
    /// Streams of ours that wait until fewer are unacknowledged. They count as scheduled.
    backlog: VecDeque<u32>,
    /// Streams that the peer has opened, and that have not been accepted yet.
    accept_queue: VecDeque<u32>,

    header: PartialHeader,
    /// The frame whose payload is arriving, and how much of it is missing.
    payload: Option<(Frame, u32)>,
    received_bytes: usize,
    is_low_memory: bool,
    /// What windows may grow by. Without it, they keep their initial size at most.
    budget: Option<&'static WindowBudget>,
    /// Exists together with `budget`.
    round_trip_meter: Option<RoundTripMeter>,

    /// Frames that concern no stream, or no longer any. They go first.
    control: Vec<u8>,
    /// The pending response to the peer's latest ping.
    pong: Option<u32>,
    /// Streams with something to send.
    scheduler: Scheduler,
    queued_bytes: usize,
    /// Since when output has been held back, and how many streams had output at the last check.
    batching: Option<(Duration, usize)>,
    buffer_pool: RingBufferPool,

    events: VecDeque<u32>,
    /// The peer wants no new streams.
    is_retired: bool,
    error: Option<Reason>,
}

impl Mux {
    /// A tunnel whose connection has just been made.
    pub fn new(role: Role, limits: MuxLimits, now: Duration) -> Self {
        Self {
            role,
            limits,
            keepalive: Keepalive::new(now),
            streams: IdMap::default(),
            next_id: role.first_id(),
            peer_streams: 0,
            unacknowledged: 0,
            backlog: VecDeque::new(),
            accept_queue: VecDeque::new(),
            header: PartialHeader::default(),
            payload: None,
            received_bytes: 0,
            is_low_memory: false,
            budget: None,
            round_trip_meter: None,
            control: Vec::new(),
            pong: None,
            scheduler: Scheduler::default(),
            queued_bytes: 0,
            batching: None,
            buffer_pool: RingBufferPool::default(),
            events: VecDeque::new(),
            is_retired: false,
            error: None,
        }
    }

    /// Lets windows follow the bandwidth-delay product, as far as `budget` allows. The tunnel then
    /// sends pings to measure the round-trip time.
    #[must_use]
    pub fn with_budget(self, budget: &'static WindowBudget) -> Self {
        Self { budget: Some(budget), round_trip_meter: Some(RoundTripMeter::default()), ..self }
    }

    /// Sets the time of the following reads and flushes, which measure rates and round trips.
    pub fn set_time(&mut self, now: Duration) {
        self.keepalive.now = self.keepalive.now.max(now);
    }

    /// Opens a stream. The peer learns of it with the first data, or on the first read.
    ///
    /// # Errors
    /// If the tunnel is [full](Reason::TunnelFull), [retired](Reason::TunnelRetired) or broken.
    /// Nothing was sent.
    pub fn open(&mut self) -> Result<StreamId, Reason> {
        if self.is_retired && self.error.is_none() {
            Err(Reason::TunnelRetired)
        } else {
            self.open_after_go_away()
        }
    }

    /// Like [`open`](Self::open), but also after the peer's GoAway. Peers that use this crate still
    /// accept such streams, since the opener may not have seen the GoAway yet.
    ///
    /// # Errors
    /// Like `open`, except that the peer's GoAway is not an error.
    pub fn open_after_go_away(&mut self) -> Result<StreamId, Reason> {
        if self.error.is_some() {
            return Err(Reason::TunnelLost);
        }
        // There are two billion ids; a tunnel that has used them all retires.
        let next_id = self.next_id.checked_add(2);
        let Some(next_id) = next_id else { return Err(Reason::TunnelRetired) };
        if self.is_full() {
            return Err(Reason::TunnelFull);
        }
        let id = std::mem::replace(&mut self.next_id, next_id);
        self.streams.insert(id, StreamState::new(OpenState::Unsent, self.budget));
        Ok(StreamId(id))
    }

    /// Tells the peer that a stream which was just opened carries a resumable stream.
    pub fn mark_resumable(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id.0) {
            stream.is_resumable = true;
        }
    }

    /// Whether the side that has opened a stream has [marked](Self::mark_resumable) it.
    pub fn is_resumable(&self, id: StreamId) -> bool {
        self.streams.get(&id.0).is_some_and(|stream| stream.is_resumable)
    }

    /// The next stream that the peer has opened. Call it after each [`feed`](Self::feed). A stream
    /// is acknowledged on its first read or write; until then, a reset shows the peer that it may
    /// safely retry elsewhere.
    pub fn accept(&mut self) -> Option<StreamId> {
        loop {
            let id = self.accept_queue.pop_front()?;
            // The peer may have reset it already.
            if let Some(stream) = self.streams.get_mut(&id)
                && stream.open_state == OpenState::Arrived
            {
                stream.open_state = OpenState::Untouched;
                return Some(StreamId(id));
            }
        }
    }

    /// Takes bytes for the peer and returns how many; with 0 there is no room, and an
    /// [`StreamEvent`] follows.
    ///
    /// # Errors
    /// If the stream or the tunnel has broken, or the stream was finished.
    pub fn write(&mut self, id: StreamId, bytes: &[u8]) -> Result<usize, Reason> {
        self.queue(id, bytes.len(), |unsent, taken, buffer_pool| {
            unsent.append(&bytes[..taken], buffer_pool);
        })
    }

    /// Like [`write`](Self::write), but keeps a reference to large bytes instead of a copy.
    ///
    /// # Errors
    /// Like `write`.
    pub fn write_shared(&mut self, id: StreamId, bytes: &Bytes) -> Result<usize, Reason> {
        self.queue(id, bytes.len(), |unsent, taken, buffer_pool| {
            unsent.share(bytes, taken, buffer_pool);
        })
    }

    /// Lets `add` queue as many of the `offered` bytes as there is room for.
    fn queue(
        &mut self,
        id: StreamId,
        offered: usize,
        add: impl FnOnce(&mut SendQueue, usize, &mut RingBufferPool),
    ) -> Result<usize, Reason> {
        let max_unsent = self.max_unsent();
        let stream = self.streams.get_mut(&id.0).ok_or(Reason::Internal)?;
        if self.error.is_some() {
            return Err(Reason::TunnelLost);
        }
        match stream.send_state {
            HalfState::None => {}
            HalfState::Reset => return Err(Reason::StreamReset),
            HalfState::Finishing | HalfState::Finished => return Err(Reason::Internal),
        }
        stream.touch();
        let taken = offered.min(stream.room(max_unsent));
        if taken == 0 {
            stream.writer_waits = offered > 0;
            return Ok(0);
        }
        stream.send_window -= taken as u32;
        self.queued_bytes += taken;
        add(&mut stream.unsent, taken, &mut self.buffer_pool);
        self.schedule(id.0);
        Ok(taken)
    }

    /// Moves received bytes to `space`. The peer may send as many again, so take only what can be
    /// passed on.
    ///
    /// # Errors
    /// If the stream or the tunnel has broken, once everything has been read that came before.
    pub fn read(&mut self, id: StreamId, space: &mut [u8]) -> Result<ReadOutcome, Reason> {
        let context = self.window_context();
        let stream = self.streams.get_mut(&id.0).ok_or(Reason::Internal)?;
        let is_new = stream.touch();
        if stream.received.is_empty() {
            return match (stream.recv_state, self.error.is_some()) {
                (HalfState::Finishing | HalfState::Finished, _) => Ok(ReadOutcome::End),
                (HalfState::Reset, _) => Err(Reason::StreamReset),
                (HalfState::None, true) => Err(Reason::TunnelLost),
                (HalfState::None, false) => {
                    stream.reader_waits = true;
                    if is_new || stream.open_state == OpenState::Unsent {
                        self.schedule(id.0);
                    }
                    Ok(ReadOutcome::Empty)
                }
            };
        }
        let taken = space.len().min(stream.received.len());
        let (first, second) = stream.received.as_slices();
        let from_first = taken.min(first.len());
        space[..from_first].copy_from_slice(&first[..from_first]);
        space[from_first..taken].copy_from_slice(&second[..taken - from_first]);
        stream.received.drain(..taken);
        self.received_bytes -= taken;
        if stream.received.is_empty() {
            self.buffer_pool.recycle(&mut stream.received);
        }
        if self.error.is_some() {
            return Ok(ReadOutcome::Bytes(taken));
        }
        stream.return_window(id.0, taken, context, &mut self.control);
        if is_new {
            self.schedule(id.0);
        }
        Ok(ReadOutcome::Bytes(taken))
    }

    /// Takes the first `N` bytes of a stream that the peer has opened; `None` until they are here.
    /// Unlike [`Mux::read`], this does not acknowledge the stream, so it can still be rejected.
    ///
    /// # Errors
    /// If the stream has ended before them.
    pub fn read_header<const N: usize>(&mut self, id: StreamId) -> Result<Option<[u8; N]>, Reason> {
        let mut header = [0; N];
        let Some(_) = self.peek(id, N, &mut header)? else { return Ok(None) };
        self.skip_header(id, N);
        Ok(Some(header))
    }

    /// Copies received bytes to `space` without taking them, and returns how many; `None` until there
    /// are at least `min`. This does not acknowledge the stream.
    ///
    /// # Errors
    /// If the stream has ended before that.
    pub fn peek(
        &mut self,
        id: StreamId,
        min: usize,
        space: &mut [u8],
    ) -> Result<Option<usize>, Reason> {
        let stream = self.streams.get_mut(&id.0).ok_or(Reason::Internal)?;
        if stream.received.len() < min {
            stream.reader_waits = true;
            let is_open = stream.recv_state == HalfState::None && self.error.is_none();
            return if is_open { Ok(None) } else { Err(Reason::StreamReset) };
        }
        for (copy, byte) in space.iter_mut().zip(&stream.received) {
            *copy = *byte;
        }
        Ok(Some(space.len().min(stream.received.len())))
    }

    /// Discards bytes that [`Mux::peek`] has shown, without acknowledging the stream.
    pub fn skip_header(&mut self, id: StreamId, length: usize) {
        let context = self.window_context();
        let Some(stream) = self.streams.get_mut(&id.0) else { return };
        let length = length.min(stream.received.len());
        stream.received.drain(..length);
        self.received_bytes -= length;
        stream.return_window(id.0, length, context, &mut self.control);
    }

    /// Ends our direction, after everything written.
    pub fn finish(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id.0)
            && stream.send_state == HalfState::None
        {
            stream.send_state = HalfState::Finishing;
            self.schedule(id.0);
        }
    }

    /// Closes a stream like a socket: written data still arrives, followed by EOF. Further data
    /// from the peer gets a reset.
    pub fn close(&mut self, id: StreamId) {
        self.finish(id);
        let Some(stream) = self.streams.get_mut(&id.0) else { return };
        let is_unused = stream.open_state == OpenState::Unsent && stream.unsent.is_empty();
        let is_over =
            is_unused || stream.send_state != HalfState::Finishing || self.error.is_some();
        stream.is_released = true;
        self.received_bytes -= stream.received.len();
        self.buffer_pool.recycle(&mut stream.received);
        if is_over {
            self.remove_stream(id.0);
        }
    }

    /// Releases a stream, and resets it unless both sides have finished.
    pub fn reset(&mut self, id: StreamId) {
        let Some(stream) = self.remove_stream(id.0) else { return };
        let is_over = stream.send_state == HalfState::Reset
            || (stream.send_state, stream.recv_state) == (HalfState::Finished, HalfState::Finished);
        if stream.open_state != OpenState::Unsent && !is_over && self.error.is_none() {
            // Whether it was acknowledged decides whether the peer may send the same elsewhere.
            let accepts = if stream.open_state == OpenState::Accepted { ACK } else { 0 };
            self.send_reset(id.0, accepts);
        }
    }

    /// Like [`reset`](Self::reset), but written data arrives first. That never waits for the peer's
    /// reader, since only what fits its window is queued. A stream that
    /// [`is_unread`](Self::is_unread) stays so.
    pub fn reset_after_data(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id.0) else { return };
        if stream.unsent.is_empty()
            || stream.open_state == OpenState::Unsent
            || self.error.is_some()
        {
            return self.reset(id);
        }
        (stream.is_released, stream.resets_after_data) = (true, true);
        self.received_bytes -= stream.received.len();
        self.buffer_pool.recycle(&mut stream.received);
    }

    /// Whether the peer's application certainly never saw anything of this stream of ours, so that
    /// the same can safely be sent elsewhere. Peers acknowledge a stream when they accept it; this
    /// one was not sent, or was reset without that.
    pub fn is_unread(&self, id: StreamId) -> bool {
        self.streams.get(&id.0).is_some_and(|stream| match stream.open_state {
            OpenState::Unsent => true,
            OpenState::Sent => stream.send_state == HalfState::Reset,
            OpenState::Arrived | OpenState::Untouched | OpenState::Accepted | OpenState::Done => {
                false
            }
        })
    }

    /// Whether an idle stream cannot be reused, because it has ended or received unexpected data.
    pub fn is_stale(&self, id: StreamId) -> bool {
        let is_quiet = |stream: &StreamState| {
            (stream.send_state, stream.recv_state) == (HalfState::None, HalfState::None)
                && stream.received.is_empty()
        };
        self.error.is_some() || !self.streams.get(&id.0).is_some_and(is_quiet)
    }

    /// Whether the stream was reset or the tunnel has failed, so that writes fail. An
    /// [`StreamEvent`] reports when that happens.
    pub fn is_broken(&self, id: StreamId) -> bool {
        self.error.is_some()
            || !self.streams.get(&id.0).is_some_and(|stream| stream.send_state != HalfState::Reset)
    }

    /// Sends a ping; its pong updates [`round_trip`](Self::round_trip).
    pub fn ping(&mut self, now: Duration) {
        self.keepalive.now = self.keepalive.now.max(now);
        let length = self.keepalive.start_ping();
        Frame { kind: FrameType::Ping, flags: SYN, stream: 0, length }.write(&mut self.control);
    }

    /// Makes the peer send something. Unlike [`ping`](Self::ping), this starts no timeout, unless
    /// it takes the place of a keep-alive ping that an idle tunnel has left out.
    pub fn probe(&mut self) {
        if self.error.is_some() {
            return;
        }

        if self.keepalive.is_ping_due(&self.limits) {
            self.ping(self.keepalive.now);
        } else if self.keepalive.start_probe() {
            Frame { kind: FrameType::Ping, flags: SYN, stream: 0, length: 0 }
                .write(&mut self.control);
        }
    }

    /// Shows the peer that we are alive, with a pong that it has not asked for.
    pub fn heartbeat(&mut self) {
        if self.error.is_none() {
            self.pong.get_or_insert(0);
        }
    }

    /// The peer has shown that it is alive, other than by sending.
    pub fn record_progress(&mut self, now: Duration) {
        self.keepalive.handle_activity(now);
    }

    /// Frees the memory that is kept for further streams.
    pub fn release_buffers(&mut self) {
        self.buffer_pool.clear();
    }

    /// The round-trip time of the latest acknowledged ping.
    pub fn round_trip(&self) -> Option<Duration> {
        self.keepalive.round_trip
    }

    /// Measures the round trip now, instead of with the first stream.
    pub fn measure_round_trip(&mut self) {
        if let Some(meter) = &mut self.round_trip_meter {
            meter.handle_sent();
        }
    }

    /// The shortest round trip so far. Only a tunnel [with a budget](Self::with_budget) measures it.
    pub fn min_round_trip(&self) -> Option<Duration> {
        self.round_trip_meter.as_ref()?.min()
    }

    /// Sends GoAway with this code: we want no new streams. Open streams continue.
    pub fn go_away(&mut self, code: GoAwayCode) {
        Frame { kind: FrameType::GoAway, flags: 0, stream: 0, length: code as u32 }
            .write(&mut self.control);
    }

    /// Whether the peer wants no new streams.
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// How many streams there are, including those that only have to send their rest.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether we have as many streams as we may open.
    pub fn is_full(&self) -> bool {
        self.streams.len() as u32 - self.peer_streams >= self.limits.streams
    }

    /// Whether there has been no stream for [`MuxLimits::IDLE_AFTER`].
    pub fn is_idle(&self, now: Duration) -> bool {
        self.streams.is_empty() && now >= self.keepalive.last_used + MuxLimits::IDLE_AFTER
    }

    /// While memory is scarce, all streams get the smallest window.
    pub fn set_low_memory(&mut self, is_low_memory: bool) {
        self.is_low_memory = is_low_memory;
    }

    /// Lets time pass: sends a ping when the peer has been silent for long. Returns when to call
    /// this again, on the clock of `now`.
    ///
    /// # Errors
    /// If the tunnel has failed, for instance because the peer does not respond.
    pub fn poll(&mut self, now: Duration) -> Result<Duration, Reason> {
        loop {
            if let Some(error) = self.error {
                return Err(error);
            }
            match self.keepalive.poll(&self.limits, self.is_idle(now), now) {
                KeepaliveAction::Wait(due) => return Ok(due),
                KeepaliveAction::Ping => {
                    self.buffer_pool.clear();
                    self.ping(now);
                }
                KeepaliveAction::Lost => self.fail(Reason::TunnelLost),
            }
        }
    }

    /// The connection has broken or ended, for this reason. To users of unfinished streams it is
    /// always [lost](Reason::TunnelLost).
    pub fn fail(&mut self, reason: Reason) {
        if self.error.is_some() {
            return;
        }
        self.error = Some(reason);
        self.control.clear();
        self.pong = None;
        self.round_trip_meter = None;
        self.scheduler = Scheduler::default();
        self.backlog.clear();
        self.accept_queue.clear();
        self.payload = None;
        self.streams
            .retain(|_, stream| !stream.is_released && stream.open_state != OpenState::Arrived);
        for (id, stream) in &mut self.streams {
            stream.wake_all(*id, &mut self.events);
        }
    }

    /// Why the tunnel has broken, if it has.
    pub fn error(&self) -> Option<Reason> {
        self.error
    }

    /// The next stream to wake. Call it until it returns `None`, after [`feed`](Self::feed),
    /// [`flush`](Self::flush), [`poll`](Self::poll) and [`fail`](Self::fail).
    pub fn next_event(&mut self) -> Option<StreamEvent> {
        loop {
            let id = self.events.pop_front()?;
            if let Some(stream) = self.streams.get_mut(&id) {
                let readable = std::mem::take(&mut stream.readable);
                let writable = std::mem::take(&mut stream.writable);
                if readable || writable {
                    return Some(StreamEvent { stream: StreamId(id), readable, writable });
                }
            }
        }
    }

    /// Removes a stream and everything that is counted for it.
    fn remove_stream(&mut self, id: u32) -> Option<StreamState> {
        let mut stream = self.streams.remove(&id)?;
        self.keepalive.excuse_late_frames();
        self.keepalive.last_used = self.keepalive.now;
        self.received_bytes -= stream.received.len();
        self.queued_bytes -= stream.unsent.discard(&mut self.buffer_pool);
        self.buffer_pool.recycle(&mut stream.received);
        match stream.open_state {
            OpenState::Sent => self.unacknowledged -= 1,
            _ if self.is_ours(id) => {}
            _ => self.peer_streams -= 1,
        }
        Some(stream)
    }

    fn window_context(&self) -> WindowContext {
        let pressure = if self.is_low_memory {
            MemoryPressure::Process
        } else if self.received_bytes > self.limits.received_bytes {
            MemoryPressure::Tunnel
        } else {
            MemoryPressure::None
        };
        WindowContext {
            now: self.keepalive.now,
            round_trip: self.round_trip_meter.as_ref().and_then(RoundTripMeter::min),
            pressure,
            is_buffered: true,
        }
    }

    fn is_ours(&self, id: u32) -> bool {
        id % 2 == self.role.first_id() % 2
    }

    fn send_reset(&mut self, stream: u32, accepts: u16) {
        Frame { kind: FrameType::Window, flags: RST | accepts, stream, length: 0 }
            .write(&mut self.control);
    }
}
