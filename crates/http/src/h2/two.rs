//! A client connection that speaks HTTP/2.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_base::Reason;
use evenkeel_net::rt::Deadline;
use evenkeel_net::{Cork, DrainSignal, DrainWatch, Stream};
use evenkeel_state::Admitted;
use evenkeel_wire::{ErrorCode, websocket};
use h2::RecvStream;
use h2::server::{Handshake, SendResponse};
use http::request::Parts;

use super::call::{Call, Terms};
use super::children::Children;
use super::ends::{is_fault, reason_of};
use super::farewell::{Delivery, FAREWELL, farewell};
use super::flood_guard::FloodGuard;
use super::window::Window;
use super::{heads, offer};
use crate::connection::{self, Connection};
use crate::shared::Shared;
use crate::slot::{Guest, RequestSlot, Slots};

/// How many requests are polled in a row before other connections get their turn.
const POLLED_AT_ONCE: u32 = 32;
/// How long a client may take to acknowledge our SETTINGS (RFC 9113 §6.5.3).
const SETTLING: Duration = Duration::from_secs(10);

/// Requests need one or two polls to end after the client is gone.
const ROUNDS_TO_END: u32 = 4;

type Codec = h2::server::Connection<Cork<FloodGuard>, Bytes>;

/// A client connection with all its requests. It takes the place of a [slot](crate::slot), which has one.
pub(crate) struct Two<F> {
    work: Option<Work<F>>,
    /// Turns a stream, as a connection with one request, into its future.
    child: fn(Guest) -> F,
}

struct Work<F> {
    child: fn(Guest) -> F,
    shared: Rc<Shared>,
    slots: Slots,
    admitted: Admitted,
    cork: Cork<FloodGuard>,
    stage: Stage,
    children: Children<F>,
    /// How many streams the codec has handed over.
    accepted: u32,
    window: Window,
    /// The deadline for acknowledging our SETTINGS, until that has happened.
    settling: Option<Deadline>,
    drain: DrainWatch,
    /// The client has sent more requests than there are seats, and the codec holds the rest.
    is_crowded: bool,
    /// The idle deadline; it only applies while there is no request.
    deadline: Deadline,
    is_idle: bool,
    /// Whether the client is still receiving answers.
    delivery: Delivery,
    /// Why a GOAWAY was sent, if it was.
    leaving: Option<Reason>,
}

enum Stage {
    Opening(Handshake<Cork<FloodGuard>, Bytes>),
    Open(Codec),
    /// Everything was sent, and the client has not closed yet.
    Parting(Pin<Box<dyn Future<Output = ()>>>, Reason),
}

impl<F> Two<F> {
    pub(crate) fn new(child: fn(Guest) -> F) -> Self {
        Self { work: None, child }
    }
}

impl<F: Future<Output = ()> + Unpin> RequestSlot for Two<F> {
    fn begin(&mut self, guest: Box<Guest>) {
        let Guest { connection, slots } = *guest;
        self.work = Some(Work::new(connection.into_parts(), slots, self.child));
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Reason>> {
        let Some(work) = &mut self.work else { return Poll::Ready(Err(Reason::Internal)) };
        let reason = ready!(work.poll(cx));
        work.end(reason);
        self.work = None;
        Poll::Ready(Err(reason))
    }

    /// Always `None`: the connection ends here, too.
    fn end(&mut self) -> Option<Box<Guest>> {
        if let Some(mut work) = self.work.take() {
            // There was a panic, perhaps inside the codec, whose parts then panic again when they are dropped.
            work.admitted.cell().panics.add(1);
            work.end(Reason::Internal);
            let _ = catch_unwind(AssertUnwindSafe(|| drop(work)));
        }
        None
    }
}

impl<F: Future<Output = ()> + Unpin> Work<F> {
    fn new(parts: connection::Parts, slots: Slots, child: fn(Guest) -> F) -> Self {
        let connection::Parts { shared, admitted, client, drain } = parts;
        admitted.cell().http2.add(1);
        let (stream, buffer, deadline) = client.into_parts();
        let cork = Cork::new(stream, buffer, shared.buffers.buffer(), FloodGuard::new());
        let stage = Stage::Opening(offer::builder(&admitted.view).handshake(cork.clone()));
        let window = Window::new(&shared.promises);
        Self {
            child,
            shared,
            slots,
            admitted,
            cork,
            stage,
            children: Children::new(),
            accepted: 0,
            window,
            settling: None,
            drain,
            is_crowded: false,
            deadline,
            is_idle: true,
            delivery: Delivery::default(),
            leaving: None,
        }
    }

    fn end(&mut self, reason: Reason) {
        // The codec refuses streams without telling us; only now is it certain which ones will never come.
        for _ in self.accepted..self.cork.watch().streams() {
            self.admitted.cell().requests.add(1);
            self.admitted.cell().request_ends.count(Reason::StreamRefused);
        }
        self.count();
        self.admitted.ends(reason);
    }

    fn count(&self) {
        self.admitted.passed(self.cork.stream().received(), self.cork.stream().sent());
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Reason> {
        self.drain.wake_me(cx);
        self.children.wake_up(cx.waker());
        let waker = self.children.connection();
        let polled = self.turn(&mut Context::from_waker(&waker));
        self.count();
        self.children.rest();
        polled
    }

    /// Does all work that is possible now, and sends the output.
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<Reason> {
        if self.drain.is_draining() {
            self.leave(Reason::Draining);
        }
        loop {
            if let Stage::Parting(farewell, reason) = &mut self.stage {
                // Wake-ups for requests that are gone have to be consumed, too.
                self.children.poll(u32::MAX);
                self.children.is_rung();
                return farewell.as_mut().poll(cx).map(|()| *reason);
            }
            if let Some(reason) = self.work(cx) {
                self.abandon();
                if is_fault(reason) || self.leaving == Some(reason) {
                    self.part(reason);
                    continue;
                }
                return Poll::Ready(reason);
            }
            if let Poll::Ready(Err(_)) = self.cork.poll_send(cx) {
                self.abandon();
                return Poll::Ready(Reason::ClientReset);
            }
            ready!(self.poll_idle(cx));
            match self.leaving {
                _ if matches!(self.stage, Stage::Opening(_)) => return Poll::Ready(Reason::HeaderTimeout),
                // The client did not close by itself.
                Some(reason) => return Poll::Ready(reason),
                None => self.leave(Reason::IdleTimeout),
            }
        }
    }

    /// Accepts requests and polls them until all are pending. Returns why the connection ends, if it does.
    fn work(&mut self, cx: &mut Context<'_>) -> Option<Reason> {
        let mut left = POLLED_AT_ONCE;
        let mut has_news = self.children.is_rung();
        loop {
            // The codec rings the connection's bell when it has something to do. Each of its polls costs as much as
            // parsing a head, so it gets no other.
            if (has_news || (self.is_crowded && !self.children.is_full()))
                && let Err(reason) = self.accept(cx)
            {
                return Some(reason);
            }
            self.make_room(cx);
            // A client that has just broken a rule is not served any more.
            let polled = if self.cork.watch().fault().is_some() { 0 } else { self.children.poll(left) };
            left -= polled;
            if let Some((reason, code)) = self.fault(cx) {
                self.break_off(code, cx);
                return Some(reason);
            }
            if self.cork.watch().is_strained() {
                // A well-meaning client continues on a new connection.
                self.leave(Reason::Finished);
            }
            if left == 0 {
                cx.waker().wake_by_ref();
                return None;
            }
            has_news = self.children.is_rung();
            if polled == 0 && !has_news {
                return None;
            }
        }
    }

    /// Lets the codec read and write, and starts the requests that have arrived.
    fn accept(&mut self, cx: &mut Context<'_>) -> Result<(), Reason> {
        self.open(cx)?;
        while let Stage::Open(codec) = &mut self.stage {
            self.is_crowded = self.children.is_full();
            let next = if self.is_crowded {
                codec.poll_closed(cx).map(|closed| closed.err().map(Err))
            } else {
                codec.poll_accept(cx)
            };
            let (request, respond) = match next {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(next))) => next,
                Poll::Ready(Some(Err(error))) => return Err(reason_of(&error, self.cork.watch())),
                Poll::Ready(None) => return Err(self.leaving.unwrap_or(self.end_of_all())),
            };
            self.accepted += 1;
            let number = respond.stream_id().as_u32();
            let (head, body) = request.into_parts();
            self.start(number, &head, body, respond);
            if number == self.cork.watch().latest_stream() {
                // There cannot be another one, and the codec was polled until it had nothing more to do.
                break;
            }
        }
        Ok(())
    }

    /// Completes the codec's handshake.
    fn open(&mut self, cx: &mut Context<'_>) -> Result<(), Reason> {
        if let Stage::Opening(handshake) = &mut self.stage
            && let Poll::Ready(opened) = Pin::new(handshake).poll(cx)
        {
            let mut codec = opened.map_err(|error| reason_of(&error, self.cork.watch()))?;
            if self.leaving.is_some() {
                codec.graceful_shutdown();
            }
            self.stage = Stage::Open(codec);
            self.settling = Some(Deadline::after(SETTLING));
            self.is_idle = false;
        }
        Ok(())
    }

    /// What the client did wrong, with the error code to send.
    fn fault(&mut self, cx: &mut Context<'_>) -> Option<(Reason, ErrorCode)> {
        if let Some(fault) = self.cork.watch().fault() {
            return Some((fault.reason, fault.code));
        }
        if self.settling.is_some() && self.cork.watch().is_settled() {
            self.settling = None;
        }
        let is_late = self.settling.as_mut()?.poll_passed(cx).is_ready();
        is_late.then_some((Reason::BadFrame, ErrorCode::SettingsTimeout))
    }

    /// Adapts the flow-control windows to the request bodies in progress.
    fn make_room(&mut self, cx: &Context<'_>) {
        if let Stage::Open(codec) = &mut self.stage {
            // It fails while the client has not acknowledged the previous SETTINGS.
            self.window.resize_streams(|size| {
                let is_set = codec.set_initial_window_size(size).is_ok();
                if is_set {
                    // The codec does not ask to be polled for this.
                    cx.waker().wake_by_ref();
                }
                is_set
            });
            if let Some(size) = self.window.grown(cx.waker()) {
                codec.set_target_window_size(size);
            }
        }
        if self.window.is_recalled(cx.waker()) {
            // The client continues on a new connection, with a small window.
            self.leave(Reason::Finished);
        }
    }

    fn start(&mut self, number: u32, head: &Parts, body: RecvStream, mut respond: SendResponse<Bytes>) {
        if respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
            let watch = self.cork.watch();
            return watch.given_up(watch.received());
        }
        self.admitted.renew();
        if self.admitted.view.is_superseded() {
            // The current configuration does not apply to this connection.
            self.leave(Reason::Draining);
        }
        let drain = DrainSignal::clone(&self.drain);
        let worker = &self.admitted.worker;
        let wants_socket = heads::protocol(head) == Some("websocket");
        let terms = Terms {
            most_fields: usize::from(self.admitted.view.http.settings.max_headers),
            socket: wants_socket.then(|| websocket::key([worker.random(), worker.random()])),
            window: &self.window,
        };
        let (call, fault) = Call::new(&self.shared.buffers, self.cork.clone(), (head, body), respond, &terms);
        let stream = Stream::carried(Box::new(call));
        let shared = Rc::clone(&self.shared);
        let connection = Connection::for_one(shared, self.admitted.share(), stream, drain, number, fault);
        self.children.add((self.child)(Guest { connection, slots: self.slots.clone() }));
    }

    /// Ready if there was no request for too long, and the client is not receiving answers any more.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.children.is_empty() {
            self.is_idle = false;
            return Poll::Pending;
        }
        if !self.is_idle {
            self.is_idle = true;
            let keep_alive = self.admitted.view.http.settings.keep_alive_timeout;
            self.deadline.set(if self.leaving.is_some() { FAREWELL } else { keep_alive });
        }
        loop {
            ready!(self.deadline.poll_passed(cx));
            // The codec counts a stream until all of its answer has been written.
            let has_more = matches!(&self.stage, Stage::Open(codec) if codec.has_streams());
            if !self.delivery.goes_on(self.cork.stream(), has_more) {
                return Poll::Ready(());
            }
            self.deadline.set(self.admitted.view.http.settings.write_timeout);
        }
    }

    /// Starts a graceful shutdown: requests that the client sends before it learns of it are still answered.
    fn leave(&mut self, reason: Reason) {
        if self.leaving.is_some() {
            return;
        }
        self.leaving = Some(reason);
        if let Stage::Open(codec) = &mut self.stage {
            codec.graceful_shutdown();
            self.is_idle = false;
            self.children.connection().wake();
        }
    }

    /// Ends the connection with this error code.
    fn break_off(&mut self, code: ErrorCode, cx: &mut Context<'_>) {
        if let Stage::Open(codec) = &mut self.stage {
            codec.abrupt_shutdown(h2::Reason::from(code as u32));
            // This only writes the GOAWAY; `part` sends it.
            let _ = codec.poll_closed(cx);
        }
    }

    /// Lets all requests notice that the client is gone, and drops those that do not end.
    fn abandon(&mut self) {
        for _ in 0..ROUNDS_TO_END {
            self.children.ring_all();
            self.children.poll(u32::MAX);
        }
        self.children.clear();
    }

    /// Waits for the client to receive everything, including the GOAWAY, and to close.
    fn part(&mut self, reason: Reason) {
        let patience = (!is_fault(reason)).then_some(self.admitted.view.http.settings.write_timeout);
        let farewell = farewell(self.cork.clone(), self.shared.buffers.buffer(), patience);
        self.stage = Stage::Parting(Box::pin(farewell), reason);
    }

    fn end_of_all(&self) -> Reason {
        if self.admitted.live.requests.read() > 0 { Reason::Finished } else { Reason::ClientClosed }
    }
}
