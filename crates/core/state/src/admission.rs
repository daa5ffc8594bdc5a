//! Admission of clients, and accounting for how their connections end.
//!
//! Admission has two steps, because the client's identity may be known only after it has sent
//! something: accepting takes a permit, and identifying the client admits it.

mod handover;
pub(crate) mod queue;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_config::{LineFormat, LogField};
use evenkeel_telemetry::access_log::LineWriter;
use evenkeel_types::{ClientAddr, ListenerName, Reason, WorkerId};
use tracing::debug;

use crate::connections::proxy_header::{ProxyHeaderInfo, generate_unique_id};
use crate::connections::{ConnectionGuard, ConnectionId, FetchKind};
use crate::counters::ListenerCounters;
use crate::snapshot::view::{ListenerLive, ListenerView};
use crate::worker::{CachedView, ListenerRef, Worker};

/// The released name that log filters select, which differs from this module's path.
const LOG_MODULE: &str = "evenkeel_state::admission::connection";

/// A permit under a listener's limit on connections or UDP flows. Dropping it releases the permit
/// and counts the close reason exactly once, whether the task finished, was closed by an operator,
/// or panicked.
#[derive(Debug)]
pub struct ListenerPermit {
    worker: WorkerId,
    /// The listener that issued the permit. After a reload the view may show a new listener of the
    /// same name, which never counted this connection.
    listener: Arc<ListenerLive>,
    reason: Reason,
    /// The connection continues in another process, which counts its end.
    has_moved: bool,
    /// The connection counts towards `max_connections_per_client`.
    is_client_counted: bool,
}

impl ListenerPermit {
    /// For a permit that has just been taken from this listener.
    fn new(worker: WorkerId, view: &ListenerView) -> Self {
        // Unless the task names another reason, an operator closed the connection.
        let reason = Reason::ClosedByAdmin;
        Self {
            worker,
            listener: Arc::clone(&view.live),
            reason,
            has_moved: false,
            is_client_counted: false,
        }
    }

    /// Returns false if the client has `max` connections. Clients on unix sockets have no limit.
    fn count_client(&mut self, client: ClientAddr, max: u32) -> bool {
        let Some(ip) = client.ip() else { return true };
        self.is_client_counted = self.listener.client_counts().try_acquire(ip, max);
        self.is_client_counted
    }

    fn reason(&self) -> Reason {
        if std::thread::panicking() { Reason::Internal } else { self.reason }
    }

    /// Sets the close reason.
    pub fn set_close_reason(&mut self, reason: Reason) {
        self.reason = reason;
    }
}

impl Drop for ListenerPermit {
    fn drop(&mut self) {
        let counters = self.listener.counters(self.worker);
        if std::thread::panicking() {
            counters.panics.add(1);
        }
        counters.connection_ends.count_all(self.reason(), u64::from(!self.has_moved));
        self.listener.release();
        self.listener.queue.wake(1);
    }
}

/// A client that connected, admitted or not. Every access log line begins with this information.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    /// The worker that accepted it.
    pub worker: Rc<Worker>,
    /// The listener.
    pub view: CachedView,
    /// The client.
    pub client: ClientAddr,
    /// Its number in the list of connections, if it got that far.
    pub connection: Option<ConnectionId>,
    /// The TLS session's parameters, if TLS is used.
    pub tls_info: Option<Rc<TlsInfo>>,
    /// The information from the PROXY header, if there was one.
    pub proxy_header_info: Option<Arc<ProxyHeaderInfo>>,
}

impl ClientInfo {
    /// Begins an access log line with the client and the listener.
    pub fn line<'o>(
        &self,
        out: &'o mut Vec<u8>,
        format: LineFormat,
        protocol: &str,
    ) -> LineWriter<'o> {
        self.forwarded_line(out, format, protocol, None)
    }

    /// Like [`ClientInfo::line`]. If there is a `forwarded` client, the peer is logged as its proxy.
    pub fn forwarded_line<'o>(
        &self,
        out: &'o mut Vec<u8>,
        format: LineFormat,
        protocol: &str,
        forwarded: Option<ClientAddr>,
    ) -> LineWriter<'o> {
        let mut line = LineWriter::begin(out, format);
        line.text("protocol", protocol);
        match &self.connection {
            Some(connection) => line.display("connection", connection),
            None => line.absent("connection"),
        }
        match forwarded.unwrap_or(self.client) {
            ClientAddr::Ip(address) => line.address("client", address),
            client @ ClientAddr::Unix => line.display("client", &client),
        }
        line.text("listener", self.view.config.name.as_str());
        let tls_field = |text: fn(&TlsInfo) -> Option<&str>| {
            self.tls_info.as_deref().and_then(text).map(str::as_bytes)
        };
        line.maybe_bytes("tls", tls_field(|tls_info| tls_info.version));
        line.maybe_bytes("sni", tls_field(|tls_info| tls_info.server_name.as_deref()));
        line.maybe_bytes("alpn", tls_field(|tls_info| tls_info.protocol.as_deref()));
        if self.worker.log.wants(LogField::Ja4) {
            line.maybe_bytes("ja4", tls_field(|tls_info| tls_info.ja4.as_deref()));
        }
        let proxy_header_info = self.proxy_header_info.as_deref();
        if self.worker.log.wants(LogField::Proxy) {
            match proxy_header_info {
                Some(proxy_header_info) => line.display("proxy", &proxy_header_info.proxy),
                None if forwarded.is_some() => line.display("proxy", &self.client),
                None => line.absent("proxy"),
            }
        }
        if self.worker.log.wants(LogField::UniqueId) {
            let from_proxy = proxy_header_info
                .and_then(|proxy_header_info| proxy_header_info.unique_id.as_deref());
            match self.connection.filter(|_| from_proxy.is_none()) {
                Some(connection) => line.display("unique_id", &generate_unique_id(connection)),
                None => line.maybe_bytes("unique_id", from_proxy),
            }
        }

        let ip = || forwarded.unwrap_or(self.client).ip();
        if self.worker.log.wants(LogField::Country) {
            let country = self.worker.country(ip());
            line.maybe_bytes("country", country.as_ref().map(|code| code.as_str().as_bytes()));
        }
        if self.worker.log.wants(LogField::Asn) {
            match self.worker.asn(ip()) {
                Some(number) => line.number("asn", number.into()),
                None => line.absent("asn"),
            }
        }
        line
    }

    /// Counts the response to a client that was not admitted, or to a malformed request.
    pub fn count_response(&self, status: u16) {
        self.view.live.counters(self.worker.id).count_response(status);
    }

    /// Counts the bytes exchanged with a client that was not admitted.
    pub fn count_bytes(&self, received: u64, sent: u64) {
        let counters = self.view.live.counters(self.worker.id);
        counters.bytes_in.add(received);
        counters.bytes_out.add(sent);
    }
}

/// A connection that holds a permit, but whose client is not identified yet.
#[derive(Debug)]
pub struct AcceptedConnection {
    worker: Rc<Worker>,
    view: CachedView,
    permit: ListenerPermit,
}

/// An admitted connection.
#[derive(Debug)]
pub struct AdmittedConnection {
    /// The worker that serves it.
    pub worker: Rc<Worker>,
    /// The listener as the connection last saw it.
    pub view: CachedView,
    /// Its entry in the list of connections.
    pub live: ConnectionGuard,
    /// The TLS session's parameters, if TLS is used.
    pub tls_info: Option<Rc<TlsInfo>>,
    accounting: Accounting,
}

/// What an admitted connection is counted as until it is dropped.
#[derive(Debug)]
enum Accounting {
    /// A connection, with its permit.
    Connection(ListenerPermit),
    /// One of the many requests that a connection may carry at once; see
    /// [`AdmittedConnection::clone_for_stream`].
    Stream(#[expect(dead_code, reason = "counts until it is dropped")] OpenStream),
    /// Nothing: it is work for a client that may have left.
    Detached,
}

#[derive(Debug)]
struct OpenStream {
    /// Where it was opened: see [`ListenerPermit`].
    listener: ListenerRef,
}

impl From<ListenerRef> for OpenStream {
    fn from(listener: ListenerRef) -> Self {
        listener.counters().streams.add(1);
        Self { listener }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.listener.counters().streams_ended.add(1);
    }
}

/// The parameters negotiated in the TLS handshake, or those that the client offered if the
/// handshake failed or was passed through.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct TlsInfo {
    /// `1.2` or `1.3`; `None` if the handshake failed.
    pub version: Option<&'static str>,
    /// The host name that the client requested, in lower case (SNI).
    pub server_name: Option<String>,
    /// The protocol agreed on by ALPN, if any.
    pub protocol: Option<String>,
    /// The client's JA4 fingerprint, if the access log needs it.
    pub ja4: Option<String>,
    /// The client's identity by its certificate: complete header lines for the targets.
    pub identity: Option<String>,
    /// Set instead if a route had the client asked for a certificate.
    pub route_client: Option<Box<RouteClient>>,
}

/// The result of a handshake with the authority of a route.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RouteClient {
    /// The fingerprint of that authority.
    pub authority: String,
    /// `None` if the client has presented no certificate.
    pub identity: Option<evenkeel_tls::ClientIdentity>,
    /// The certificate as percent-encoded PEM.
    pub escaped_certificate: String,
}

impl Worker {
    /// Takes a permit for a new connection.
    pub fn accept(self: &Rc<Self>, name: &ListenerName) -> Result<AcceptedConnection, Reason> {
        let view = self.view(name).ok_or(Reason::Draining)?;
        let permit = self.acquire_permit(&view)?;
        Ok(AcceptedConnection { worker: Rc::clone(self), view, permit })
    }

    /// Takes a permit for a UDP flow. Unlike connections, flows get no entry in the list of
    /// connections; see [`FlowTables`](crate::FlowTables).
    pub fn acquire_permit(&self, view: &ListenerView) -> Result<ListenerPermit, Reason> {
        self.acquire_permit_below(view, view.config.max_connections)
    }

    /// Like [`Worker::acquire_permit`], with another limit than the listener's.
    #[inline]
    pub fn acquire_permit_below(
        &self,
        view: &ListenerView,
        max: u32,
    ) -> Result<ListenerPermit, Reason> {
        let counters = view.live.counters(self.id);
        counters.accepted.add(1);
        let rejected = if self.is_short_of_memory() {
            Reason::Overloaded
        } else if view.live.try_acquire(max) {
            return Ok(ListenerPermit::new(self.id, view));
        } else {
            Reason::ListenerFull
        };
        counters.connection_ends.count(rejected);
        Err(rejected)
    }

    /// Counts a failed `accept`; the client is still waiting.
    pub fn accept_failed(&self, name: &ListenerName) {
        if let Some(view) = self.view(name) {
            view.live.counters(self.id).accept_errors.add(1);
        }
    }
}

impl AcceptedConnection {
    /// The listener.
    pub fn view(&self) -> &ListenerView {
        &self.view
    }

    /// Rejects the connection.
    pub fn reject(mut self, reason: Reason) {
        self.permit.reason = reason;
    }

    /// Admits the connection if this client may connect.
    pub fn identify(self, client: ClientAddr) -> Result<AdmittedConnection, Reason> {
        self.identify_as(client, None)
    }

    /// Like [`AcceptedConnection::identify`], for a client whose address comes from a PROXY header.
    pub fn identify_as(
        mut self,
        client: ClientAddr,
        proxy_header_info: Option<ProxyHeaderInfo>,
    ) -> Result<AdmittedConnection, Reason> {
        if !self.view.config.access.admits(client.ip()) {
            self.permit.reason = Reason::AddressDenied;
            return Err(Reason::AddressDenied);
        }
        if self.worker.bans.contains(&self.view.config, client.ip()) {
            self.permit.reason = Reason::ClientBanned;
            return Err(Reason::ClientBanned);
        }

        if let Some(max) = self.view.config.max_connections_per_client
            && !self.permit.count_client(client, max)
        {
            self.permit.reason = Reason::TooManyConnections;
            return Err(Reason::TooManyConnections);
        }

        let Self { worker, view, permit } = self;
        let live = worker.connections.register(
            worker.id,
            client,
            proxy_header_info.map(Arc::new),
            &view.config.name,
        );
        debug!(target: LOG_MODULE, listener = %view.config.name, %client, connection = %live.id(), "connection accepted");
        Ok(AdmittedConnection {
            worker,
            view,
            live,
            tls_info: None,
            accounting: Accounting::Connection(permit),
        })
    }
}

impl Drop for AdmittedConnection {
    fn drop(&mut self) {
        self.set_close_reason(self.reason());

        if let Accounting::Connection(permit) = &self.accounting
            && permit.is_client_counted
            && let Some(ip) = self.live.client.ip()
        {
            permit.listener.client_counts().release(ip);
        }

        if let Accounting::Connection(permit @ ListenerPermit { has_moved: false, .. }) =
            &self.accounting
        {
            debug!(target: LOG_MODULE, connection = %self.live.id(), reason = %permit.reason(), "connection closed");
            // Other offences were counted with their requests.
            if self.view.config.http().is_none()
                || permit.reason().status() >= 500
                || permit.reason() == Reason::PlainHttpOnTls
            {
                self.worker.count_offence(&self.view, permit.reason(), self.live.client, None);
            }
        }
    }
}

impl AdmittedConnection {
    /// Records the address that the client has connected to, if a failover can move it.
    pub fn set_local_addr(&self, local_addr: &dyn Fn() -> Option<SocketAddr>) {
        if let Some(address) = self.worker.virtual_address(local_addr) {
            self.live.set_virtual_address(address);
        }
    }

    /// Whether it has reached `http.max_connection_requests` or `http.max_connection_age`, or its
    /// address is about to move.
    #[inline]
    pub fn is_used_up(&self) -> bool {
        let http = &self.view.http.settings;
        self.live.is_leaving()
            || http
                .max_connection_requests
                .is_some_and(|max| self.live.requests.read() >= max.into())
            || http
                .max_connection_age
                .is_some_and(|max| self.live.is_older_than(max, &self.worker.connections))
    }

    /// This worker's counters for the listener.
    #[inline]
    pub fn counters(&self) -> &ListenerCounters {
        self.view.live.counters(self.worker.id)
    }

    /// Updates the view to the listener's current configuration. Returns whether it may have
    /// changed.
    #[inline]
    pub fn refresh(&mut self) -> bool {
        self.worker.refresh(&mut self.view)
    }

    /// This client's [`ClientInfo`], for when it is rejected after admission.
    pub fn client_info(&self) -> ClientInfo {
        let worker = Rc::clone(&self.worker);
        let view = self.view.clone();
        let client = self.live.client;
        let connection = Some(self.live.id());
        let proxy_header_info = self.live.proxy_header_info.clone();
        ClientInfo {
            worker,
            view,
            client,
            connection,
            tls_info: self.tls_info.clone(),
            proxy_header_info,
        }
    }

    /// The close reason. Unless [`AdmittedConnection::set_close_reason`] was called, it is a close
    /// by an operator or a panic.
    pub fn reason(&self) -> Reason {
        let reason = match &self.accounting {
            Accounting::Connection(permit) => permit.reason(),
            Accounting::Stream(_) | Accounting::Detached => Reason::ClosedByAdmin,
        };
        if reason == Reason::ClosedByAdmin && self.live.is_leaving() {
            Reason::Draining
        } else {
            reason
        }
    }

    /// Sets the connection's close reason.
    pub fn set_close_reason(&mut self, reason: Reason) {
        if let Accounting::Connection(permit) = &mut self.accounting {
            permit.reason = reason;
        }
    }

    /// The same client, for one of many concurrent requests on its connection. The copy has its own
    /// view and holds no permit. Bytes and the close reason are counted only for the connection
    /// itself.
    #[must_use]
    pub fn clone_for_stream(&self) -> Self {
        self.clone_as(Accounting::Stream(self.view.hold().into()))
    }

    /// The same client, for a task that may outlive its connection.
    #[must_use]
    pub fn clone_detached(&self) -> Self {
        self.clone_as(Accounting::Detached)
    }

    /// Lists a fetch that this client has caused, and that runs without it.
    pub fn list_fetch(&self, kind: FetchKind) -> ConnectionGuard {
        self.worker.connections.register_fetch(&self.live, kind)
    }

    #[inline]
    fn clone_as(&self, accounting: Accounting) -> Self {
        let worker = Rc::clone(&self.worker);
        let view = self.view.clone();
        Self { worker, view, live: self.live.share(), tls_info: self.tls_info.clone(), accounting }
    }

    /// Records how many bytes have passed on the client's stream, as totals.
    #[inline]
    pub fn count_bytes(&self, received: u64, sent: u64) {
        if !matches!(self.accounting, Accounting::Connection(_)) {
            return;
        }
        let (received, sent) = self.live.meter.update(received, sent);
        let counters = self.counters();
        counters.bytes_in.add(received);
        counters.bytes_out.add(sent);
    }
}
