//! A client connection that speaks HTTP/2.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_http2::{ErrorCode, Event, PREFACE, Settings, StreamHandle, missing_frame_bytes};
use evenkeel_net::budget::{self, Work};
use evenkeel_net::rt::{Deadline, Instant};
use evenkeel_net::{Buffer, DrainSignal, DrainWatch};
use evenkeel_state::{AdmittedConnection, ListenerView};
use evenkeel_tunnel_transport::websocket;
use evenkeel_types::Reason;

use super::shutdown::{CLOSE_TIMEOUT, DeliveryProgress, close_gracefully};
use super::stream::H2ServerStream;
use super::transport::H2Transport;
use super::window::{self, RecvWindows};
use crate::downstream::client_stream::ClientStream;
use crate::downstream::connection::{self, Connection};
use crate::downstream::request_head::{IncomingRequest, advertised_head_bytes};
use crate::downstream::request_slot::{ClientConnection, RequestSlot, SlotPool};
use crate::downstream::stream_tasks::StreamTasks;
use crate::transport::Transport;

/// How long a client may take to acknowledge our SETTINGS (RFC 9113 §6.5.3).
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);

/// A client connection with all its requests. It replaces the
/// [slot](crate::downstream::request_slot) that holds a single HTTP/1 request.
pub(crate) struct H2ServerConnection<F> {
    driver: Option<ConnectionDriver<F>>,
    /// Makes the future that serves the request of a stream.
    make_future: fn(ClientConnection) -> F,
}

struct ConnectionDriver<F> {
    make_future: fn(ClientConnection) -> F,
    slots: SlotPool,
    admitted: AdmittedConnection,
    transport: Rc<H2Transport>,
    /// Received, but not yet handled.
    incoming: Buffer,
    /// More input may be available without a further wake-up.
    may_read: bool,
    begun: Instant,
    new_requests: Vec<IncomingRequest<StreamHandle>>,
    tasks: StreamTasks<F>,
    window: RecvWindows,
    /// When to check whether the uploads have paused, while they hold grown windows.
    pause_deadline: Option<Deadline>,
    /// The deadline for acknowledging our SETTINGS, until that has happened.
    settings_deadline: Option<Deadline>,
    drain: DrainWatch,
    /// The idle deadline; it only applies while there is no request.
    deadline: Deadline,
    is_idle: bool,
    /// Tracks whether the client is still receiving responses.
    delivery: DeliveryProgress,
    /// Why a GOAWAY was sent, if it was.
    goaway_reason: Option<Reason>,
    /// All requests have ended, and the client has not closed yet.
    closing: Option<Pin<Box<dyn Future<Output = Reason>>>>,
}

/// Why a connection ends.
#[derive(Clone, Copy)]
enum CloseCause {
    /// The client is gone.
    ClientGone(Reason),
    /// The client violated the protocol and gets a GOAWAY with an error code.
    ProtocolError(Reason),
    /// A graceful shutdown has finished: all responses have been sent.
    Drained(Reason),
}

impl<F> H2ServerConnection<F> {
    pub(crate) fn new(make_future: fn(ClientConnection) -> F) -> Self {
        Self { driver: None, make_future }
    }
}

impl<F: Future<Output = ()> + Unpin> RequestSlot for H2ServerConnection<F> {
    fn begin(&mut self, client_conn: Box<ClientConnection>) {
        let ClientConnection { connection, slots } = *client_conn;
        self.driver = ConnectionDriver::new(connection.into_parts(), slots, self.make_future);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Reason>> {
        let Some(driver) = &mut self.driver else { return Poll::Ready(Err(Reason::Internal)) };
        let reason = ready!(driver.poll(cx));
        driver.admitted.set_close_reason(reason);
        self.driver = None;
        Poll::Ready(Err(reason))
    }

    /// Always returns `None`: the connection ends here, too.
    fn end(&mut self) -> Option<Box<ClientConnection>> {
        if let Some(mut driver) = self.driver.take() {
            // There was a panic, perhaps inside the codec, which may panic again when the requests
            // are dropped.
            driver.admitted.counters().panics.add(1);
            driver.count_bytes();
            driver.admitted.set_close_reason(Reason::Internal);
            let _ = catch_unwind(AssertUnwindSafe(|| drop(driver)));
        }
        None
    }
}

impl<F: Future<Output = ()> + Unpin> ConnectionDriver<F> {
    fn new(
        parts: connection::ConnectionParts,
        slots: SlotPool,
        make_future: fn(ClientConnection) -> F,
    ) -> Option<Self> {
        let connection::ConnectionParts { shared, admitted, client, drain } = parts;
        admitted.counters().http2.add(1);
        let (Transport::Http1(stream), mut incoming, deadline) = client.into_parts() else {
            return None;
        };
        incoming.consume(PREFACE.len());
        let settings = settings_for(&admitted.view);
        let tasks = StreamTasks::new(settings.max_handles(), admitted.live.stream_list());
        Some(Self {
            make_future,
            slots,
            window: RecvWindows::new(&shared.window_budget, settings.max_streams.into()),
            pause_deadline: None,
            transport: Rc::new(H2Transport::new(shared, stream, settings)),
            admitted,
            incoming,
            may_read: true,
            begun: Instant::now(),
            new_requests: Vec::new(),
            tasks,
            settings_deadline: Some(Deadline::after(SETTINGS_TIMEOUT)),
            drain,
            deadline,
            is_idle: false,
            delivery: DeliveryProgress::default(),
            goaway_reason: None,
            closing: None,
        })
    }

    fn count_bytes(&self) {
        self.admitted.count_bytes(self.transport.stream.received(), self.transport.stream.sent());
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Reason> {
        self.drain.register_waker(cx);
        let mut polled = Poll::Pending;
        if self.closing.is_none() {
            self.tasks.begin_turn(cx.waker());
            self.transport.attach_output_buffer();
            let waker = self.tasks.connection_waker();
            match self.turn(&mut Context::from_waker(&waker)) {
                Ok(()) => self.tasks.end_turn(),
                Err(stop) => polled = self.stop(stop),
            }
            self.transport.detach_output_buffer();
        }
        if let Some(closing) = &mut self.closing {
            polled = closing.as_mut().poll(cx);
        }
        self.count_bytes();
        polled
    }

    /// Does a fair share of the work that is possible now, and sends the output.
    fn turn(&mut self, cx: &mut Context<'_>) -> Result<(), CloseCause> {
        if self.drain.is_draining() {
            self.go_away(Reason::Draining);
        }
        self.may_read |= self.tasks.take_connection_wake();
        if self.may_read {
            self.read(cx)?;
            self.start_new_requests();
        }
        self.check_settings_timeout(cx)?;
        self.poll_requests();
        if self.admitted.is_used_up() {
            self.go_away(Reason::Finished);
        }
        self.update_windows(cx);
        if self.poll_idle(cx).is_ready() {
            // After a GOAWAY, this timeout means that the client did not close by itself.
            self.goaway_reason.map_or(Ok(()), |reason| Err(CloseCause::ClientGone(reason)))?;
            self.go_away(Reason::IdleTimeout);
        }
        let is_sent = self
            .transport
            .poll_send(cx)
            .map_err(|_| CloseCause::ClientGone(Reason::ClientReset))?
            .is_ready();
        let mut codec = self.transport.codec();
        self.tasks.mark_ready(codec.take_woken());
        let has_room = !codec.is_output_full() && self.window.has_room(codec.unread_bytes());
        if codec.has_turn() || (self.may_read && has_room) {
            self.tasks.request_turn();
        }
        self.goaway_reason
            .filter(|_| is_sent && codec.is_shutdown_complete())
            .map_or(Ok(()), |reason| Err(CloseCause::Drained(reason)))
    }

    /// Handles the frames that have arrived, with up to half of the budget.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<(), CloseCause> {
        let now = self.begun.elapsed();
        while !budget::is_half_used() && !self.must_pause_reading() {
            if let Some(length) = self.handle_frame(now)? {
                self.incoming.consume(length);
                // The stream has counted its bytes.
                budget::spend(Work::Io(0));
                continue;
            }
            let limit = self.read_limit();
            match self.transport.stream.poll_read_at_most(cx, &mut self.incoming, limit) {
                Poll::Ready(Ok(0)) => {
                    return Err(CloseCause::ClientGone(
                        self.goaway_reason.unwrap_or(self.eof_reason()),
                    ));
                }
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(_)) => return Err(CloseCause::ClientGone(Reason::ClientReset)),
                Poll::Pending => {
                    self.may_read = false;
                    break;
                }
            }
        }
        if self.transport.codec().is_near_flood_limit() {
            // A legitimate client continues on a new connection.
            self.go_away(Reason::Finished);
        }
        Ok(())
    }

    /// A read that ends with a frame lets the buffer become empty. Otherwise most frames of an upload
    /// would reach the end of the buffer, and be copied to its start.
    fn read_limit(&self) -> usize {
        match missing_frame_bytes(self.incoming.filled()) {
            Some(missing) if self.transport.stream.has_buffered_reads() => missing,
            _ => usize::MAX,
        }
    }

    /// Whether reading has to wait: for the client to take our output, for memory for its request bodies,
    /// or for cancelled requests to free their handles.
    fn must_pause_reading(&mut self) -> bool {
        let mut codec = self.transport.codec();
        self.tasks.mark_ready(codec.take_woken());
        codec.is_output_full()
            || !self.window.has_room(codec.unread_bytes())
            || (codec.is_out_of_handles()
                && (self.tasks.has_work() || !self.new_requests.is_empty()))
    }

    /// Handles the next frame if all of it is here, and returns its length.
    fn handle_frame(&mut self, now: Duration) -> Result<Option<usize>, CloseCause> {
        let transport = &*self.transport;
        let mut fields = transport.shared.fields.borrow_mut();
        let handled = transport.codec().handle_frame(self.incoming.filled(), now, &mut fields);
        let handled = handled.map_err(|error| {
            transport.log.protocol_error(&transport.stream, self.incoming.filled(), error.code);
            CloseCause::ProtocolError(error.reason)
        });
        let Some((length, event)) = handled? else { return Ok(None) };
        transport.log.received(&transport.stream, self.incoming.filled(), length);
        match event {
            Event::Nothing => {}
            Event::Request(handle, request) => {
                self.admitted.refresh();
                let worker = &self.admitted.worker;
                let max = self.admitted.view.http.settings.max_headers;
                let key = || websocket::key([worker.random(), worker.random()]);
                self.new_requests.push(IncomingRequest::new(
                    &transport.shared.buffers,
                    handle,
                    &request,
                    transport.codec().is_receiving(handle),
                    usize::from(max),
                    key,
                ));
            }
            Event::TooLarge(handle, request) => {
                self.new_requests.push(IncomingRequest::too_large(
                    &transport.shared.buffers,
                    handle,
                    Some(&request),
                ));
            }
            Event::Rejected => self.count_refused_stream(),
            Event::Data(handle, bytes) => transport.recv_buffer(handle).add_data(bytes),
            Event::Trailers(handle, fields) => transport.recv_buffer(handle).add_trailers(fields),
        }
        Ok(Some(length))
    }

    fn count_refused_stream(&self) {
        self.admitted.counters().requests.add(1);
        self.admitted.counters().request_ends.count(Reason::StreamRefused);
    }

    /// Starts the requests that have arrived, except those that were cancelled in the same batch of
    /// frames.
    fn start_new_requests(&mut self) {
        if !self.new_requests.is_empty() && self.admitted.view.is_superseded() {
            // The current configuration does not apply to this connection.
            self.go_away(Reason::Draining);
        }
        let max_streams = self.admitted.view.http.settings.max_streams;
        let mut is_filling_up = false;
        for new_request in self.new_requests.drain(..) {
            let IncomingRequest { handle, rejection, is_lasting, .. } = new_request;
            if self.transport.codec().is_reset(handle) {
                self.transport.release(handle, ErrorCode::Cancel);
                continue;
            }
            let number = self.transport.codec().stream_id(handle);
            let stream = H2ServerStream::new(Rc::clone(&self.transport), new_request, &self.window);
            let shared = Rc::clone(&self.transport.shared);
            let drain = DrainSignal::clone(&self.drain);
            let connection = Connection::for_stream(
                shared,
                self.admitted.clone_for_stream(),
                ClientStream::Http2(stream),
                drain,
                number,
                rejection,
            );
            self.tasks.add(
                handle.index(),
                (self.make_future)(ClientConnection { connection, slots: self.slots.clone() }),
            );
            self.is_idle = false;
            if is_lasting {
                is_filling_up |= self.tasks.mark_lasting(handle.index(), max_streams);
            }
        }
        if is_filling_up {
            self.go_away(Reason::Finished);
        }
    }

    fn check_settings_timeout(&mut self, cx: &mut Context<'_>) -> Result<(), CloseCause> {
        let Some(deadline) = &mut self.settings_deadline else { return Ok(()) };
        let mut codec = self.transport.codec();
        if codec.is_settings_acked() {
            self.settings_deadline = None;
        } else if deadline.poll_expired(cx).is_ready() {
            codec.abort(Some(ErrorCode::SettingsTimeout));
            return Err(CloseCause::ProtocolError(Reason::BadFrame));
        }
        Ok(())
    }

    /// Polls the requests that are queued for send capacity first, then all that were woken.
    fn poll_requests(&mut self) {
        while !budget::is_used_up() {
            let Some(handle) = self.transport.codec().next_turn() else { break };
            self.tasks.poll_one(handle.index());
            self.transport.codec().end_turn();
        }
        self.tasks.mark_ready(self.transport.codec().take_woken());
        self.tasks.poll_within_budget();
    }

    /// Adapts the flow-control windows to the request bodies in progress.
    fn update_windows(&mut self, cx: &mut Context<'_>) {
        if self.window.needs_measuring() {
            let socket = self.transport.stream.transport_socket();
            self.window.measure(|| socket?.tcp_stats()?.min_round_trip, self.begun.elapsed());
        }

        self.window.resize_streams(|size| self.transport.codec().resize_streams(size));
        self.check_pause(cx);

        let mut codec = self.transport.codec();
        if let Some(size) = self.window.reserve(codec.unread_bytes(), cx.waker()) {
            codec.grow_window(size);
        }
    }

    #[inline]
    fn check_pause(&mut self, cx: &mut Context<'_>) {
        while self.window.may_pause() {
            let deadline =
                self.pause_deadline.get_or_insert_with(|| Deadline::after(window::PAUSE_TIME));
            if deadline.poll_expired(cx).is_pending() {
                return;
            }

            deadline.set(window::PAUSE_TIME);
            self.window.check_pause();
        }
    }

    /// Ready if there was no request for too long, and the client is no longer receiving responses.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.tasks.is_empty() {
            return Poll::Pending;
        }
        if !std::mem::replace(&mut self.is_idle, true) {
            let keep_alive = self.admitted.view.http.settings.keep_alive_timeout;
            self.deadline.set(if self.goaway_reason.is_some() {
                CLOSE_TIMEOUT
            } else {
                keep_alive
            });
        }
        loop {
            ready!(self.deadline.poll_expired(cx));
            if !self
                .delivery
                .is_progressing(&self.transport.stream, !self.transport.codec().output().is_empty())
            {
                return Poll::Ready(());
            }
            self.deadline.set(self.admitted.view.http.settings.client_write_timeout());
        }
    }

    /// Starts a graceful shutdown. Requests that the client sends before it sees the GOAWAY are
    /// still served.
    fn go_away(&mut self, reason: Reason) {
        if self.goaway_reason.is_none() {
            self.goaway_reason = Some(reason);
            self.transport.codec().begin_shutdown();
            self.is_idle = false;
            self.tasks.request_turn();
        }
    }

    /// Lets all requests notice that the client is gone, and drops those that do not end. If the
    /// client is still there, it gets the time to receive everything, including the GOAWAY, and to
    /// close.
    fn stop(&mut self, stop: CloseCause) -> Poll<Reason> {
        self.transport.codec().abort(None);
        std::mem::take(&mut self.new_requests).iter().for_each(|_| self.count_refused_stream());
        self.tasks.finish();
        let (reason, timeout) = match stop {
            CloseCause::ClientGone(reason) => return Poll::Ready(reason),
            CloseCause::ProtocolError(reason) => (reason, None),
            CloseCause::Drained(reason) => {
                (reason, Some(self.admitted.view.http.settings.client_write_timeout()))
            }
        };
        let transport = Rc::clone(&self.transport);
        let buffer = self.incoming.take();
        self.closing = Some(Box::pin(async move {
            close_gracefully(&transport, buffer, timeout).await;
            reason
        }));
        Poll::Pending
    }

    fn eof_reason(&self) -> Reason {
        if self.admitted.live.requests.read() > 0 { Reason::Finished } else { Reason::ClientClosed }
    }
}

/// The settings for clients of this listener.
fn settings_for(view: &ListenerView) -> Settings {
    let http = &view.http.settings;
    Settings {
        stream_window: window::INITIAL_STREAM_WINDOW,
        head_bytes: advertised_head_bytes(view),
        // WebSockets need a route that forwards to a pool.
        extended_connect: view
            .routes
            .iter()
            .chain(&view.default)
            .any(|plan| plan.action.pools().next().is_some()),
        max_streams: http.max_streams,
    }
}
