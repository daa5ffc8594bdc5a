//! Gets a connection to a target in its pool's protocol, and pools it after use.
//!
//! This is the only place that selects code by protocol. Each protocol has a submodule with two
//! functions: `try_get` returns what is available at once, and `open` waits. They yield a connection
//! that carries HTTP/1, or a [`TargetStream`](super::target_stream::TargetStream).

mod fastcgi;
mod http1;
mod http2;
mod persistence;

use evenkeel_config::PoolProtocol;
use evenkeel_http1::Head;
use evenkeel_net::rt::Instant;
use evenkeel_state::{AdmittedConnection, Lease};
use evenkeel_types::{Destination, Reason};

use crate::upstream::connection::Upstream;
use crate::upstream::idle_pool::{IdleConnection, ReuseCheck};
use crate::upstream::surplus;
use crate::worker_context::WorkerContext;

/// What a request needs of its connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ConnectOptions {
    /// A new one.
    pub(crate) fresh: bool,
    /// How thoroughly to check that an idle connection is still open.
    pub(crate) reuse_check: ReuseCheck,
    /// Use HTTP/1 if the target supports it, because the request is an upgrade or authenticates the
    /// connection.
    pub(crate) http1: bool,
    /// The request opens a WebSocket.
    pub(crate) websocket: bool,
    /// The request cannot be repeated, and its target is not known to keep connections open.
    pub(crate) doubts_reuse: bool,
    /// Data may follow the request's head.
    pub(crate) has_body: bool,
    /// The request must not be sent twice, and its agent is the only target that could take it.
    pub(crate) is_committed: bool,
}

/// Gets the connection for one attempt.
pub(crate) struct Connector<'c> {
    pub(crate) shared: &'c WorkerContext,
    pub(crate) lease: &'c Lease,
    /// The head for the target.
    pub(crate) head: &'c Head,
    /// What it gets instead of the head, if the protocol [is CGI](PoolProtocol::is_cgi).
    pub(crate) cgi_params: Option<&'c [u8]>,
    /// Set if connections identify their client to the target, so that they can serve no other.
    pub(crate) client: Option<&'c AdmittedConnection>,
    pub(crate) options: ConnectOptions,
}

impl Connector<'_> {
    /// An idle connection, or a stream of an open one.
    #[inline]
    pub(crate) fn try_get(&self) -> Option<Upstream> {
        match self.protocol() {
            PoolProtocol::Http1 => http1::try_get(self),
            PoolProtocol::Http2 => http2::try_get(self),
            PoolProtocol::Auto => http1::try_get(self).or_else(|| http2::try_get(self)),
            PoolProtocol::FastCgi => None,
        }
    }

    /// Waits for a connection after [`Self::try_get`] had none. `to` is the lease's destination, with
    /// the client's address if that is forwarded.
    ///
    /// # Errors
    /// The target could not be reached, or has no room.
    pub(crate) async fn open(&self, to: &Destination) -> Result<Upstream, Reason> {
        if self.options.doubts_reuse
            && let Some(upstream) = Box::pin(self.observe_idle()).await
        {
            return Ok(upstream);
        }
        if self.lease.target().has_surplus_connections()
            && let Some(upstream) = Box::pin(self.take_over()).await
        {
            return Ok(upstream);
        }

        match self.protocol() {
            PoolProtocol::Http1 => http1::open(self, to).await,
            // Boxed, so that it does not enlarge the future of every request.
            PoolProtocol::Http2 | PoolProtocol::Auto => Box::pin(http2::open(self, to)).await,
            PoolProtocol::FastCgi => Box::pin(fastcgi::open(self, to)).await,
        }
    }

    /// An idle connection that is seen to stay open. Any other is closed, since the target may accept no
    /// new one beside it.
    async fn observe_idle(&self) -> Option<Upstream> {
        let is_worth_a_wait = persistence::is_worth_a_wait(self.lease);
        let options = ConnectOptions { doubts_reuse: false, ..self.options };
        let upstream = http1::try_get(&Connector { options, ..*self })?;

        (is_worth_a_wait && persistence::stays_open(&upstream, self.lease).await)
            .then_some(upstream)
    }

    /// Takes the place of an idle connection on any worker, and that connection itself if it suits.
    async fn take_over(&self) -> Option<Upstream> {
        let detached = surplus::make_room(self.lease.target()).await?;
        let upstream = detached.attach(&self.shared.buffers)?;

        let ConnectOptions { fresh, reuse_check, doubts_reuse, .. } = self.options;
        if fresh || reuse_check == ReuseCheck::RecentlyUsed || self.client.is_some() {
            return None;
        }

        if doubts_reuse && !persistence::stays_open(&upstream, self.lease).await {
            return None;
        }

        // This runtime has not polled the socket yet, so only the kernel knows whether it is open.
        upstream.try_reuse(self.lease, true)
    }

    fn protocol(&self) -> PoolProtocol {
        self.lease.pool().config.protocol
    }

    fn checks_socket(&self) -> bool {
        self.options.reuse_check != ReuseCheck::Runtime
    }
}

impl WorkerContext {
    /// Puts a reusable connection into the matching idle pool. `client` is the client that it
    /// served, or `None` for a subrequest. `reuse_check` is the check that the request needed.
    #[inline(always)]
    pub(crate) fn release_upstream(
        &self,
        lease: &Lease,
        mut target: Upstream,
        client: Option<&AdmittedConnection>,
        reuse_check: ReuseCheck,
        now: Instant,
    ) {
        let config = &lease.pool().config;
        let identified_client = client.filter(|_| lease.destination().forwards_client_addr());
        if target.transport.is_tunnelled() {
            // A stream that identifies a client must not serve others, and there is no per-client
            // pool for tunnel streams.
            if identified_client.is_none() {
                self.tunnel_streams.put(lease, target, reuse_check, now);
            }
            return;
        }

        if target.reused && !lease.target().live.keeps_connections() {
            lease.target().live.set_keeps_connections(true);
        }

        // A connection has no deadline yet if a reload has added the key.
        if let Some(max_age) = config.max_connection_age
            && *target.reuse_until.get_or_insert(now + max_age) <= now
        {
            return;
        }

        let mut permit = None;
        if lease.target().max_connections.is_some() {
            let Some(acquired) = lease.idle_permit() else { return };
            permit = Some(acquired);
            self.watch_surplus(lease.target());
        }

        let expires = now + config.keep_alive_timeout;
        let connection = IdleConnection { upstream: target, expires, permit };
        match identified_client {
            None => self.idle.put(lease.id(), connection, config.max_idle),
            Some(client) => self.per_client.put(client, lease, connection),
        }
    }
}
