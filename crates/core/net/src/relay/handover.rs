//! Moves a relay to the new process in an upgrade.
//!
//! The relay pauses while it is offered, and continues here unless the new process accepts it. So
//! the sockets never have two users. Half-closes need not be recorded: the end of a stream can be
//! read again, and forwarded again.

use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use evenkeel_types::{HandoverRecord, Reason};
use tokio::sync::OwnedSemaphorePermit;

use super::websocket::WebSocketState;
use super::{Relay, RelayDirection, RelayTimeouts};
use crate::buffer::io_buffer::BufferPool;
use crate::drain::{DrainSignal, DrainWatch, HandoverTarget, PausedRelay};
use crate::rt;
use crate::socket::connected::Socket;
use crate::stream::byte_stream::Stream;

const CLIENT: &str = "client";
const TARGET: &str = "target";
const FRAMES: &str = "relay.frames";
const IDLE_TIMEOUT: &str = "relay.idle_us";
const PROBED_IDLE_TIMEOUT: &str = "relay.probed_idle_us";
const ABORT_ON_CLOSE: &str = "relay.abort_on_close";

/// A relay that has arrived from the old process. The streams continue their byte counts.
#[derive(Debug)]
pub struct ResumedRelay {
    /// The connection from the client.
    pub client: Stream,
    /// The connection to the target.
    pub target: Stream,
    /// See [`PausedRelay::record`].
    pub record: HandoverRecord,
}

impl PausedRelay {
    /// Registers the sockets with this worker.
    pub fn resume(self) -> io::Result<ResumedRelay> {
        let Self { client, target, record } = self;
        let stream = |side, socket| {
            let count = |name| record.get(&format!("{side}.{name}")).unwrap_or(0);
            let socket = Socket::new(socket)?;
            socket.skipped().set(count("skipped") as u16);
            let stream = Stream::from(socket);
            stream.add_bypassed(count("received"), count("sent"));
            io::Result::Ok(stream)
        };
        Ok(ResumedRelay {
            client: stream(CLIENT, client)?,
            target: stream(TARGET, target)?,
            record,
        })
    }
}

impl<'s> Relay<'s> {
    /// Continues where the old process has paused. Removes the buffered bytes from the record.
    pub fn resume(
        client: &'s Stream,
        target: &'s Stream,
        record: &mut HandoverRecord,
        buffers: &BufferPool,
    ) -> Self {
        let [up, mut down] = [CLIENT, TARGET].map(|side| {
            let mut buffer = buffers.buffer();
            if let Some(bytes) = record.take_bytes(&format!("{side}.buffered")) {
                buffer.replace(0, &bytes);
                buffer.release_if_empty();
            }
            RelayDirection::new(buffers, buffer, None, true)
        });
        down.websocket = record.get(FRAMES).map(WebSocketState::new);
        let timeout = RelayTimeouts {
            idle: record.duration(IDLE_TIMEOUT),
            probed_idle: record.duration(PROBED_IDLE_TIMEOUT),
            abort_on_close: record.get(ABORT_ON_CLOSE).unwrap_or_default(),
        };
        Self::new(client, target, up, down, timeout)
    }

    /// Like [`Relay::run`], but in an upgrade a relay between two plain sockets moves to the new
    /// process, and ends here with [`Reason::HandedOver`]. `describe` returns the caller's state.
    pub async fn run_until_moved(
        &mut self,
        drain: &DrainSignal,
        mut progress: impl FnMut(),
        describe: impl FnOnce() -> HandoverRecord,
    ) -> Reason {
        let permit_wait = || PermitWait { drain: drain.clone().watch(), acquiring: None };
        let mut wait = self.is_movable().then(permit_wait);
        let mut describe = Some(describe);
        // One call of `run` serves both rounds, so that it is compiled, and inlined, once.
        loop {
            let waiting = poll_fn(|cx| wait.as_mut().map_or(Poll::Pending, |wait| wait.poll(cx)));
            let _permit = match rt::either(self.run(&mut progress), waiting).await {
                rt::Either::Left(reason) => return reason,
                rt::Either::Right(permit) => permit,
            };
            wait = None;
            // Bytes that were read but not yet written have not been reported.
            progress();
            // Boxed, so that it does not enlarge the state of every connection.
            if let Some(describe) = describe.take()
                && self.failure.is_none()
                && Box::pin(self.offer(drain, describe)).await
            {
                return Reason::HandedOver;
            }
        }
    }

    fn is_movable(&self) -> bool {
        [self.client, self.target].iter().all(|side| side.socket().is_some_and(Socket::is_movable))
    }

    /// Returns whether the new process has accepted the relay.
    async fn offer(
        &mut self,
        drain: &DrainSignal,
        describe: impl FnOnce() -> HandoverRecord,
    ) -> bool {
        let Some(new_process) = drain.handover_target() else { return false };
        let Some(paused) = self.pause(describe()) else { return false };
        // The option that causes a reset belongs to the socket, which both processes have.
        self.client.reset_on_drop(false);
        self.target.reset_on_drop(false);
        self.is_offered = true;
        self.is_offered = new_process.offer_relay(paused).await == Ok(true);
        self.is_offered
    }

    /// A copy of the state; `None` if the relay cannot move, or descriptors have run out.
    fn pause(&mut self, mut record: HandoverRecord) -> Option<PausedRelay> {
        record.set_optional(FRAMES, self.down.websocket.as_ref().map(|state| &state.frames));
        record.set_optional(IDLE_TIMEOUT, self.timeout.idle.map(|idle| idle.as_micros()));
        record.set_optional(
            PROBED_IDLE_TIMEOUT,
            self.timeout.probed_idle.map(|idle| idle.as_micros()),
        );
        record.set(ABORT_ON_CLOSE, self.timeout.abort_on_close);
        let client = pause_side(CLIENT, self.client, &mut self.up, &mut record)?;
        let target = pause_side(TARGET, self.target, &mut self.down, &mut record)?;
        Some(PausedRelay { client, target, record })
    }
}

/// Records a stream and the direction that reads from it, and returns a copy of its socket.
fn pause_side(
    side: &str,
    stream: &Stream,
    direction: &mut RelayDirection,
    record: &mut HandoverRecord,
) -> Option<OwnedFd> {
    let socket = stream.socket().filter(|socket| socket.is_movable())?;
    if let Some(pipe) = &mut direction.pipe {
        pipe.read_into(&mut direction.buffer).ok()?;
    }
    record.set_bytes(&format!("{side}.buffered"), Some(direction.buffer.filled()));
    record.set(&format!("{side}.received"), stream.received());
    record.set(&format!("{side}.sent"), stream.sent());
    record.set(&format!("{side}.skipped"), socket.skipped().get());
    socket.share().ok()
}

/// Waits for an upgrade, and then for a permit to offer a relay.
struct PermitWait {
    drain: DrainWatch,
    acquiring: Option<Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>>>>>,
}

impl PermitWait {
    /// Runs at every wake-up of the relay, so it only tests flags until draining starts.
    #[inline]
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<OwnedSemaphorePermit>> {
        self.drain.register_waker(cx);
        if self.drain.is_draining() { self.poll_permit(cx) } else { Poll::Pending }
    }

    #[cold]
    fn poll_permit(&mut self, cx: &mut Context<'_>) -> Poll<Option<OwnedSemaphorePermit>> {
        if self.acquiring.is_none()
            && let Some(permits) =
                self.drain.handover_target().and_then(HandoverTarget::relay_permits)
        {
            self.acquiring = Some(Box::pin(async { permits.acquire_owned().await.ok() }));
        }
        let Some(acquiring) = &mut self.acquiring else { return Poll::Pending };
        acquiring.as_mut().poll(cx)
    }
}
