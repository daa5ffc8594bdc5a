//! A connection that multiplexes many streams, as agents open it. The streams and the task that
//! drives the connection live on one worker.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mux::{GoAwayCode, Mux, MuxLimits, ReadOutcome, Role, StreamEvent, StreamId};
use evenkeel_net::budget;
use evenkeel_net::rt::{self, Deadline, Instant, Notify, sleep};
use evenkeel_net::{Buffer, BufferPool, ByteSink, Stream, VirtualStream};
use evenkeel_tunnel_transport::PortHeader;
use evenkeel_types::{IdMap, Reason};

use crate::framing::Framing;
use crate::window_memory::WINDOW_BUDGET;

mod framed_io;
#[cfg(test)]
mod tests;

use framed_io::FramedIo;

/// How often a tunnel that is shutting down checks for remaining streams.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The streams of one connection. Clones share the same tunnel.
#[derive(Clone)]
pub struct Tunnel(Rc<TunnelInner>);

struct TunnelInner {
    mux: RefCell<Mux>,
    /// Wakers of the tasks that wait on each stream.
    wakers: RefCell<IdMap<u32, [Option<Waker>; 3]>>,
    /// Sinks that receive a stream's bytes as they arrive.
    sinks: RefCell<IdMap<u32, Weak<dyn ByteSink>>>,
    /// Our streams from [`Tunnel::open_resumable`] that have not been detached.
    resumable: RefCell<IdMap<u32, ()>>,
    /// See [`Tunnel::accept_resumable`].
    accept_resumable: RefCell<Option<AcceptFn>>,
    /// The task that drives the connection.
    driver: RefCell<Option<Waker>>,
    started_at: Instant,
    /// See [`Tunnel::allow_open_after_go_away`].
    opens_after_go_away: Cell<bool>,
    /// Notified when the peer wants no new streams.
    go_away_received: Notify,
}

type AcceptFn = Box<dyn Fn(Stream)>;

const READER: usize = 0;
const WRITER: usize = 1;
const WATCHER: usize = 2;

impl Tunnel {
    /// For a connection that was just made. Nothing moves until [`Tunnel::drive`] runs.
    pub fn new(role: Role, limits: MuxLimits) -> Self {
        Self(Rc::new(TunnelInner {
            mux: RefCell::new(Mux::new(role, limits, Duration::ZERO).with_budget(&WINDOW_BUDGET)),
            wakers: RefCell::default(),
            sinks: RefCell::default(),
            resumable: RefCell::default(),
            accept_resumable: RefCell::default(),
            driver: RefCell::default(),
            started_at: Instant::now(),
            opens_after_go_away: Cell::new(false),
            go_away_received: Notify::new(),
        }))
    }

    /// Opens a stream, without waiting for the peer.
    ///
    /// # Errors
    /// If the tunnel accepts no more streams.
    pub fn open(&self) -> Result<Stream, Reason> {
        Ok(self.0.stream(self.0.open()?, false))
    }

    /// Opens the transport stream of a resumable stream, in a tunnel that also has plain streams.
    ///
    /// # Errors
    /// If the tunnel accepts no more streams.
    pub fn open_resumable(&self) -> Result<Stream, Reason> {
        let id = self.0.open()?;
        self.0.mux.borrow_mut().mark_resumable(id);
        self.0.resumable.borrow_mut().insert(id.0, ());
        Ok(self.0.stream(id, true))
    }

    /// Whether such a stream is open.
    pub fn has_resumable(&self) -> bool {
        !self.0.resumable.borrow().is_empty()
    }

    /// Fails the reads of those streams, so that they resume elsewhere. Plain streams stay, since
    /// their only chance is that the tunnel recovers.
    pub fn detach_resumable(&self) {
        let mut wakers = self.0.wakers.borrow_mut();
        for id in self.0.resumable.take().into_keys() {
            wakers.remove(&id).into_iter().flatten().flatten().for_each(Waker::wake);
        }
    }

    /// Sets the receiver of the streams that the peer opens with [`Tunnel::open_resumable`].
    pub fn accept_resumable(&self, accept: impl Fn(Stream) + 'static) {
        *self.0.accept_resumable.borrow_mut() = Some(Box::new(accept));
    }

    /// Allows opening streams after the peer's GoAway: the peer accepts them until we send ours.
    pub fn allow_open_after_go_away(&self) {
        self.0.opens_after_go_away.set(true);
    }

    /// While memory is low, limits how far the peer may send ahead of our readers.
    pub fn set_low_memory(&self, is_low_memory: bool) {
        self.0.mux.borrow_mut().set_low_memory(is_low_memory);
    }

    /// How many streams there are.
    pub fn streams(&self) -> usize {
        self.0.mux.borrow().streams()
    }

    /// See [`Mux::is_full`].
    pub(crate) fn is_full(&self) -> bool {
        self.0.mux.borrow().is_full()
    }

    /// See [`Mux::is_idle`].
    pub fn is_idle(&self) -> bool {
        self.0.mux.borrow().is_idle(self.0.started_at.elapsed())
    }

    /// Fails all streams, when there will be no connection to drive.
    pub fn fail(&self) {
        drop(FailOnDrop(Rc::downgrade(&self.0)));
    }

    /// Breaks all streams, and lets [`Tunnel::drive`] return this reason.
    pub fn end(&self, reason: Reason) {
        self.0.mux.borrow_mut().fail(reason);
        self.0.wake_driver();
    }

    /// The round-trip time of the latest acknowledged ping.
    pub fn round_trip(&self) -> Option<Duration> {
        self.0.mux.borrow().round_trip()
    }

    /// See [`Mux::measure_round_trip`]. Call it before [`Tunnel::drive`].
    pub fn measure_round_trip(&self) {
        self.0.mux.borrow_mut().measure_round_trip();
    }

    /// See [`Mux::min_round_trip`].
    pub(crate) fn min_round_trip(&self) -> Option<Duration> {
        self.0.mux.borrow().min_round_trip()
    }

    /// See [`Mux::probe`].
    pub(crate) fn probe(&self) {
        self.0.mux.borrow_mut().set_time(self.0.started_at.elapsed());
        self.0.mux.borrow_mut().probe();
        self.0.wake_driver();
    }

    /// See [`Mux::heartbeat`].
    pub(crate) fn heartbeat(&self) {
        self.0.mux.borrow_mut().heartbeat();
        self.0.wake_driver();
    }

    /// See [`Mux::record_progress`].
    pub(crate) fn record_progress(&self) {
        self.0.mux.borrow_mut().record_progress(self.0.started_at.elapsed());
    }

    /// See [`Mux::release_buffers`].
    pub(crate) fn release_buffers(&self) {
        self.0.mux.borrow_mut().release_buffers();
    }

    /// Sends GoAway: there will be no new streams.
    pub fn go_away(&self, code: GoAwayCode) {
        self.0.mux.borrow_mut().go_away(code);
        self.0.wake_driver();
    }

    /// Waits until the peer wants no new streams.
    pub async fn go_away_received(&self) {
        while !self.0.mux.borrow().is_retired() {
            self.0.go_away_received.notified().await;
        }
    }

    /// Sends GoAway, and waits for the open streams to finish.
    pub async fn shut_down(&self) {
        self.go_away(GoAwayCode::Normal);
        while self.streams() > 0 {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Moves bytes between the connection and the streams until the connection ends, and returns
    /// the reason. `accept` gets the streams that the peer opens. `received`: what the peer has
    /// already sent. If this future is dropped, all streams break.
    pub async fn drive(
        &self,
        connection: &Stream,
        framing: Framing,
        received: Buffer,
        buffers: &BufferPool,
        mut accept: impl FnMut(Stream),
    ) -> Reason {
        let _broken = FailOnDrop(Rc::downgrade(&self.0));
        let mut due = Deadline::after(Duration::ZERO);
        let mut wire = FramedIo::new(connection, framing, received, buffers);
        poll_fn(|cx| {
            rt::store_waker(&mut self.0.driver.borrow_mut(), cx);
            let is_batching = self.0.mux.borrow_mut().should_batch(self.0.started_at.elapsed());
            if is_batching {
                rt::wake_next_turn(cx.waker());
            }
            if let Err(reason) = self.0.exchange(cx, &mut wire, !is_batching, &mut accept) {
                // Still try to send the error to the peer.
                let _ = wire.poll_write(cx, &self.0.mux, self.0.started_at.elapsed());
                return Poll::Ready(reason);
            }
            if self.streams() == 0 {
                wire.shrink();
            }
            loop {
                let now = Instant::now();
                let age = now - self.0.started_at;
                let next = self.0.mux.borrow_mut().poll(age);
                match next {
                    Ok(next) => due.set_from(now, next.saturating_sub(age)),
                    Err(reason) => return Poll::Ready(reason),
                }
                // A ping may have to be sent.
                if !is_batching && self.0.mux.borrow().has_output() && !wire.is_blocked() {
                    cx.waker().wake_by_ref();
                }
                ready!(due.poll_expired(cx));
            }
        })
        .await
    }
}

impl TunnelInner {
    fn open(&self) -> Result<StreamId, Reason> {
        let mut mux = self.mux.borrow_mut();
        if self.opens_after_go_away.get() { mux.open_after_go_away() } else { mux.open() }
    }

    fn stream(self: &Rc<Self>, id: StreamId, is_detachable: bool) -> Stream {
        Stream::from_virtual(Box::new(TunnelStream {
            tunnel: Rc::clone(self),
            id,
            is_detachable,
            resets: Cell::new(false),
            port: Cell::new(None),
        }))
    }

    fn wake_driver(&self) {
        if let Some(driver) = &*self.driver.borrow() {
            driver.wake_by_ref();
        }
    }

    /// Reads and, if `writes` is set, sends, until there is no more progress or the budget is
    /// used up.
    fn exchange(
        self: &Rc<Self>,
        cx: &mut Context<'_>,
        wire: &mut FramedIo<'_>,
        writes: bool,
        mut accept: impl FnMut(Stream),
    ) -> Result<(), Reason> {
        loop {
            let mut has_moved = writes
                && wire.poll_write(cx, &self.mux, self.started_at.elapsed())? == Poll::Ready(true);
            // All that has arrived is read at once, so that the larger windows which it earns share
            // a write.
            while wire.poll_read(cx, |bytes| self.feed(bytes))?.is_ready() {
                self.dispatch_events(&mut accept);
                has_moved = true;
                if budget::is_used_up() {
                    break;
                }
            }
            self.wake_waiting();
            if !has_moved || budget::poll_proceed(cx).is_pending() {
                return Ok(());
            }
        }
    }

    fn feed(&self, bytes: &[u8]) -> Result<(), Reason> {
        self.mux.borrow_mut().feed_with(bytes, self.started_at.elapsed(), |id, bytes| {
            let sink = self.sinks.borrow().get(&id.0).and_then(Weak::upgrade);
            sink.map(|sink| sink.take(bytes)).is_some()
        })
    }

    /// Passes on the streams that the peer has opened, and its GoAway.
    fn dispatch_events(self: &Rc<Self>, mut accept: impl FnMut(Stream)) {
        if self.mux.borrow().is_retired() {
            self.go_away_received.notify_waiters();
        }
        loop {
            let Some(id) = self.mux.borrow_mut().accept() else { break };
            let stream = self.stream(id, false);
            match &*self.accept_resumable.borrow() {
                Some(accept) if self.mux.borrow().is_resumable(id) => accept(stream),
                _ => accept(stream),
            }
        }
    }

    /// Wakes the tasks whose streams have become ready.
    fn wake_waiting(&self) {
        loop {
            let Some(StreamEvent { stream, readable, writable }) =
                self.mux.borrow_mut().next_event()
            else {
                break;
            };
            let mut waiting = self.wakers.borrow_mut();
            let Some(wakers) = waiting.get_mut(&stream.0) else { continue };
            for (slot, is_meant) in
                [(READER, readable), (WRITER, writable), (WATCHER, readable && writable)]
            {
                if let Some(waker) = wakers[slot].take_if(|_| is_meant) {
                    waker.wake();
                }
            }
        }
    }

    fn wait<T>(&self, id: StreamId, slot: usize, cx: &Context<'_>) -> Poll<T> {
        rt::store_waker(&mut self.wakers.borrow_mut().entry(id.0).or_default()[slot], cx);
        Poll::Pending
    }
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").field("streams", &self.streams()).finish_non_exhaustive()
    }
}

/// Fails all streams when the driver is dropped.
struct FailOnDrop(Weak<TunnelInner>);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        if let Some(tunnel) = self.0.upgrade() {
            tunnel.mux.borrow_mut().fail(Reason::TunnelLost);
            tunnel.wake_waiting();
        }
    }
}

/// One stream.
struct TunnelStream {
    tunnel: Rc<TunnelInner>,
    id: StreamId,
    is_detachable: bool,
    resets: Cell<bool>,
    /// From its [`PortHeader`].
    port: Cell<Option<u16>>,
}

impl TunnelStream {
    /// See [`Tunnel::detach_resumable`].
    fn is_detached(&self) -> bool {
        self.is_detachable && !self.tunnel.resumable.borrow().contains_key(&self.id.0)
    }

    /// Wakes the driver if there is output to send.
    fn wake_driver_for_output(&self) {
        if self.tunnel.mux.borrow().has_output() {
            self.tunnel.wake_driver();
        }
    }
}

impl VirtualStream for TunnelStream {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.is_detached() {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }

        let mut mux = self.tunnel.mux.borrow_mut();
        mux.set_time(self.tunnel.started_at.elapsed());
        let read = mux.read(self.id, space);
        drop(mux);
        // The peer may be owed a larger window, or learn only now that there is a stream.
        self.wake_driver_for_output();
        match read {
            Ok(ReadOutcome::Bytes(bytes)) => Poll::Ready(Ok(bytes)),
            Ok(ReadOutcome::End) => Poll::Ready(Ok(0)),
            Ok(ReadOutcome::Empty) => self.tunnel.wait(self.id, READER, cx),
            // A stream that the peer never accepted has ended before it began.
            Err(_) if self.tunnel.mux.borrow().is_unread(self.id) => Poll::Ready(Ok(0)),
            Err(_) => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
        }
    }

    fn set_sink(&self, sink: Weak<dyn ByteSink>) {
        self.tunnel.sinks.borrow_mut().insert(self.id.0, sink);
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut written = 0;
        for slice in slices.iter().filter(|slice| !slice.is_empty()) {
            let taken = self.tunnel.mux.borrow_mut().write(self.id, slice);
            match taken {
                Ok(taken) => written += taken,
                Err(_) if written == 0 => return Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
                Err(_) => break,
            }
            if taken != Ok(slice.len()) {
                break;
            }
        }
        self.wake_driver_for_output();
        let is_full = written == 0 && slices.iter().any(|slice| !slice.is_empty());
        if is_full { self.tunnel.wait(self.id, WRITER, cx) } else { Poll::Ready(Ok(written)) }
    }

    fn poll_write_shared(&self, cx: &mut Context<'_>, bytes: &Bytes) -> Poll<io::Result<usize>> {
        let written = self.tunnel.mux.borrow_mut().write_shared(self.id, bytes);
        self.wake_driver_for_output();
        match written {
            Ok(0) if !bytes.is_empty() => self.tunnel.wait(self.id, WRITER, cx),
            written => Poll::Ready(written.map_err(|_| ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The driver sends it when all tasks that are ready have written.
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tunnel.mux.borrow_mut().finish(self.id);
        self.wake_driver_for_output();
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()> {
        let is_broken = self.is_detached() || self.tunnel.mux.borrow().is_broken(self.id);
        if is_broken { Poll::Ready(()) } else { self.tunnel.wait(self.id, WATCHER, cx) }
    }

    fn is_stale(&self) -> bool {
        self.tunnel.mux.borrow().is_stale(self.id)
    }

    fn reset_on_drop(&self, resets: bool) {
        self.resets.set(resets);
    }

    fn is_tunnelled(&self) -> bool {
        true
    }

    fn is_rejected(&self) -> bool {
        !self.is_detached() && self.tunnel.mux.borrow().is_unread(self.id)
    }

    fn delivered(&self) -> Option<u64> {
        self.tunnel.mux.borrow().is_unread(self.id).then_some(0)
    }

    fn poll_port_header(&self, cx: &mut Context<'_>) -> Poll<Option<u16>> {
        let read = self.tunnel.mux.borrow_mut().read_header(self.id);
        self.wake_driver_for_output();
        let Some(read) = read.transpose() else { return self.tunnel.wait(self.id, READER, cx) };

        self.port.set(read.ok().and_then(PortHeader::read).map(|header| header.0));
        Poll::Ready(self.port.get())
    }

    fn poll_peek(&self, cx: &mut Context<'_>, min: usize, space: &mut [u8]) -> Poll<Option<usize>> {
        let peeked = self.tunnel.mux.borrow_mut().peek(self.id, min, space);
        let Some(peeked) = peeked.transpose() else { return self.tunnel.wait(self.id, READER, cx) };
        Poll::Ready(peeked.ok())
    }

    fn skip_header(&self, length: usize) {
        self.tunnel.mux.borrow_mut().skip_header(self.id, length);
        self.wake_driver_for_output();
    }

    fn requested_port(&self) -> Option<u16> {
        self.port.get()
    }
}

impl Drop for TunnelStream {
    fn drop(&mut self) {
        let mut mux = self.tunnel.mux.borrow_mut();
        if self.resets.get() {
            mux.reset_after_data(self.id);
        } else {
            mux.close(self.id);
        }
        drop(mux);
        self.tunnel.wakers.borrow_mut().remove(&self.id.0);
        self.tunnel.sinks.borrow_mut().remove(&self.id.0);
        if self.is_detachable {
            self.tunnel.resumable.borrow_mut().remove(&self.id.0);
        }
        self.wake_driver_for_output();
    }
}

impl fmt::Debug for TunnelStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TunnelStream").field(&self.id).finish()
    }
}
