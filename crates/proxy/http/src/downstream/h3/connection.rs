//! A client connection that speaks HTTP/3.
//!
//! One task does all its work, in turns: it handles QUIC's events, polls the requests that they
//! concern, and then sends. Responses that are ready together therefore share datagrams.
//!
//! ```text
//! new stream ──head complete──▶ request ──ends early──▶ closing stream
//!     └──malformed, too slow, or after GOAWAY──▶ reset
//! ```
//!
//! Heads can arrive in any order and in pieces, so a new stream gets no handle and no future until its
//! head is complete.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};

use evenkeel_http2::Priority;
use evenkeel_http3::{self as h3, Code, Error, STREAM_STEP, Session};
use evenkeel_net::budget;
use evenkeel_net::quic::{INITIAL_RECEIVE_WINDOW, QuicConnection, QuicEvent, UnackedBytes};
use evenkeel_net::rt::{Deadline, Instant};
use evenkeel_net::{DrainSignal, DrainWatch};
use evenkeel_state::AdmittedConnection;
use evenkeel_types::Reason;

use super::lifetime::{Action, Activity, Lifetime};
use super::send_window::SendWindow;
use super::stream::{H3Stream, Receiver};
use super::transport::H3Transport;
use super::window::WindowUsage;
use crate::downstream::client_stream::ClientStream;
use crate::downstream::connection::Connection;
use crate::downstream::request_head::{IncomingRequest, advertised_head_bytes};
use crate::downstream::request_slot::{ClientConnection, SlotPool};
use crate::downstream::stream_tasks::StreamTasks;
use crate::window_budget::Reservation;
use crate::worker_context::WorkerContext;

/// The highest ID of a request stream.
const LAST_STREAM: u64 = (1 << 62) - 4;

/// A request whose head is not complete.
struct NewStream {
    id: u64,
    receiver: Receiver,
    due: Instant,
    has_input: bool,
}

pub(crate) struct H3Connection<F> {
    make_future: fn(ClientConnection) -> F,
    slots: SlotPool,
    admitted: AdmittedConnection,
    transport: Rc<H3Transport>,
    tasks: StreamTasks<F>,
    max_handles: usize,
    new_streams: Vec<NewStream>,
    /// The ID of the next request stream, and the first one to reject.
    next_stream: u64,
    stream_limit: u64,
    control_stream: Option<u64>,
    /// What waits to be sent on it.
    control_output: Vec<u8>,
    /// QPACK's encoder stream, once the dynamic table has an entry.
    encoder_stream: Option<u64>,
    /// The drains of the listener and of the socket.
    drains: [DrainWatch; 2],
    lifetime: Lifetime,
    deadline: Deadline,
    begun: Instant,
    /// What it has added to its receive window.
    reservation: Reservation,
}

impl<F: Future<Output = ()> + Unpin> H3Connection<F> {
    pub(crate) fn new(
        shared: Rc<WorkerContext>,
        slots: SlotPool,
        admitted: AdmittedConnection,
        quic: QuicConnection,
        drains: [DrainSignal; 2],
        make_future: fn(ClientConnection) -> F,
    ) -> Self {
        admitted.counters().http3.add(1);
        let settings = &admitted.view.http.settings;
        let session =
            Session::new(advertised_head_bytes(&admitted.view) as usize, settings.max_streams);
        // A cancelled request may still be ending when the client opens the next stream.
        let max_handles = 2 * usize::from(settings.max_streams);
        let begun = Instant::now();
        Self {
            make_future,
            slots,
            tasks: StreamTasks::new(max_handles, admitted.live.stream_list()),
            max_handles,
            new_streams: Vec::new(),
            next_stream: 0,
            stream_limit: LAST_STREAM,
            control_stream: None,
            control_output: session.preface(),
            encoder_stream: None,
            drains: drains.map(DrainSignal::watch),
            lifetime: Lifetime::new(begun),
            deadline: Deadline::after(settings.keep_alive_timeout),
            begun,
            reservation: Reservation::new(&shared.window_budget),
            transport: Rc::new(H3Transport {
                send_window: RefCell::new(SendWindow::new(&shared.window_budget)),
                send_order: RefCell::default(),
                shared,
                quic,
                session: RefCell::new(session),
                error: Cell::new(None),
                upload_shares: Cell::new(0),
                unacked: UnackedBytes::default(),
                closing: RefCell::default(),
            }),
            admitted,
        }
    }

    pub(crate) async fn serve(mut self) {
        let Error { code, reason } = poll_fn(|cx| self.poll(cx)).await;
        self.transport.quic.close(code as u32);
        self.tasks.finish();
        self.admitted.set_close_reason(reason);

        // The client's permit and window are released before the close has been repeated.
        let transport = Rc::clone(&self.transport);
        drop(self);
        transport.quic.linger().await;
    }

    /// Ready with why the connection ends, and the code to close it with.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.drains.iter_mut().for_each(|drain| drain.register_waker(cx));
        self.tasks.begin_turn(cx.waker());
        self.transport.quic.begin_turn(cx);

        let result = self.turn(cx);
        if result.is_ok() {
            self.transport.quic.end_turn(cx);
            self.tasks.end_turn();
        }

        let (received, sent) = self.transport.quic.traffic();
        self.admitted.count_bytes(received, sent);
        result.err().map_or(Poll::Pending, Poll::Ready)
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        let now = Instant::now();
        self.transport.session.borrow_mut().handle_time(now - self.begun);

        self.accept_streams(now)?;
        while let Some(event) = self.transport.quic.next_event() {
            match event {
                QuicEvent::Stream(id) => self.handle_stream_event(id)?,
                QuicEvent::Writable(id) => self.handle_writable(id),
                QuicEvent::Closed(reason) => return Err(Error { code: Code::NoError, reason }),
            }
        }

        let mut new_streams = std::mem::take(&mut self.new_streams);
        new_streams.retain_mut(|stream| self.poll_new_stream(stream, now).is_pending());
        self.new_streams = new_streams;

        self.poll_requests();
        self.transport.error.get().map_or(Ok(()), Err)?;
        let closing_due = self.poll_closing_streams(now);
        self.transport.update_send_window(now - self.begun);
        if self.transport.has_turn() {
            self.tasks.request_turn();
        }

        self.update_window(cx);
        self.advance_lifetime(cx, now, closing_due)?;

        let quic = &self.transport.quic;
        send_critical(quic, &mut self.control_stream, &mut self.control_output)?;
        let table = &mut self.transport.session.borrow_mut().table;
        send_critical(quic, &mut self.encoder_stream, &mut table.output)
    }

    fn accept_streams(&mut self, now: Instant) -> Result<(), Error> {
        while let Some(id) = self.transport.quic.accept() {
            if !id.is_multiple_of(STREAM_STEP) {
                self.read_unidirectional(id)?;
            } else if id >= self.stream_limit {
                // This code tells the client that it may repeat the request (RFC 9114 §5.2).
                self.reject(id, Code::RequestRejected.into());
            } else {
                self.next_stream = id + STREAM_STEP;
                let due = now + self.admitted.view.http.settings.header_timeout;
                self.new_streams.push(NewStream {
                    id,
                    receiver: Receiver::default(),
                    due,
                    has_input: true,
                });
                self.lifetime.handle_activity(now, Activity::Requests);
            }
        }
        Ok(())
    }

    fn handle_stream_event(&mut self, id: u64) -> Result<(), Error> {
        if self.critical_streams().any(|critical| critical == id) {
            return if self.transport.quic.is_stopped(id) {
                Err(Code::ClosedCriticalStream.into())
            } else {
                Ok(())
            };
        }
        if !id.is_multiple_of(STREAM_STEP) {
            return self.read_unidirectional(id);
        }

        match self.new_streams.iter_mut().find(|stream| stream.id == id) {
            Some(stream) => stream.has_input = true,
            None => self.tasks.mark_ready(self.transport.scheduler().handle_of(id)),
        }
        Ok(())
    }

    /// If the client's window for the connection was full, all responses get this event at once. They
    /// queue, so that the first one does not take all the new credit.
    fn handle_writable(&self, id: u64) {
        let mut scheduler = self.transport.scheduler();
        if let Some(handle) = scheduler.handle_of(id) {
            scheduler.enqueue(handle);
        }
    }

    fn read_unidirectional(&self, id: u64) -> Result<(), Error> {
        let transport = &self.transport;
        let session = &mut transport.session.borrow_mut();
        let is_known = session.read_unidirectional(id, &mut transport.input(id, &mut None))?;

        // A stream of an unknown type must not close the connection (RFC 9114 §6.2).
        if !is_known {
            transport.quic.stop(id, Code::StreamCreation as u32);
        }
        Ok(())
    }

    /// Ready once its request has started or was rejected.
    fn poll_new_stream(&mut self, stream: &mut NewStream, now: Instant) -> Poll<()> {
        let polled =
            if std::mem::take(&mut stream.has_input) { self.read_head(stream) } else { Ok(None) };

        match polled {
            Ok(Some(incoming)) => {
                self.start(stream.id, incoming, std::mem::take(&mut stream.receiver));
            }
            Ok(None) if now < stream.due => return Poll::Pending,
            Ok(None) => self.reject(
                stream.id,
                Error { code: Code::RequestIncomplete, reason: Reason::HeaderTimeout },
            ),
            Err(error) => self.reject(stream.id, error),
        }
        Poll::Ready(())
    }

    fn read_head(
        &mut self,
        stream: &mut NewStream,
    ) -> Result<Option<IncomingRequest<usize>>, Error> {
        let transport = &*self.transport;
        if transport.quic.is_stopped(stream.id) {
            return Err(Code::RequestCancelled.into());
        }

        let Receiver { reader, end } = &mut stream.receiver;
        let session = &mut transport.session.borrow_mut();
        let input = &mut transport.input(stream.id, end);
        if reader.poll_head(input, session)?.is_pending() {
            return Ok(None);
        }

        let handle = session.scheduler.free_handle();
        if handle >= self.max_handles {
            return Err(Code::RequestRejected.into());
        }

        let buffers = &transport.shared.buffers;
        let mut fields = transport.shared.fields.borrow_mut();
        let Some(request) = reader.head(&mut fields, session)? else {
            session.scheduler.open(handle, stream.id, Priority::UNSIGNALLED);
            return Ok(Some(IncomingRequest::too_large(buffers, handle, None)));
        };

        // The end of the stream may come in a later packet. These methods should not reach a target
        // with a chunked body just because of that.
        let is_bodiless = matches!(request.method, b"GET" | b"HEAD" | b"DELETE" | b"OPTIONS")
            && reader.declared_length().is_none();
        if reader.poll_next_frame(input, session)?.is_pending() && is_bodiless {
            return Ok(None);
        }

        session.scheduler.open(handle, stream.id, request.priority);
        self.admitted.refresh();
        let max = self.admitted.view.http.settings.max_headers.into();
        Ok(Some(IncomingRequest::new(
            buffers,
            handle,
            &request,
            reader.has_more(),
            max,
            String::new,
        )))
    }

    fn start(&mut self, id: u64, incoming: IncomingRequest<usize>, receiver: Receiver) {
        let IncomingRequest { handle, rejection, is_lasting, .. } = incoming;

        let connection = Connection::for_stream(
            Rc::clone(&self.transport.shared),
            self.admitted.clone_for_stream(),
            ClientStream::Http3(H3Stream::new(Rc::clone(&self.transport), id, incoming, receiver)),
            DrainSignal::clone(&self.drains[0]),
            u32::try_from(id / STREAM_STEP + 1).unwrap_or(u32::MAX),
            rejection,
        );

        self.tasks.add(
            handle,
            (self.make_future)(ClientConnection { connection, slots: self.slots.clone() }),
        );

        let max_streams = self.admitted.view.http.settings.max_streams;
        if is_lasting && self.tasks.mark_lasting(handle, max_streams) {
            self.lifetime.go_away(Reason::Finished);
        }
    }

    fn reject(&self, id: u64, error: Error) {
        self.admitted.counters().requests.add(1);
        self.admitted.counters().request_ends.count(error.reason);
        self.transport.fail(id, error);
    }

    /// Polls the requests whose turn it is to send, then all that were woken.
    fn poll_requests(&mut self) {
        while !budget::is_used_up() && self.transport.has_turn() {
            let Some(handle) = self.transport.scheduler().next_turn() else { break };
            self.tasks.poll_one(handle);
            self.transport.scheduler().end_turn();
        }

        self.tasks.poll_within_budget();
    }

    /// Returns when one of those that remain must be polled again.
    fn poll_closing_streams(&self, now: Instant) -> Option<Instant> {
        let mut earliest = None;
        self.transport.closing.borrow_mut().retain_mut(|stream| {
            let due = stream.poll(&self.transport.quic, now);
            earliest = earliest.into_iter().chain(due).min();
            due.is_some()
        });
        earliest
    }

    fn update_window(&mut self, cx: &Context<'_>) {
        let quic = &self.transport.quic;
        let shares = self.transport.upload_shares.get();
        let (received, _) = quic.traffic();
        let usage = WindowUsage { shares, received, read: quic.bytes_read() };

        let mut grown = self.reservation.grow_to(usage.wanted(), cx.waker());
        if usage.may_deadlock(self.reservation.bytes(), quic.stream_window()) {
            grown = self.reservation.exceed_budget(usage.wanted()).or(grown);
        }
        if let Some(reserved) = grown {
            quic.set_receive_window(INITIAL_RECEIVE_WINDOW + reserved);
        }

        if self.reservation.is_reclaimed(shares > 0, cx.waker()) {
            // The client continues on a new connection, with a small window.
            self.lifetime.go_away(Reason::Finished);
        }
    }

    /// Tells the lifetime what is going on, and whether the client should reconnect.
    fn update_lifetime(&mut self, now: Instant) {
        let quic = &self.transport.quic;
        if self.drains.iter().any(|drain| drain.is_draining()) || self.admitted.view.is_superseded()
        {
            self.lifetime.go_away(Reason::Draining);
        } else if self.transport.session.borrow().is_near_flood_limit()
            || self.admitted.is_used_up()
        {
            // A legitimate client continues on a new connection.
            self.lifetime.go_away(Reason::Finished);
        }

        let has_closing = !self.transport.closing.borrow().is_empty();
        let activity = if !self.tasks.is_empty() || !self.new_streams.is_empty() || has_closing {
            Activity::Requests
        } else if quic.sending_streams() > self.critical_streams().count() {
            Activity::Delivery
        } else {
            Activity::Idle
        };
        self.lifetime.handle_activity(now, activity);
    }

    /// Sends the PING or GOAWAY that is due, and sets the timer. An error closes the connection.
    fn advance_lifetime(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        closing_due: Option<Instant>,
    ) -> Result<(), Error> {
        self.update_lifetime(now);

        let quic = &self.transport.quic;
        let due = loop {
            match self.lifetime.poll(
                now,
                self.admitted.view.http.settings.keep_alive_timeout,
                quic.rtt(),
            ) {
                Action::Ping => quic.ping(),
                Action::Announce => h3::write_goaway(&mut self.control_output, LAST_STREAM),
                Action::Limit => {
                    self.stream_limit = self.next_stream;
                    h3::write_goaway(&mut self.control_output, self.stream_limit);
                }
                Action::Close(reason) => return Err(Error { code: Code::NoError, reason }),
                Action::WaitUntil(due) => {
                    let heads_due = self.new_streams.iter().map(|stream| stream.due);
                    break heads_due.chain(closing_due).fold(due, Instant::min);
                }
            }
        };

        self.deadline.set_from(now, due.saturating_duration_since(now));
        if self.deadline.poll_expired(cx).is_ready() {
            self.tasks.request_turn();
        }
        Ok(())
    }

    /// Our unidirectional streams, which stay open as long as the connection.
    fn critical_streams(&self) -> impl Iterator<Item = u64> {
        self.control_stream.into_iter().chain(self.encoder_stream)
    }
}

/// Sends what flow control allows of `output`, on a unidirectional stream that is opened for it.
fn send_critical(
    quic: &QuicConnection,
    stream: &mut Option<u64>,
    output: &mut Vec<u8>,
) -> Result<(), Error> {
    if output.is_empty() {
        return Ok(());
    }

    *stream = stream.or_else(|| quic.open_control_stream());
    if let Some(id) = *stream {
        let written = quic.write(id, output).ok_or(Code::ClosedCriticalStream)?;
        output.drain(..written);
    }
    Ok(())
}
