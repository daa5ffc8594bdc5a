//! One client connection: it serves request after request until either side closes it.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_http1::{ParseProgress, ParseStatus, forwarded_client, is_grpc, parse_request};
use evenkeel_http2::PREFACE;
use evenkeel_net::rt::{self, Deadline, Instant};
use evenkeel_net::{Buffer, DrainSignal, DrainWatch, Stream};
use evenkeel_state::{AdmittedConnection, ClientInfo, RequestFacts};
use evenkeel_types::{ClientAddr, ListenerName, Reason};

use crate::body::transfer::Transfer;
use crate::downstream::client::Downstream;
use crate::downstream::client_stream::{ClientStream, ClientVersion};
use crate::downstream::request_extras::RequestExtras;
use crate::downstream::unix_host::replace_socket_path;
use crate::exchange::{ConnectionNext, Exchange};
use crate::fetch::PinnedUpstream;
use crate::message::grpc::GrpcFormat;
use crate::message::malformed::MalformedHead;
use crate::message::request::{ConnectionAuth, Request, request_limits};
use crate::message::request_context::{ParseContext, Reread};
use crate::sources::local::{self, LocalResponse, ResponseOptions};
use crate::telemetry::request_stats::RequestStats;
use crate::telemetry::{access_log, tail};
use crate::transport::Transport;
use crate::tunnel_acceptor::{TunnelAcceptor, TunnelConnection, may_be_handshake};
use crate::worker_context::WorkerContext;

/// One client connection. Most connections are idle most of the time, so this holds only what an
/// idle one needs. The state of a request lives in a pooled [slot](crate::downstream::request_slot)
/// for the duration of the request.
pub(crate) struct Connection {
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    client: Downstream,
    pinned: Option<Box<PinnedUpstream>>,
    drain: DrainWatch,
    /// The drain has been noticed; the connection waits for at most one more request.
    is_draining: bool,
    /// If set, the next request is rejected with this reason and the connection closes: either a
    /// panic ended the previous request, or this HTTP/2 request has no valid HTTP/1 form.
    pending_rejection: Option<Reason>,
    /// The client may still turn out to speak HTTP/2.
    may_be_http2: bool,
}

/// The parts of a connection, for serving it in a protocol other than HTTP/1.
pub(crate) struct ConnectionParts {
    pub(crate) shared: Rc<WorkerContext>,
    pub(crate) admitted: AdmittedConnection,
    pub(crate) client: Downstream,
    pub(crate) drain: DrainWatch,
}

/// How long a draining connection waits for one more request. A client that sends requests less
/// often than this reconnects routinely anyway; waiting for it would stretch every shutdown to the
/// full grace period.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why no request was read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// Close without a response.
    Close(Reason),
    /// Send an error response with this reason, then close.
    Reject(Reason),
}

impl Connection {
    pub(crate) fn new(
        shared: Rc<WorkerContext>,
        admitted: AdmittedConnection,
        stream: Stream,
        drain: DrainSignal,
    ) -> Self {
        let first = admitted.view.http.settings.header_timeout;
        // In a tunnel, the pool of the balancer chooses the version.
        let may_be_http2 = accepts_http2(&admitted) || stream.is_tunnelled();
        let deadline = Deadline::after(first);
        let aborts = admitted.view.config.abort_on_close;
        let client =
            Downstream::new(Transport::Http1(stream), shared.buffers.buffer(), deadline, aborts);
        Self {
            shared,
            admitted,
            client,
            pinned: None,
            drain: drain.watch(),
            is_draining: false,
            pending_rejection: None,
            may_be_http2,
        }
    }

    /// One stream of HTTP/2 or HTTP/3, which carries a single request. `pending_rejection` is the reason to
    /// reject that request, if it is invalid.
    pub(crate) fn for_stream(
        shared: Rc<WorkerContext>,
        admitted: AdmittedConnection,
        stream: ClientStream,
        drain: DrainSignal,
        stream_number: u32,
        pending_rejection: Option<Reason>,
    ) -> Self {
        // Each wait of the request sets it.
        let timeout = admitted.view.http.settings.header_timeout;
        let deadline = shared.deadlines.take().unwrap_or_else(|| Deadline::after(timeout));
        let mut client = Downstream::new(
            Transport::Frames(Rc::new(stream)),
            shared.buffers.buffer(),
            deadline,
            admitted.view.config.abort_on_close,
        );
        client.stream_number = stream_number;
        let drain = drain.watch();
        Self {
            shared,
            admitted,
            client,
            pinned: None,
            drain,
            is_draining: false,
            pending_rejection,
            may_be_http2: false,
        }
    }

    /// Whether this is a stream of a shared connection.
    pub(crate) fn is_stream(&self) -> bool {
        self.client.is_stream()
    }

    /// Whether the client's first bytes are the HTTP/2 preface. True at most once.
    #[inline]
    pub(crate) fn take_http2_preface(&mut self) -> bool {
        std::mem::take(&mut self.may_be_http2) && self.client.buffer.filled().starts_with(PREFACE)
    }

    /// The tunnel listener that the next request is for, if any.
    #[inline]
    pub(crate) fn tunnel_listener(&self) -> Option<ListenerName> {
        let received = self.client.buffer.filled();
        if !may_be_handshake(received) || self.is_stream() || self.pending_rejection.is_some() {
            return None;
        }
        self.tunnel_acceptor()?.listener_for(&self.admitted.view.config.name, received)
    }

    /// Gives the connection to that listener.
    #[cold]
    pub(crate) fn pass_to_tunnel(mut self, listener: ListenerName) {
        let peer = self.admitted.live.client;
        if !self.admitted.view.http.settings.trust_forwarded.trusts_peer(peer.ip()) {
            return self.give_to_tunnel(&listener, peer);
        }

        drop(rt::spawn_local(async move {
            match self.forwarded_agent().await {
                Ok(agent) => self.give_to_tunnel(&listener, agent),
                Err(reason) => self.end(reason),
            }
        }));
    }

    /// Waits for the head of the handshake, and returns the address that a trusted proxy reports in it.
    async fn forwarded_agent(&mut self) -> Result<ClientAddr, Reason> {
        let view = self.admitted.view.clone();
        let settings = &view.http.settings;
        let mut progress = ParseProgress::new();
        self.client.deadline.set(settings.header_timeout);

        let reported = loop {
            {
                let mut scratch = self.shared.scratch.borrow_mut();
                let received = self.client.buffer.filled();
                let parsed = parse_request(
                    received,
                    &request_limits(settings),
                    &mut progress,
                    &mut scratch,
                )?;
                if let ParseStatus::Complete(request) = parsed {
                    break forwarded_client(&request.fields, |ip| {
                        settings.trust_forwarded.is_proxy(ip)
                    });
                }
            }

            match self.read_more().await {
                Some(Ok(0)) => return Err(Reason::ClientClosed),
                Some(Ok(_)) => {}
                Some(Err(_)) => return Err(Reason::ClientReset),
                None => return Err(Reason::HeaderTimeout),
            }
        };

        if self.admitted.worker.bans.contains(&view.config, reported.ip) {
            return Err(Reason::ClientBanned);
        }
        Ok(reported.ip.map_or(self.admitted.live.client, |ip| ClientAddr::Ip((ip, 0).into())))
    }

    fn give_to_tunnel(self, listener: &ListenerName, agent: ClientAddr) {
        let Some(acceptor) = self.tunnel_acceptor() else { return };
        let Self { admitted, client, drain, .. } = self;
        let (Transport::Http1(stream), received, _) = client.into_parts() else { return };

        let drain = DrainSignal::clone(&drain);
        let connection = TunnelConnection { admitted, agent, stream, received, drain };
        acceptor.accept_tunnel(listener, connection);
    }

    fn tunnel_acceptor(&self) -> Option<Rc<dyn TunnelAcceptor>> {
        self.shared.tunnel_acceptor.get()?.upgrade()
    }

    pub(crate) fn into_parts(self) -> ConnectionParts {
        let Self { shared, admitted, client, drain, .. } = self;
        ConnectionParts { shared, admitted, client, drain }
    }

    /// Counts a panic. Returns whether to send the client an error response, which is attempted
    /// only once.
    pub(crate) fn handle_panic(&mut self) -> bool {
        self.admitted.counters().panics.add(1);
        self.pending_rejection.replace(Reason::Internal).is_none()
    }

    /// Ends the connection with this reason.
    pub(crate) fn end(mut self, reason: Reason) {
        self.count_bytes();
        self.admitted.set_close_reason(reason);
        if self.is_stream() {
            let (_, _, deadline) = self.client.into_parts();
            self.shared.deadlines.put(deadline);
        } else {
            self.shared.per_client.close_those_of(&self.admitted);
        }
    }

    fn count_bytes(&self) {
        self.admitted.count_bytes(self.client.transport.received(), self.client.transport.sent());
    }

    /// Waits for the first bytes of a request and reads them, without holding a buffer meanwhile. A
    /// draining connection waits too: its client gets one more response, with `Connection: close`,
    /// instead of an abrupt close.
    pub(crate) fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Reason>> {
        if self.client.skip_empty_lines() && !self.is_partial_preface() {
            return Poll::Ready(Ok(()));
        }
        self.drain.register_waker(cx);
        while let Poll::Ready(read) = self.client.poll_read_more(cx) {
            return Poll::Ready(match read {
                Ok(1..) if !self.client.skip_empty_lines() || self.is_partial_preface() => continue,
                // A close after at least one response is a normal end.
                Ok(0) if self.admitted.live.requests.read() > 0 => Err(Reason::Finished),
                Ok(0) => Err(Reason::ClientClosed),
                Ok(_) => Ok(()),
                Err(_) => Err(Reason::ClientReset),
            });
        }
        if self.drain.is_draining() && !self.is_draining {
            if self.hand_over() {
                return Poll::Ready(Err(Reason::HandedOver));
            }
            self.is_draining = true;
            self.client.deadline.set(DRAIN_IDLE_TIMEOUT);
        }
        if self.is_outdated() {
            return Poll::Ready(Err(Reason::Draining));
        }
        ready!(self.client.deadline.poll_expired(cx));
        Poll::Ready(Err(if self.is_draining { Reason::Draining } else { Reason::IdleTimeout }))
    }

    /// Whether this is the old process of an upgrade, and its routes no longer apply.
    #[inline]
    fn is_outdated(&self) -> bool {
        self.drain.is_draining() && self.admitted.view.live.is_outdated.load(Relaxed)
    }

    /// Leaves a request without a response, so that its client repeats it on a new connection.
    #[cold]
    fn refuse(&self) -> ReadError {
        self.admitted.counters().requests.add(1);
        self.admitted.counters().request_ends.count(Reason::Draining);
        if let Transport::Frames(stream) = &self.client.transport {
            stream.refuse();
        }
        ReadError::Close(Reason::Draining)
    }

    /// Hands an idle connection over to the new process during an upgrade, if it has no state
    /// besides its socket.
    #[cold]
    fn hand_over(&self) -> bool {
        let is_plain = self.pinned.is_none()
            && !self.client.has_bytes()
            && self.admitted.view.config.proxies.is_none();
        is_plain && self.client.transport.http1().is_some_and(|it| self.drain.hand_over(it))
    }

    /// Sets the keep-alive timeout for an idle connection that was inherited from the old process.
    pub(crate) fn resumed(mut self) -> Self {
        self.client.deadline.set(self.admitted.view.http.settings.keep_alive_timeout);
        self
    }

    /// Whether the bytes so far are an incomplete HTTP/2 preface. Few clients send it in pieces.
    fn is_partial_preface(&self) -> bool {
        let received = self.client.buffer.filled();
        self.may_be_http2 && received.len() < PREFACE.len() && PREFACE.starts_with(received)
    }

    /// Reads a request and responds to it. Returns `Ok` if another request may follow, otherwise
    /// the close reason.
    pub(crate) async fn serve_next(&mut self) -> Result<(), Reason> {
        let begin = (self.client.bytes_consumed(), self.client.transport.sent());
        let result = match self.pending_rejection {
            Some(reason) => Err(ReadError::Reject(reason)),
            None => self.handle_request(begin).await,
        };
        let (next, reason) = match result {
            Ok(done) => done,
            Err(ReadError::Close(reason)) => return Err(reason),
            Err(ReadError::Reject(reason)) if self.is_bad_preface(reason) => {
                (ConnectionNext::Linger, Reason::BadFrame)
            }
            Err(ReadError::Reject(reason)) => (self.reject(reason, begin).await, reason),
        };
        match next {
            ConnectionNext::KeepAlive if self.client.is_at_eof() => return Err(Reason::Finished),
            ConnectionNext::KeepAlive => return Ok(()),
            ConnectionNext::Linger => self.client.linger(&|| !self.drain.is_draining()).await,
            ConnectionNext::Reset => self.client.transport.reset_on_drop(true),
            ConnectionNext::Close => {}
        }
        Err(match reason {
            Reason::Finished | Reason::RouteResponse if self.drain.is_draining() => {
                Reason::Draining
            }
            Reason::RouteResponse => Reason::Finished,
            Reason::HandedOver => {
                self.admitted.set_moved();
                Reason::HandedOver
            }
            reason => reason,
        })
    }

    /// Whether the first bytes look like an invalid HTTP/2 preface rather than an HTTP/1 request.
    /// Such a client could not read an HTTP/1 response (RFC 9113 §3.4).
    fn is_bad_preface(&self, reason: Reason) -> bool {
        let received = self.client.buffer.filled();
        let line = received.split(|byte| *byte == b'\n').next().unwrap_or_default();
        matches!(
            reason,
            Reason::BadRequestLine | Reason::BadMethod | Reason::BadTarget | Reason::BadVersion
        ) && accepts_http2(&self.admitted)
            && !self.is_stream()
            && self.client.bytes_consumed() == 0
            && !line.windows(6).any(|part| part == b" HTTP/")
    }

    /// Serves one request. Returns what to do with the connection, and why the request ended. For
    /// `start_offsets`, see [`Exchange`].
    async fn handle_request(
        &mut self,
        start_offsets: (u64, u64),
    ) -> Result<(ConnectionNext, Reason), ReadError> {
        let mut slot = None;
        self.read_request(&mut slot).await?;
        let Some(request) = &mut slot else { return Err(ReadError::Close(Reason::Internal)) };
        // If a reload removed the listener or changed its protocol, this is the connection's last
        // request.
        request.keep_alive &= !self.admitted.view.is_superseded();
        let started = Instant::now();
        self.client.has_total_deadline = false;
        self.client.extras =
            RequestExtras::new(request.grpc.and_then(|call| started.checked_add(call.timeout?)));
        self.admitted.counters().requests.add(1);
        self.admitted.live.requests.add(1);
        self.admitted.live.forget_last_target();
        // Closing would break a handshake that authenticates the connection.
        if self.admitted.is_used_up()
            && !self.is_stream()
            && request.connection_auth != Some(ConnectionAuth::Handshake)
        {
            request.keep_alive = false;
        }
        let view = self.admitted.view.clone();
        let (next, reason, ended) = {
            let mut exchange = Exchange {
                shared: &self.shared,
                admitted: &self.admitted,
                view: &view,
                client: &mut self.client,
                drain: &self.drain,
                request,
                pinned: &mut self.pinned,
                start_offsets,
                started,
                ended: started,
                stats: RequestStats::default(),
            };
            let next = exchange.run().await;
            (next, *exchange.stats.reason.get_or_insert(Reason::Finished), exchange.ended)
        };
        if !self.is_stream() {
            self.client.deadline.set_from(ended, view.http.settings.keep_alive_timeout);
        }
        Ok((next, reason))
    }

    /// Fills the empty `slot` with the next request.
    pub(crate) async fn read_request(
        &mut self,
        slot: &mut Option<Request>,
    ) -> Result<(), ReadError> {
        self.client.take_stream_head();
        let mut has_deadline = false;
        let mut progress = ParseProgress::new();
        self.client.response_started = false;
        let shared = Rc::clone(&self.shared);
        let tls = self.admitted.tls_info.clone();
        let worker = Rc::clone(&self.admitted.worker);
        let mut reread = Reread::default();
        loop {
            // In each round, so that a slow head does not keep the routes and guards of its start.
            if self.admitted.refresh() {
                self.client.abort_on_close = self.admitted.view.config.abort_on_close;
                progress = ParseProgress::new();
            }
            if self.is_outdated() {
                return Err(self.refuse());
            }

            let view = self.admitted.view.clone();
            let parse_ctx = ParseContext {
                worker: &worker,
                view: &view,
                client: self.admitted.live.client,
                tls: tls.as_deref(),
                buffers: &shared.buffers,
                worker_state: &shared.state,
                is_stream: self.client.is_stream(),
                is_http3: self.client.version() == ClientVersion::Http3,
                is_dry_run: false,
                is_internal: false,
                hand_over: None,
                // In each round, since a watcher may have come while the connection was idle.
                log_fields: tail::wanted_fields(&worker),
                reread: std::mem::take(&mut reread),
            };
            if self.client.has_bytes() {
                let mut scratch = shared.scratch.borrow_mut();
                let read =
                    parse_ctx.read_into(slot, &mut self.client.buffer, &mut progress, &mut scratch);
                match read {
                    Ok(()) if slot.is_some() => return Ok(()),
                    Ok(()) => {}
                    Err(Reason::BadHost)
                        if parse_ctx.client == ClientAddr::Unix
                            && replace_socket_path(&mut self.client.buffer) =>
                    {
                        continue;
                    }
                    Err(reason) => return Err(ReadError::Reject(reason)),
                }
            }
            if parse_ctx.reread.is_pending() {
                Box::pin(parse_ctx.reread.wait()).await;
                reread = parse_ctx.reread;
                progress = ParseProgress::new();
                continue;
            }
            if self.client.has_bytes() && !has_deadline {
                // Only an incomplete head needs a deadline; most arrive in one piece.
                has_deadline = true;
                self.client.transport.http1().iter().for_each(|stream| stream.quick_ack());
                self.client.deadline.set(view.http.settings.header_timeout);
            }
            match self.read_more().await {
                Some(Ok(0)) => return Err(ReadError::Close(Reason::ClientClosed)),
                Some(Ok(_)) => {}
                Some(Err(_)) => return Err(ReadError::Close(Reason::ClientReset)),
                None if self.client.has_bytes() => {
                    return Err(ReadError::Reject(Reason::HeaderTimeout));
                }
                None => return Err(ReadError::Close(Reason::IdleTimeout)),
            }
        }
    }

    /// Reads more of a head. `None`: the deadline has passed.
    async fn read_more(&mut self) -> Option<std::io::Result<usize>> {
        std::future::poll_fn(|cx| {
            if let Poll::Ready(read) = self.client.poll_read_more(cx) {
                return Poll::Ready(Some(read));
            }
            self.client.deadline.poll_expired(cx).map(|()| None)
        })
        .await
    }

    /// Rejects a malformed request and closes, because the start of the next request is unknown.
    async fn reject(&mut self, reason: Reason, begin: (u64, u64)) -> ConnectionNext {
        let cell = self.admitted.counters();
        cell.request_ends.count(reason);
        let facts = || RequestFacts::of_client(self.admitted.live.client.ip());
        self.admitted.worker.outcomes.reject(&self.admitted.view, reason, &facts);
        self.admitted.worker.count_offence(
            &self.admitted.view,
            reason,
            self.admitted.live.client,
            None,
        );
        if self.pending_rejection != Some(Reason::Internal) {
            // A request that caused a panic was counted when it began.
            cell.requests.add(1);
        }
        if self.client.response_started {
            // Part of a response has been sent; the client would mistake a second one for the rest
            // of it.
            return ConnectionNext::Reset;
        }
        self.client.take_stream_head();
        let mut out = LocalResponse::new(&self.shared.buffers);
        let content_type = MalformedHead::of(self.client.buffer.filled())
            .and_then(|head| head.field("content-type"));
        // There is no gRPC over HTTP/1, and a malformed HTTP/1 request must never get status 200.
        let grpc = self.client.is_stream() && content_type.is_some_and(is_grpc);
        let grpc_format = content_type.map(GrpcFormat::of).unwrap_or_default();
        let head = MalformedHead::of(self.client.buffer.filled());
        let page = head.and_then(|head| {
            head.error_page(&self.admitted.view, self.admitted.live.client, reason)
        });
        local::write_error(
            &mut out,
            reason,
            ResponseOptions {
                grpc,
                grpc_format,
                page: page.as_deref(),
                detail: head.and_then(|head| head.detail(reason)),
                ..ResponseOptions::closing(&self.shared.clock)
            },
        );
        if let Some(head) = head {
            head.filter_response(&self.admitted.view, self.admitted.live.client, &mut out.head);
        }
        let timeout = self.admitted.view.http.settings.write_timeout;
        let mut transfer = Transfer::of_whole(out.message(), &self.shared.buffers);
        let sent = self.client.send(&mut transfer, out.message(), timeout).await;
        access_log::log_rejection(
            &self.admitted.client_info(),
            &self.client,
            begin,
            reason,
            reason.status(),
            &out.head,
        );
        if sent.is_ok() { ConnectionNext::Linger } else { ConnectionNext::Close }
    }
}

/// Whether the client may speak HTTP/2: the listener accepts it, or a proxy in front has negotiated
/// it in TLS.
fn accepts_http2(admitted: &AdmittedConnection) -> bool {
    let proxy_negotiated_h2 =
        || admitted.tls_info.as_ref().is_some_and(|tls| tls.protocol.as_deref() == Some("h2"));
    admitted.view.config.accepts_http2() || proxy_negotiated_h2()
}

/// Sends an error response to a client that was not admitted, and closes.
pub(crate) async fn reject(
    shared: Rc<WorkerContext>,
    client_info: ClientInfo,
    stream: Stream,
    reason: Reason,
) {
    let mut out = LocalResponse::new(&shared.buffers);
    local::write_error(&mut out, reason, ResponseOptions::closing(&shared.clock));
    respond_and_close(&shared, &client_info, stream, shared.buffers.buffer(), &out, reason).await;
}

/// Sends the only response of a connection that is not served, and logs it with what was `received`.
pub(super) async fn respond_and_close(
    shared: &WorkerContext,
    client_info: &ClientInfo,
    stream: Stream,
    received: Buffer,
    out: &LocalResponse,
    reason: Reason,
) {
    let mut client = Downstream::new(
        Transport::Http1(stream),
        received,
        Deadline::after(DRAIN_IDLE_TIMEOUT),
        false,
    );
    let mut transfer = Transfer::of_whole(out.message(), &shared.buffers);
    let sent = client.send(&mut transfer, out.message(), DRAIN_IDLE_TIMEOUT).await;
    client_info.count_bytes(client.transport.received(), client.transport.sent());
    access_log::log_rejection(client_info, &client, (0, 0), reason, out.head.status(), &out.head);
    if sent.is_ok() {
        client.linger(&|| false).await;
    }
}
