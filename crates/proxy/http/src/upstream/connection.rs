//! The target's side of an exchange.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_http1::ResponseDefect;
use evenkeel_net::rt::Instant;
use evenkeel_net::{BufferPool, DetachedStream, Probing, Socket, Stream};
use evenkeel_state::{ByteMeter, Lease, ServerName};
use evenkeel_types::TargetAddr;

use crate::transport::Transport;
use crate::upstream::target_stream::TargetStream;

/// How long after it was opened a tunnel stream is reused for further requests. On a busy tunnel
/// this saves most of the per-stream work. It is short enough that requests still follow the best
/// path to their agent, do not delay a migration, and still measure the agent's load.
pub(crate) const STREAM_REUSE_PERIOD: Duration = Duration::from_millis(100);

/// A connection to a target, new or reused, or a stream of another protocol.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) transport: Transport<dyn TargetStream>,
    /// How much of its traffic has been counted.
    meter: ByteMeter,
    /// It has served an earlier request.
    pub(crate) reused: bool,
    /// Its request is complete, and it can serve another one.
    pub(crate) reusable: bool,
    /// The body of its response had to be repaired.
    pub(crate) is_repaired: bool,
    /// It gets keep-alive probes while it is idle.
    is_probed: bool,
    /// Why its response was rejected, if the unparsed bytes do not show that.
    pub(crate) defect: Option<ResponseDefect>,
    /// See [`Destination::settings_hash`](evenkeel_types::Destination::settings_hash).
    terms: u64,
    /// The name that was requested instead of the target's own.
    pub(crate) server_name: Option<ServerName>,
    /// The peer's address, if the target is configured by name, since the name may resolve to
    /// another address by now. Boxed, so that other idle connections need fewer cache lines.
    peer: Option<Box<SocketAddr>>,
    /// The end of reuse, for a stream through a tunnel and with `max_connection_age`.
    pub(crate) reuse_until: Option<Instant>,
}

/// An idle [`Upstream`] on its way to another worker.
pub(super) struct DetachedUpstream {
    stream: DetachedStream,
    is_probed: bool,
    meter: ByteMeter,
    terms: u64,
    server_name: Option<ServerName>,
    peer: Option<Box<SocketAddr>>,
    reuse_until: Option<Instant>,
}

impl DetachedUpstream {
    /// Closes a connection that cannot move.
    pub(super) fn new(upstream: Upstream) -> Option<Self> {
        let Upstream { transport, is_probed, meter, terms, server_name, peer, reuse_until, .. } =
            upstream;
        let Transport::Http1(stream) = transport else { return None };
        Some(Self {
            stream: stream.detach()?,
            is_probed,
            meter,
            terms,
            server_name,
            peer,
            reuse_until,
        })
    }

    pub(super) fn attach(self, buffers: &BufferPool) -> Option<Upstream> {
        let Self { stream, is_probed, meter, terms, server_name, peer, reuse_until } = self;
        Some(Upstream {
            transport: Transport::Http1(stream.attach(buffers).ok()?),
            meter,
            reused: true,
            reusable: true,
            is_probed,
            defect: None,
            is_repaired: false,
            terms,
            server_name,
            peer,
            reuse_until,
        })
    }
}

impl Transport<dyn TargetStream> {
    /// The connection, which may be shared.
    #[inline]
    pub(crate) fn connection(&self) -> &Stream {
        match self {
            Self::Http1(stream) => stream,
            Self::Frames(stream) => stream.connection(),
        }
    }
}

impl Upstream {
    /// A new connection.
    pub(crate) fn new(stream: Stream, lease: &Lease) -> Self {
        // Cleared by `mark_response_complete`.
        stream.reset_on_drop_if_tunnelled();
        let max_age = if stream.is_tunnelled() {
            Some(STREAM_REUSE_PERIOD)
        } else {
            lease.pool().config.max_connection_age
        };
        let reuse_until = max_age.map(|age| Instant::now() + age);
        let by_name = matches!(lease.target().address, TargetAddr::Name { .. });
        let peer = by_name.then(|| stream.peer_addr()).flatten().map(Box::new);
        let terms = lease.destination().settings_hash();
        Self {
            transport: Transport::Http1(stream),
            meter: ByteMeter::default(),
            reused: false,
            is_probed: is_probed(lease),
            reusable: false,
            defect: None,
            is_repaired: false,
            terms,
            server_name: lease.server_name().cloned(),
            peer,
            reuse_until,
        }
    }

    /// A stream for one request. `reused`: its connection has served an earlier one.
    pub(crate) fn of_stream(stream: impl TargetStream, reused: bool) -> Self {
        Self {
            transport: Transport::Frames(Rc::new(stream)),
            meter: ByteMeter::default(),
            reused,
            is_probed: false,
            reusable: false,
            defect: None,
            is_repaired: false,
            terms: 0,
            server_name: None,
            peer: None,
            reuse_until: None,
        }
    }

    /// Prepares the connection for another request, if it suits this lease. With `check_socket`,
    /// checks with a system call that it is still open, not only by the runtime's readiness.
    #[inline(always)]
    pub(crate) fn try_reuse(mut self, lease: &Lease, check_socket: bool) -> Option<Self> {
        (self.reused, self.reusable) = (true, false);
        self.is_usable(lease, check_socket).then(|| {
            lease.counters().reused.add(1);
            self.transport.connection().reset_on_drop_if_tunnelled();
            self
        })
    }

    /// The whole response has arrived, so dropping the connection no longer cancels the request.
    #[inline]
    pub(crate) fn mark_response_complete(&self) {
        self.transport.reset_on_drop(false);
    }

    /// Keeps a NAT or firewall from forgetting the idle connection.
    pub(crate) fn probe_while_idle(&self) {
        if self.is_probed
            && let Some(socket) = self.transport.connection().transport_socket()
        {
            socket.set_probing(Probing::Regular);
        }
    }

    /// Probes the connection of a request if the pool allows that, and then returns its socket.
    pub(crate) fn probe(&self, lease: &Lease, probing: Probing) -> Option<&Socket> {
        let socket = self.transport.connection().transport_socket().filter(|_| is_probed(lease))?;
        socket.set_probing(probing);
        Some(socket)
    }

    /// Whether the target has closed the idle connection, or has sent something on it.
    pub(crate) fn is_stale(&self, check_socket: bool) -> bool {
        self.transport.http1().is_none_or(|stream| stream.is_stale(check_socket))
    }

    /// Whether the target cannot have read a request that began at this [`Stream::mark`] of the
    /// connection. Only valid after it has closed cleanly, or has reset the stream.
    pub(crate) fn is_unread_since(&self, mark: u64) -> bool {
        matches!(&self.transport, Transport::Frames(stream) if stream.is_unprocessed())
            || self.transport.connection().is_unread_since(mark)
    }

    /// How much of a request's body to keep for a retry.
    #[inline]
    pub(crate) fn max_replay_bytes(&self, lease: &Lease) -> usize {
        /// HTTP/2's initial window, which we send before a refusal can arrive.
        const MIN_HTTP2_BYTES: usize = 64 * 1024;
        /// More than the windows on the way to an agent take, before it says that it has no route.
        const MIN_ROUTED_BYTES: usize = 1024 * 1024;
        match (lease.pool().config.retry.body_bytes as usize, &self.transport) {
            (bytes, _) if lease.pool().has_choice_of_routes() => bytes.max(MIN_ROUTED_BYTES),
            (bytes @ 1.., Transport::Frames(_)) => bytes.max(MIN_HTTP2_BYTES),
            (bytes, _) => bytes,
        }
    }

    /// Counts the traffic so far for the lease's target.
    #[inline]
    pub(crate) fn count_bytes(&self, lease: &Lease) {
        lease.count_bytes(&self.meter, self.transport.received(), self.transport.sent());
    }

    /// Whether it was opened for the server name that this lease requests.
    #[inline]
    pub(crate) fn has_server_name_of(&self, lease: &Lease) -> bool {
        self.server_name.as_ref() == lease.server_name()
    }

    fn is_usable(&self, lease: &Lease, check_socket: bool) -> bool {
        let destination = lease.destination();
        let has_same_address =
            self.peer.as_ref().is_none_or(|peer| destination.addresses().contains(peer));
        self.terms == destination.settings_hash()
            && has_same_address
            && self.has_server_name_of(lease)
            && !self.is_stale(check_socket)
    }
}

/// Whether the connections of a lease's pool get keep-alive probes.
pub(crate) fn is_probed(lease: &Lease) -> bool {
    !lease.pool().config.retry.ack_timeout.is_zero()
}
