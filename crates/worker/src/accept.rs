//! The accept path of a worker: from a socket's accept queue, through admission, to the proxy for
//! the listener's protocol.

mod denied_challenge;
mod hand_off;
mod queue;
mod quic;
mod route_handshake;
mod shared_port;
mod takeover;

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_config::{Cipher, ClientAuth, Handshake, LogField, Protocol, Tls};
use evenkeel_net::rt::{self, mpsc};
use evenkeel_net::socket::congestion;
use evenkeel_net::{
    BufferPool, Drain, DrainSignal, HandshakeLimiter, HelloChoice, NegotiatedTls, SessionTickets,
    Stream, TlsAcceptError, accept_tls,
};
use evenkeel_state::{
    AcceptedConnection, Admission, AdmittedConnection, ClientInfo, HandshakeCounters,
    ProxyHeaderInfo, TlsInfo, Worker,
};
use evenkeel_tcp::Routed;
use evenkeel_tls::{ClientIdentity, client_cert, sha256};
use evenkeel_tls::{Ja4, ja4};
use evenkeel_tunnel_server::{Arrival, ForwardedClient};
use evenkeel_types::{ClientAddr, Reason};
use tracing::debug;

use crate::certificate_choice;
use crate::listener::{AcceptSocket, DatagramSocket, TlsAcceptor, WorkerListener};
use crate::loads::WorkerLoads;
use crate::memory_trim::MemoryTrimmer;
use crate::sockets::ListenSockets;

/// A client's address, and what its PROXY header says about it, if there was one.
pub(crate) struct ClientDetails {
    pub(crate) address: ClientAddr,
    pub(crate) proxy_header_info: Option<ProxyHeaderInfo>,
    pub(crate) tls_info: Option<Rc<TlsInfo>>,
}

impl ClientDetails {
    /// A client that has sent no PROXY header.
    pub(crate) fn direct(address: ClientAddr) -> Self {
        Self { address, proxy_header_info: None, tls_info: None }
    }
}

/// Maximum number of rejection responses that a worker sends concurrently. Further clients get a
/// bare reset, so that rejecting them costs an attacker more than it costs us.
const MAX_REJECTIONS: usize = 256;

/// Maximum number of failed handshakes that a worker logs per tick (100 per second). They are cheap
/// for an attacker and must not fill the disk.
const MAX_FAILURES_LOGGED: u32 = 25;

/// What a worker's tasks share.
pub(crate) struct WorkerContext {
    pub(crate) worker: Rc<Worker>,
    pub(crate) sockets: ListenSockets,
    /// Signalled once the old process has handed over its UDP flows. Until then, datagrams wait in
    /// their sockets.
    pub(crate) receive_gate: Drain,
    buffers: BufferPool,
    tcp: evenkeel_tcp::TcpProxy,
    pub(crate) http: evenkeel_http::HttpProxy,
    pub(crate) udp: evenkeel_udp::UdpProxy,
    tunnel: evenkeel_tunnel_server::TunnelServer,
    tickets: SessionTickets,
    handshakes: HandshakeLimiter,
    open: Cell<usize>,
    loads: Arc<WorkerLoads>,
    /// How many connections it has accepted since the last tick, and in the tick before.
    recent_accepts: Cell<[u32; 2]>,
    rejections: Cell<usize>,
    /// Failed handshakes logged since the last tick.
    failures_logged: Cell<u32>,
    closed: rt::Notify,
    trimmer: Arc<MemoryTrimmer>,
    /// [`MemoryTrimmer::requests`] when this worker last released memory.
    last_trim: Cell<u64>,
}

impl WorkerContext {
    pub(crate) fn new(
        worker: Rc<Worker>,
        trimmer: Arc<MemoryTrimmer>,
        tickets: SessionTickets,
        tunnel: evenkeel_tunnel_server::TunnelServer,
        buffers: BufferPool,
        loads: Arc<WorkerLoads>,
    ) -> Self {
        let sockets = ListenSockets::new(&worker);
        let reach = tunnel.dialer();
        Self {
            udp: evenkeel_udp::UdpProxy::new(
                &worker,
                evenkeel_dns::respond_to_datagram,
                reach.long_lived(),
                buffers.clone(),
            ),
            worker,
            tcp: evenkeel_tcp::TcpProxy::new(buffers.clone(), reach.long_lived(), sockets.clone()),
            http: evenkeel_http::HttpProxy::new(buffers.clone(), reach),
            tunnel,
            sockets,
            receive_gate: Drain::default(),
            tickets,
            handshakes: HandshakeLimiter::default(),
            buffers,
            open: Cell::new(0),
            loads,
            recent_accepts: Cell::default(),
            rejections: Cell::new(0),
            failures_logged: Cell::new(0),
            closed: rt::Notify::new(),
            last_trim: Cell::new(trimmer.requests()),
            trimmer,
        }
    }

    /// Accepts clients until stopped. `open` is dropped once the socket is closed.
    pub(crate) fn accept(self: &Rc<Self>, accepting: Rc<AcceptSocket>, open: mpsc::Sender<()>) {
        let shared = Rc::clone(self);
        self.track_unloaded(async move {
            shared.accept_all(&accepting).await;
            // Close the socket before notifying the control plane.
            drop(accepting);
            drop(open);
        });
    }

    /// Receives datagrams until stopped. `open` is dropped once the socket is closed.
    pub(crate) fn receive(
        self: &Rc<Self>,
        receiving: &Rc<DatagramSocket>,
        open: mpsc::Sender<()>,
    ) -> std::io::Result<()> {
        let serving = self.udp.serve(Rc::clone(&receiving.udp_listener))?;
        let receiving = Rc::clone(receiving);
        let receives = self.receive_gate.signal();
        self.track_unloaded(async move {
            receives.started().await;
            serving.await;
            // Close the socket before notifying the control plane.
            drop(receiving);
            drop(open);
        });
        Ok(())
    }

    async fn accept_all(self: &Rc<Self>, accepting: &AcceptSocket) {
        let stop = accepting.stop.signal();
        let mut stopped = std::pin::pin!(stop.started());
        loop {
            let exhausted = |_: &std::io::Error| {
                self.worker.accept_failed(&accepting.listener.borrow().name);
            };
            match rt::either(accepting.socket.accept(exhausted), stopped.as_mut()).await {
                rt::Either::Left((stream, client)) => self.distribute(accepting, stream, client),
                rt::Either::Right(()) => break,
            }
        }
        while let Some((stream, client)) = accepting.socket.accept_waiting().await {
            self.admit(&accepting.listener.borrow(), stream, client);
        }
    }

    pub(crate) fn admit(
        self: &Rc<Self>,
        listener: &Rc<WorkerListener>,
        stream: Stream,
        client: ClientAddr,
    ) {
        match self.worker.accept_or_enqueue(&listener.name, client) {
            Ok(Admission::Accepted(entered)) => {
                self.admit_behind_proxy(listener, entered, stream, client);
            }
            Ok(Admission::Queued(queued)) => {
                self.track(Rc::clone(self).admit_queued(
                    Rc::clone(listener),
                    queued,
                    stream,
                    client,
                ));
            }
            Err(reason) => self.reject(listener, client, stream, reason),
        }
    }

    /// Admits a client whose address is known, along with the information from its PROXY header, if
    /// any.
    pub(crate) fn identify(
        self: &Rc<Self>,
        listener: &WorkerListener,
        entered: AcceptedConnection,
        stream: Stream,
        peer: ClientDetails,
    ) {
        let ClientDetails { address: client, proxy_header_info, tls_info } = peer;
        let mut admitted = match entered.identify_as(client, proxy_header_info) {
            Ok(admitted) => admitted,
            Err(reason) => return self.reject(listener, client, stream, reason),
        };
        admitted.set_local_addr(&|| stream.local_addr());
        admitted.tls_info = tls_info;
        if let Some(algorithm) = &admitted.view.config.congestion_control
            && let Some(socket) = stream.transport_socket()
        {
            congestion::apply(socket, algorithm);
        }

        let secure = match listener.tls_acceptor(&admitted.view, &self.tickets) {
            Ok(None) => return self.serve(admitted, stream, listener.connections.signal()),
            Ok(Some(secure)) => secure,
            Err(reason) => {
                admitted.set_close_reason(reason);
                return self.reject(listener, client, stream, reason);
            }
        };
        let cell = admitted.live.state();
        let handshake = Rc::clone(self).handshake_and_serve(
            secure,
            admitted,
            stream,
            listener.connections.signal(),
        );
        let abort = self.track(handshake);
        cell.on_close(move || abort.abort());
    }

    fn serve(self: &Rc<Self>, admitted: AdmittedConnection, stream: Stream, drain: DrainSignal) {
        let cell = admitted.live.state();
        let abort = match admitted.view.config.protocol() {
            Protocol::Tcp => self.track(self.tcp.serve(admitted, stream, drain)),
            Protocol::Dns => {
                self.track(evenkeel_dns::serve(admitted, stream, self.buffers.buffer(), drain))
            }
            Protocol::Http => self.track(self.http.serve(admitted, stream, drain)),
            Protocol::Tunnel => {
                let arrival = Arrival { stream, received: self.buffers.buffer(), via: None };
                self.track(Rc::clone(self).serve_tunnel(admitted, arrival, drain))
            }
            // A reload has just switched the listener to this protocol, so clients accepted for the
            // old one are dropped.
            Protocol::Udp | Protocol::Dsr => {
                stream.reset_on_drop(true);
                let mut admitted = admitted;
                return admitted.set_close_reason(Reason::Draining);
            }
        };
        cell.on_close(move || abort.abort());
    }

    async fn serve_tunnel(
        self: Rc<Self>,
        admitted: AdmittedConnection,
        arrival: Arrival,
        drain: DrainSignal,
    ) {
        if let Some(ForwardedClient { admitted, client, pool, kind, watch }) =
            self.tunnel.serve(admitted, arrival, drain.clone()).await
        {
            let routed = Routed { pool, ahead: self.buffers.buffer(), kind };
            let serving = self.tcp.serve_routed(routed, admitted, client, drain);
            rt::either(serving, Box::pin(watch.revoked())).await;
        }
    }

    /// Performs the TLS handshake, then serves the client like any other, in a new and smaller
    /// task.
    async fn handshake_and_serve(
        self: Rc<Self>,
        acceptor: TlsAcceptor,
        mut admitted: AdmittedConnection,
        stream: Stream,
        drain: DrainSignal,
    ) {
        let TlsAcceptor { tls, server, .. } = &acceptor;
        let cell = admitted.counters();
        let worked = |time: Duration| cell.handshakes.cpu_us.add(time.as_micros() as u64);
        let mut ja4 = None;
        let view = &admitted.view;
        let mut auth = None;
        let is_wanted = self.worker.log.wants(LogField::Ja4);
        let on_hello = async |hello: &[u8], stream: &Stream| {
            ja4 = is_wanted.then(|| fingerprint(hello)).flatten();
            let own = route_handshake::find(view, hello);
            if own == Some(&Handshake::Passthrough) {
                return HelloChoice { is_passthrough: true, ..HelloChoice::default() };
            }

            auth = own.and_then(Handshake::client_auth);
            HelloChoice {
                server: auth.and_then(|auth| acceptor.server_for(auth, view, &self.tickets)),
                certificate: certificate_choice::choose(tls, &admitted, hello, stream).await,
                is_passthrough: false,
            }
        };
        let handshake =
            accept_tls(stream, server, &self.buffers, &self.handshakes, on_hello, worked);
        let negotiated = rt::timeout(tls.timeout, handshake).await;
        let (reason, server_name, detail) = match negotiated {
            Some(Ok(stream)) => {
                match complete_handshake(tls, auth, &admitted, stream.negotiated_tls(), ja4.clone())
                {
                    Ok(tls_info) => {
                        admitted.tls_info = tls_info;
                        return self.serve(admitted, stream, drain);
                    }
                    Err(reason) => (
                        reason,
                        stream.negotiated_tls().and_then(|negotiated| negotiated.server_name),
                        None,
                    ),
                }
            }
            Some(Err(TlsAcceptError::PlainHttp(stream, first)))
                if admitted.view.config.protocol() == Protocol::Http =>
            {
                // This also logs it.
                let reason = self.http.redirect_to_tls(admitted.client_info(), stream, first).await;
                return admitted.set_close_reason(reason);
            }
            Some(Err(TlsAcceptError::PlainHttp(..))) => (Reason::PlainHttpOnTls, None, None),
            Some(Err(TlsAcceptError::Failed { reason, server_name, detail })) => {
                (reason, server_name, detail)
            }
            Some(Err(TlsAcceptError::Passthrough(stream, hello))) => {
                return self.pass_through(admitted, stream, hello, drain);
            }
            Some(Err(TlsAcceptError::ChallengeAnswered)) => {
                return admitted.set_close_reason(Reason::Finished);
            }
            Some(Err(TlsAcceptError::Other(reason))) => (reason, None, None),
            None => (Reason::TlsTimeout, None, None),
        };
        admitted.set_close_reason(reason);
        admitted.tls_info = Some(Rc::new(TlsInfo { server_name, ja4, ..TlsInfo::default() }));
        self.log_failure(&admitted.client_info(), reason, detail.as_deref());
    }

    /// Logs a failed TLS handshake, if the access log is on and this tick's limit has not been
    /// reached.
    fn log_failure(&self, visit: &ClientInfo, reason: Reason, error: Option<&str>) {
        debug!(target: crate::LOG_TARGET, listener = %visit.view.config.name, client = %visit.client, %reason, error, "TLS handshake failed");
        if visit.view.config.protocol() == Protocol::Tunnel {
            self.tunnel.log_rejection(visit, reason, error);
        }
        let logged = self.failures_logged.get();
        // Port checks connect and close without a handshake; they are not worth logging.
        if reason == Reason::ClientClosed || logged >= MAX_FAILURES_LOGGED {
            return;
        }
        self.failures_logged.set(logged + 1);
        self.worker.log.line(&visit.view.live, |out, format| {
            let mut line = visit.line(out, format, "tls");
            line.maybe_bytes("fault", error.map(str::as_bytes));
            line.text("end", reason.as_str());
            line.end();
        });
    }

    pub(crate) fn buffers(&self) -> &BufferPool {
        &self.buffers
    }

    pub(crate) fn reject(
        self: &Rc<Self>,
        listener: &WorkerListener,
        client: ClientAddr,
        stream: Stream,
        reason: Reason,
    ) {
        debug!(target: crate::LOG_TARGET, listener = %listener.name, %client, %reason, "connection rejected");
        let Some(view) =
            self.worker.view(&listener.name).filter(|_| self.rejections.get() < MAX_REJECTIONS)
        else {
            stream.reset_on_drop(true);
            return;
        };
        let protocol = view.config.protocol();
        let visit = ClientInfo {
            worker: Rc::clone(&self.worker),
            view,
            client,
            connection: None,
            tls_info: None,
            proxy_header_info: None,
        };
        let unserved = if reason == Reason::AddressDenied {
            self.serve_only_challenge(listener, visit, stream)
        } else {
            Some((visit, stream))
        };
        let Some((visit, stream)) = unserved else { return };
        match protocol {
            Protocol::Http => self.track_rejection(self.http.reject(visit, stream, reason)),
            Protocol::Tunnel => self.tunnel.reject(&visit, &stream, reason),
            Protocol::Tcp | Protocol::Udp | Protocol::Dns | Protocol::Dsr => {
                self.tcp.reject(&visit, &stream, reason);
            }
        }
    }

    /// Runs a task that counts towards [`MAX_REJECTIONS`].
    fn track_rejection(self: &Rc<Self>, rejection: impl Future<Output = ()> + 'static) {
        let shared = Rc::clone(self);
        self.rejections.set(self.rejections.get() + 1);
        self.track(async move {
            rejection.await;
            shared.rejections.set(shared.rejections.get() - 1);
        });
    }

    /// Runs the task of a connection, which the worker waits for when it drains.
    pub(crate) fn track(
        self: &Rc<Self>,
        task: impl Future<Output = ()> + 'static,
    ) -> rt::AbortHandle {
        rt::spawn_holding(task, TaskGuard::new(self, true)).abort_handle()
    }

    /// Like [`WorkerContext::track`], for a task that does not count towards the worker's load.
    fn track_unloaded(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        drop(rt::spawn_holding(task, TaskGuard::new(self, false)));
    }

    fn index(&self) -> usize {
        usize::from(self.worker.id.0)
    }

    /// Waits until no socket and no connection is open, and no other worker's client depends on this one.
    pub(crate) async fn all_closed(&self) {
        while self.open.get() > 0 {
            self.closed.notified().await;
        }
        self.tunnel.finished().await;
        self.http.cache_fetches_unread().await;
    }

    /// Periodic housekeeping.
    pub(crate) fn tick(&self) {
        self.worker.log.flush();
        self.worker.spans.flush();
        self.worker.history.flush();
        self.failures_logged.set(0);
        self.recent_accepts.update(|[current, _]| [0, current]);
        self.http.tick(&|target, is_counted| self.worker.may_keep_idle(target, is_counted));
        self.buffers.tick();
        self.sockets.tick();
        self.worker.tick();
        let calls = self.trimmer.requests();
        if self.last_trim.replace(calls) != calls || self.worker.is_memory_scarce() {
            self.buffers.release();
            self.http.release();
            self.udp.release();
            self.trimmer.trim_thread();
        }
    }
}

/// Counts a completed handshake and returns the negotiated parameters.
fn complete_handshake(
    tls: &Tls,
    route_auth: Option<&ClientAuth>,
    admitted: &AdmittedConnection,
    negotiated: Option<NegotiatedTls>,
    ja4: Option<String>,
) -> Result<Option<Rc<TlsInfo>>, Reason> {
    let Some(negotiated) = negotiated else { return Ok(None) };
    let HandshakeCounters { completed, ciphers, .. } = &admitted.counters().handshakes;
    if let Some(index) = Cipher::ALL.iter().position(|cipher| cipher.code() == negotiated.cipher) {
        ciphers[index].add(1);
    }
    completed[usize::from(negotiated.version == "1.3")][usize::from(negotiated.is_resumed)].add(1);
    let forwards = tls.clients.as_ref().is_some_and(|clients| clients.is_forwarded);
    let certificate = negotiated.certificate.as_deref();
    let route_client = route_auth
        .map(|auth| route_handshake::client(auth, certificate).map(Box::new))
        .transpose()?;
    // What the authority of one route has signed means nothing to the others.
    let certificate = certificate.filter(|_| route_auth.is_none());
    let describe = |certificate| identity(certificate, forwards, admitted);
    let identity = certificate.map(describe).transpose()?;
    let version = Some(negotiated.version);
    let server_name = negotiated.server_name;
    let protocol = negotiated.protocol;
    Ok(Some(Rc::new(TlsInfo { version, server_name, protocol, ja4, identity, route_client })))
}

/// The JA4 fingerprint of a ClientHello, or `None` while it is incomplete.
fn fingerprint(hello: &[u8]) -> Option<String> {
    let Ja4 { prefix, ciphers, extensions } = ja4(hello)?;
    let short = |text: &str| match text {
        "" => "0".repeat(12),
        text => sha256(text.as_bytes()).chars().take(12).collect(),
    };
    Some(format!("{prefix}_{}_{}", short(&ciphers), short(&extensions)))
}

/// Checks expiry again, because the certificate of a resumed session was verified some time ago.
fn unexpired_identity(certificate: &[u8]) -> Result<ClientIdentity, Reason> {
    let identity = ClientIdentity::read(certificate).ok_or(Reason::ClientCertificateRefused)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if i64::try_from(now).is_ok_and(|now| identity.not_after < now) {
        return Err(Reason::ClientCertificateRefused);
    }
    Ok(identity)
}

/// Builds the headers that describe a client certificate to targets.
fn identity(
    certificate: &[u8],
    forwards: bool,
    admitted: &AdmittedConnection,
) -> Result<String, Reason> {
    let identity = unexpired_identity(certificate)?;
    if identity.has_too_many_names() && !forwards {
        admitted.worker.report_limit(evenkeel_state::Limit::ClientCertificateNames);
    }

    let whole = if forwards {
        format!("Client-Cert: {}\r\n", client_cert(certificate))
    } else {
        String::new()
    };
    Ok(format!("X-Forwarded-Client-Cert: {}\r\n{whole}", identity.xfcc_element()))
}

/// Counts one task as open until dropped.
struct TaskGuard {
    context: Rc<WorkerContext>,
    is_load: bool,
}

impl TaskGuard {
    fn new(context: &Rc<WorkerContext>, is_load: bool) -> Self {
        context.open.set(context.open.get() + 1);
        if is_load {
            context.loads.add(context.index());
        }
        Self { context: Rc::clone(context), is_load }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let context = &self.context;
        if self.is_load {
            context.loads.remove(context.index());
        }
        context.open.set(context.open.get() - 1);
        context.closed.notify_one();
    }
}
