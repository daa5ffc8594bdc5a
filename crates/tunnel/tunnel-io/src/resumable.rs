//! A resumable stream between an agent and the node that has the client. It outlives the tunnels
//! and links that carry it.
//!
//! Its user and its transport stream share it behind a private lock, because at an agent the next
//! transport stream may arrive on another worker.

use std::cell::Cell;
use std::convert::Infallible;
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use evenkeel_mux::{ReadOutcome, ResumeState};
use evenkeel_net::{BufferPool, ByteSink, Pooled, Stream, Unconfirmed, VirtualStream, rt};
use evenkeel_tunnel_transport::PortHeader;
use evenkeel_types::Reason;
use parking_lot::{Mutex, MutexGuard};

use crate::window_memory::WINDOW_BUDGET;

/// The first byte on a transport stream.
pub const STREAM_TAG: u8 = b'S';
/// How long a node may offer a stream as new to an agent that has not responded.
pub const OFFER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an agent remembers a stream without a transport stream. Longer than [`OFFER_TIMEOUT`],
/// so that it never serves a stream twice.
pub const RETENTION_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a balancer keeps a long-lived stream whose tunnel has gone silent: for an outage of
/// a minute, and the agent's next attempt to connect.
pub const OUTAGE_TIMEOUT: Duration = Duration::from_secs(90);

/// The header that follows [`STREAM_TAG`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamHeader {
    /// Unique in the cluster.
    pub key: u128,
    /// How many transport streams the stream has used before.
    pub attempt: u32,
    /// Whether the agent may treat an unknown key as a new stream.
    pub may_be_new: bool,
    /// Whether the node supports window frames.
    pub has_window_frames: bool,
}

impl StreamHeader {
    fn write(self, out: &mut Vec<u8>) {
        out.push(STREAM_TAG);
        out.extend_from_slice(&self.key.to_be_bytes());
        out.extend_from_slice(&self.attempt.to_be_bytes());
        out.push(u8::from(self.may_be_new) | (u8::from(self.has_window_frames) << 1));
    }

    /// Parses the bytes that follow [`STREAM_TAG`].
    pub fn read([key @ .., a, b, c, d, flags]: [u8; 21]) -> Self {
        Self {
            key: u128::from_be_bytes(key),
            attempt: u32::from_be_bytes([a, b, c, d]),
            may_be_new: flags & 1 == 1,
            has_window_frames: flags & 2 == 2,
        }
    }
}

/// Why a transport stream is no longer used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DetachReason {
    /// The stream is over.
    Done,
    /// The transport stream ended first.
    Lost,
    /// A newer transport stream has taken over.
    Replaced,
    /// The peer violated the protocol, which breaks the stream.
    Violated(Reason),
}

/// The use of one transport stream.
pub struct Attachment {
    attempt: u32,
    outgoing: PendingOutput,
}

impl fmt::Debug for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Attachment").field(&self.attempt).finish()
    }
}

/// One end of a resumable stream. Clones share the same state.
#[derive(Debug, Clone)]
pub struct ResumableStream(Arc<Mutex<ResumableState>>);

impl Default for ResumableStream {
    fn default() -> Self {
        let resume = ResumeState::with_budget(&WINDOW_BUDGET);
        Self(Arc::new(Mutex::new(ResumableState { resume, ..ResumableState::default() })))
    }
}

#[derive(Debug, Default)]
struct ResumableState {
    resume: ResumeState,
    attempt: Option<u32>,
    /// The user has dropped its stream.
    is_released: bool,
    /// The transport stream has ended, and no other has taken over yet.
    is_detached: bool,
    /// No new transport stream was found in time. This flag stays set, although transport streams
    /// may still attach to notify the peer.
    is_lost: bool,
    /// The user has written since it last read.
    awaits_response: bool,
    /// What reads fail with, if the peer has never responded.
    unconfirmed: Option<Unconfirmed>,
    wakers: [Option<Waker>; 5],
}

const READER: usize = 0;
const WRITER: usize = 1;
const WATCHER: usize = 2;
const TRANSPORT: usize = 3;
const OWNER: usize = 4;

impl ResumableState {
    fn wait<T>(&mut self, slot: usize, cx: &Context<'_>) -> Poll<T> {
        rt::store_waker(&mut self.wakers[slot], cx);
        Poll::Pending
    }

    fn wake(&mut self, slot: impl IntoIterator<Item = usize>) {
        slot.into_iter().filter_map(|slot| self.wakers[slot].take()).for_each(Waker::wake);
    }
}

impl ResumableStream {
    /// The stream for its user; there must be only one.
    pub fn stream(&self) -> Stream {
        Stream::from_virtual(Box::new(UserHandle {
            end: self.clone(),
            resets: Cell::new(false),
            port: Cell::new(None),
        }))
    }

    /// Lets the windows grow, since the peer supports window frames.
    pub fn enable_window_frames(&self) {
        self.lock().resume.enable_window_frames();
    }

    /// Waits until the user has dropped its stream.
    pub async fn released(&self) {
        poll_fn(|cx| {
            let mut state = self.lock();
            if state.is_released { Poll::Ready(()) } else { state.wait(OWNER, cx) }
        })
        .await;
    }

    /// Whether the user has dropped its stream, and the peer has received everything written to it.
    pub fn is_delivered(&self) -> bool {
        self.lock().resume.is_delivered()
    }

    /// Whether the user has written since it last read.
    pub fn awaits_response(&self) -> bool {
        self.lock().awaits_response
    }

    /// Breaks the stream, unless a newer transport stream has attached since this attempt. Returns
    /// whether it did.
    pub fn abandon(&self, attempt: u32) -> bool {
        let mut state = self.lock();
        let is_last = state.attempt <= Some(attempt);
        if is_last {
            state.is_lost = true;
            state.resume.abandon();
            state.wake(READER..=WATCHER);
        }
        is_last
    }

    /// Breaks a stream whose first transport stream is silent. Its user may repeat what it has sent.
    pub fn abandon_unconfirmed(&self, cause: Unconfirmed) {
        self.lock().unconfirmed = Some(cause);
        self.abandon(0);
    }

    /// Ends a stream whose first transport stream was rejected, so that its user may retry elsewhere.
    pub fn reject(&self) {
        let mut state = self.lock();
        state.resume.reject();
        state.wake(READER..=WATCHER);
    }

    /// Moves frames between the stream and a transport stream, sending `header` first.
    pub async fn run_on(
        &self,
        transport: &Stream,
        attempt: u32,
        header: Option<StreamHeader>,
        buffers: &BufferPool,
    ) -> DetachReason {
        let Some(attachment) = self.attach_to(transport, attempt, header, buffers) else {
            return DetachReason::Replaced;
        };
        self.run_attached(transport, attachment, buffers, drop).await
    }

    /// The first step of [`run_on`](Self::run_on); `None` if a later attempt is attached.
    pub fn attach_to(
        &self,
        transport: &Stream,
        attempt: u32,
        header: Option<StreamHeader>,
        buffers: &BufferPool,
    ) -> Option<Attachment> {
        transport.reset_on_drop(true);
        if !self.attach(attempt) {
            return None;
        }

        let mut outgoing = PendingOutput::default();
        if let Some(header) = header {
            let first = outgoing.frames.insert(buffers.byte_vec());
            header.write(first);
            let mut state = self.lock();
            outgoing.data = state.resume.flush_vectored(first).unwrap_or_default();
            state.wake([WRITER]);
        }
        Some(Attachment { attempt, outgoing })
    }

    /// Sends frames until it is dropped, and reads nothing, so that the caller can.
    pub async fn send_only(
        &self,
        transport: &Stream,
        attachment: &mut Attachment,
        buffers: &BufferPool,
    ) -> Infallible {
        poll_fn(|cx| {
            let mut state = self.lock();
            let unsent = state.resume.unsent_bytes();
            // The next read or write shows an error again.
            let _ = attachment.outgoing.poll_send(cx, &mut state.resume, transport, buffers);
            if state.resume.unsent_bytes() < unsent {
                state.wake([WRITER]);
            }
            state.wait(TRANSPORT, cx)
        })
        .await
    }

    /// The second step of [`run_on`](Self::run_on). Calls `on_unacked` with the number of
    /// unacknowledged bytes whenever it may have changed.
    pub fn run_attached(
        &self,
        transport: &Stream,
        attachment: Attachment,
        buffers: &BufferPool,
        mut on_unacked: impl FnMut(usize),
    ) -> impl Future<Output = DetachReason> {
        let Attachment { attempt, mut outgoing } = attachment;
        let mut incoming = buffers.buffer();
        let sink = Rc::new(TransportSink {
            end: self.clone(),
            attempt,
            diverted: Cell::new(0),
            error: Cell::new(None),
        });
        transport.divert(Rc::<TransportSink>::downgrade(&sink));
        poll_fn(move |cx| {
            transport.add_bypassed(sink.diverted.take(), 0);
            let mut state = self.lock();
            if state.attempt != Some(attempt) {
                return Poll::Ready(DetachReason::Replaced);
            }
            // The peer sends no more than our reader has room for, so reading never has to pause.
            let mut has_ended = false;
            while !has_ended && sink.error.get().is_none() {
                let source = |bytes: &[u8]| sink.feed(&mut state, bytes);
                let Poll::Ready(read) = transport.poll_read_with(cx, &mut incoming, source) else {
                    break;
                };
                has_ended = !matches!(read, Ok(1..));
            }
            if let Some(reason) = sink.error.get() {
                return Poll::Ready(DetachReason::Violated(reason));
            }
            on_unacked(state.resume.unacked_bytes());
            let unsent = state.resume.unsent_bytes();
            let sent = outgoing.poll_send(cx, &mut state.resume, transport, buffers);
            if state.resume.unsent_bytes() < unsent {
                state.wake([WRITER]);
            }
            match sent {
                Poll::Ready(_) if state.resume.is_done() => {
                    transport.reset_on_drop(false);
                    Poll::Ready(DetachReason::Done)
                }
                Poll::Ready(Ok(())) | Poll::Pending if !has_ended => state.wait(TRANSPORT, cx),
                _ => {
                    state.is_detached = true;
                    Poll::Ready(DetachReason::Lost)
                }
            }
        })
    }

    /// Transport streams may arrive out of order; only a later attempt is attached.
    fn attach(&self, attempt: u32) -> bool {
        let mut state = self.lock();
        let is_later = state.attempt < Some(attempt);
        if is_later {
            (state.attempt, state.is_detached) = (Some(attempt), false);
            state.resume.attach();
            state.wake([TRANSPORT]);
        }
        is_later
    }

    fn lock(&self) -> MutexGuard<'_, ResumableState> {
        self.0.lock()
    }
}

/// Receives the bytes of one transport stream.
struct TransportSink {
    end: ResumableStream,
    attempt: u32,
    /// Bytes received directly that have not been added to the transport stream's counter yet.
    diverted: Cell<usize>,
    error: Cell<Option<Reason>>,
}

impl TransportSink {
    fn feed(&self, state: &mut ResumableState, bytes: &[u8]) {
        if let Err(reason) = state.resume.feed(bytes) {
            state.resume.abandon();
            self.error.set(Some(reason));
        }
        state.wake(READER..=WATCHER);
    }
}

impl ByteSink for TransportSink {
    fn take(&self, bytes: &[u8]) {
        self.diverted.set(self.diverted.get() + bytes.len());
        let mut state = self.end.lock();
        // A newer transport stream may have taken over on another worker before our task has
        // noticed.
        if state.attempt == Some(self.attempt) {
            self.feed(&mut state, bytes);
            state.wake([TRANSPORT]);
        }
    }
}

/// Flushed output that the transport stream has not accepted yet.
#[derive(Default)]
struct PendingOutput {
    frames: Option<Pooled<Vec<u8>>>,
    /// Payload that follows `frames`.
    data: Bytes,
}

impl PendingOutput {
    /// Ready when there is nothing more to send.
    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        resume: &mut ResumeState,
        transport: &Stream,
        buffers: &BufferPool,
    ) -> Poll<io::Result<()>> {
        loop {
            if let Some(frames) = self.frames.as_mut().filter(|frames| !frames.is_empty()) {
                let sent = ready!(transport.poll_write(cx, &[IoSlice::new(frames)]))?;
                frames.drain(..sent);
            } else if !self.data.is_empty() {
                let sent = ready!(transport.poll_write_shared(cx, &self.data))?;
                self.data.advance(sent);
            } else if resume.has_output() {
                let frames = self.frames.get_or_insert_with(|| buffers.byte_vec());
                self.data = resume.flush_vectored(frames).unwrap_or_default();
            } else {
                // Most streams are idle most of the time.
                *self = Self::default();
                return Poll::Ready(Ok(()));
            }
        }
    }
}

#[derive(Debug)]
struct UserHandle {
    end: ResumableStream,
    resets: Cell<bool>,
    /// From its [`PortHeader`].
    port: Cell<Option<u16>>,
}

impl UserHandle {
    fn with<T>(&self, act: impl FnOnce(&mut ResumableState) -> T) -> T {
        let mut state = self.end.lock();
        let result = act(&mut state);
        if state.resume.has_output() {
            state.wake([TRANSPORT]);
        }
        result
    }
}

impl VirtualStream for UserHandle {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.with(|state| match state.resume.read(space) {
            Ok(ReadOutcome::Bytes(count)) => {
                state.awaits_response = false;
                Poll::Ready(Ok(count))
            }
            Ok(ReadOutcome::End) => Poll::Ready(Ok(0)),
            Ok(ReadOutcome::Empty) => state.wait(READER, cx),
            Err(_) => Poll::Ready(Err(match state.unconfirmed {
                Some(cause) => io::Error::other(cause),
                None => ErrorKind::ConnectionReset.into(),
            })),
        })
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.with(|state| {
            state.awaits_response = true;
            let mut written = 0;
            for slice in slices {
                let Ok(taken) = state.resume.write(slice) else {
                    return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
                };
                written += taken;
                if taken < slice.len() {
                    break;
                }
            }
            let is_full = written == 0 && slices.iter().any(|slice| !slice.is_empty());
            if is_full { state.wait(WRITER, cx) } else { Poll::Ready(Ok(written)) }
        })
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|state| state.resume.finish());
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.with(
            |state| {
                if state.resume.is_broken() { Poll::Ready(()) } else { state.wait(WATCHER, cx) }
            },
        )
    }

    fn is_stale(&self) -> bool {
        let state = self.end.lock();
        state.is_detached || state.resume.is_readable()
    }

    fn is_lost(&self) -> bool {
        self.end.lock().is_lost
    }

    fn reset_on_drop(&self, resets: bool) {
        self.resets.set(resets);
    }

    fn is_tunnelled(&self) -> bool {
        true
    }

    fn is_rejected(&self) -> bool {
        self.end.lock().resume.is_unread()
    }

    fn delivered(&self) -> Option<u64> {
        self.end.lock().resume.is_unread().then_some(0)
    }

    fn poll_port_header(&self, cx: &mut Context<'_>) -> Poll<Option<u16>> {
        self.with(|state| {
            let read = state.resume.read_header();
            let Some(read) = read.transpose() else { return state.wait(READER, cx) };

            self.port.set(read.ok().and_then(PortHeader::read).map(|header| header.0));
            Poll::Ready(self.port.get())
        })
    }

    fn poll_peek(&self, cx: &mut Context<'_>, min: usize, space: &mut [u8]) -> Poll<Option<usize>> {
        self.with(|state| match state.resume.peek(min, space).transpose() {
            Some(peeked) => Poll::Ready(peeked.ok()),
            None => state.wait(READER, cx),
        })
    }

    fn skip_header(&self, length: usize) {
        self.with(|state| state.resume.skip_header(length));
    }

    fn requested_port(&self) -> Option<u16> {
        self.port.get()
    }
}

impl Drop for UserHandle {
    fn drop(&mut self) {
        self.with(|state| {
            state.resume.close(self.resets.get());
            state.is_released = true;
            state.wake([OWNER]);
        });
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_mux::{MuxLimits, Role};
    use evenkeel_net::DuplexStream;

    use super::*;
    use crate::driver::Tunnel;
    use crate::framing::Framing;

    fn pair() -> (Stream, Stream) {
        let (one, other) = DuplexStream::pair();
        (Stream::from_virtual(Box::new(one)), Stream::from_virtual(Box::new(other)))
    }

    /// Gives `test` both ends of a stream of a tunnel.
    async fn through_a_tunnel<T>(
        buffers: &BufferPool,
        test: impl AsyncFnOnce(Stream, Stream) -> T,
    ) -> T {
        let (one, other) = pair();
        let node = Tunnel::new(Role::Server, MuxLimits::default());
        let agent = Tunnel::new(Role::Client, MuxLimits { accepted: 1, ..MuxLimits::default() });
        let (arrive, mut arrived) = rt::mpsc::channel::<Stream>(1);
        let accept = |stream: Stream| arrive.try_send(stream).unwrap();
        let driving = rt::either(
            node.drive(&one, Framing::none(), buffers.buffer(), buffers, drop),
            agent.drive(&other, Framing::none(), buffers.buffer(), buffers, accept),
        );
        let testing = async {
            let near = node.open().unwrap();
            // The peer learns of a stream once it is first polled.
            let _ = near.poll_read(&mut Context::from_waker(Waker::noop()), &mut buffers.buffer());
            test(near, arrived.recv().await.unwrap()).await
        };
        let rt::Either::Right(result) = rt::either(driving, testing).await else {
            panic!("the tunnel ended")
        };
        result
    }

    /// Sends `text` over the first transport stream, and returns what is received from the second.
    async fn pass(text: &[u8], near: Stream, far: Stream, buffers: &BufferPool) -> Vec<u8> {
        let sender = ResumableStream::default();
        let receiver = ResumableStream::default();
        let writer = sender.stream();
        let reader = receiver.stream();
        let mut unsent = text.to_vec();
        let mut space = buffers.buffer();
        let mut read = Vec::new();
        let carrying = rt::either(
            sender.run_on(&near, 0, None, buffers),
            receiver.run_on(&far, 0, None, buffers),
        );
        let using = poll_fn(|cx| {
            let _ = writer.poll_send(cx, &mut unsent);
            while let Poll::Ready(Ok(1..)) = reader.poll_read(cx, &mut space) {
                read.extend_from_slice(space.filled());
                space.consume(usize::MAX);
            }
            if read.len() < text.len() { Poll::Pending } else { Poll::Ready(()) }
        });
        rt::either(carrying, using).await;
        read
    }

    #[test]
    fn large_body_survives_partial_frame_writes() {
        rt::run_worker(async {
            let text: Vec<u8> = (0..1_000_000_usize).map(|at| (at % 251) as u8).collect();
            let buffers = BufferPool::default();
            let (near, far) = pair();
            assert!(pass(&text, near, far, &buffers).await == text, "between workers");

            let passed = through_a_tunnel(&buffers, async |near, far| {
                pass(&text, near, far, &buffers).await
            });
            assert!(passed.await == text, "through a tunnel");
        })
        .unwrap();
    }

    #[test]
    fn invalid_frame_from_the_tunnel_is_counted_and_ends_the_stream() {
        rt::run_worker(async {
            let buffers = BufferPool::default();
            through_a_tunnel(&buffers, async |near, far| {
                let end = ResumableStream::default();
                let mut lie = b"A\0\0\0\0\0\0\0\x01".to_vec();
                assert!(poll_fn(|cx| far.poll_send(cx, &mut lie)).await.is_ok());
                assert_eq!(
                    end.run_on(&near, 0, None, &buffers).await,
                    DetachReason::Violated(Reason::BadOffset)
                );
                assert_eq!(near.received(), 9);
                assert!(end.lock().resume.is_broken());
            })
            .await;
        })
        .unwrap();
    }

    #[test]
    fn ignores_bytes_from_a_replaced_transport() {
        let end = ResumableStream::default();
        let sink = TransportSink {
            end: end.clone(),
            attempt: 0,
            diverted: Cell::new(0),
            error: Cell::new(None),
        };
        assert!(end.attach(0));
        sink.take(b"D\0\0\0\0\0\0\0\x02a");
        assert!(end.attach(1));
        sink.take(b"bD\0\0\0\0\0\0\0\x01c");
        assert_eq!(
            (end.lock().resume.read(&mut [0; 9]), sink.error.get()),
            (Ok(ReadOutcome::Bytes(1)), None)
        );
    }
}
