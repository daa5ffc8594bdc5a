//! Gets a connection to a target (an idle one, a new one, or a stream of a shared one), and pools
//! it after use.

use evenkeel_config::PoolProtocol;
use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{DialError, Stream, dial_with_tls};
use evenkeel_state::{AdmittedConnection, ErrorDetail, Lease};
use evenkeel_types::Reason;

use crate::downstream::client::Downstream;
use crate::upstream::connection::Upstream;
use crate::upstream::h2::{H2Grant, StreamNeeds};
use crate::upstream::idle_pool::ReuseCheck;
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
    /// For a stream of HTTP/2.
    pub(crate) stream: StreamNeeds,
}

impl ConnectOptions {
    /// The granted stream or connection; `None` if the caller has to connect in HTTP/1.
    fn accept(self, grant: H2Grant, lease: &Lease) -> Option<Upstream> {
        if matches!(&grant, H2Grant::Stream(stream, _) if self.websocket && !stream.allows_websocket())
        {
            lease.excuse_failures();
            return None;
        }
        Upstream::of_grant(grant, lease, self.fresh)
    }

    fn checks_socket(self) -> bool {
        self.reuse_check != ReuseCheck::Runtime
    }
}

impl Upstream {
    /// What the HTTP/2 pool has granted; `None` if the caller has to connect in HTTP/1. With
    /// `fresh`, the request has already failed once because a connection had ended.
    pub(crate) fn of_grant(grant: H2Grant, lease: &Lease, fresh: bool) -> Option<Self> {
        match grant {
            H2Grant::Stream(stream, reused) => Some(Self::of_stream(stream, reused && !fresh)),
            H2Grant::Http1(stream) => stream.map(|stream| Self::new(stream, lease)),
        }
    }
}

impl WorkerContext {
    /// An idle connection, if there is one and it suffices; otherwise a new one. `None` if the
    /// client disconnects meanwhile.
    pub(crate) async fn connect(
        &self,
        lease: &Lease,
        client: &mut Downstream,
        options: ConnectOptions,
    ) -> Result<Option<Upstream>, Reason> {
        let protocol = lease.pool().config.protocol;
        if !options.fresh
            && protocol != PoolProtocol::Http2
            && let Some(upstream) = self
                .idle
                .take(lease, options.reuse_check)
                .or_else(|| self.tunnel_streams.take(lease, options.reuse_check))
        {
            return Ok(Some(upstream));
        }
        if protocol == PoolProtocol::Http1 {
            let peer = lease.tls_connector();
            let retry = &lease.pool().config.retry;
            let is_repeatable = options.reuse_check == ReuseCheck::Runtime
                && retry.on_connect
                && retry.on_stale
                && !options.fresh;
            if is_repeatable && peer.is_none() {
                return await_dial(self.dial.dial_early(lease.destination()), lease, client).await;
            }
            let dialling =
                dial_with_tls(&*self.dial, lease.destination(), peer.as_deref(), &self.buffers);
            return await_dial(dialling, lease, client).await;
        }
        let grant = if options.http1 && protocol != PoolProtocol::Http2 {
            Some(H2Grant::Http1(None))
        } else {
            self.h2_pool.try_get(lease, options.checks_socket(), options.stream)
        };
        match grant {
            Some(grant @ H2Grant::Stream(..)) if !options.websocket => {
                Ok(Upstream::of_grant(grant, lease, options.fresh))
            }
            // Boxed, so that it does not enlarge the future of every request.
            grant => Box::pin(self.connect_http2(lease, client, options, grant)).await,
        }
    }

    /// Like [`WorkerContext::connect`], for connections that identify their client to the target:
    /// an idle one that has served this client, or a new one.
    pub(crate) async fn connect_for_client(
        &self,
        admitted: &AdmittedConnection,
        lease: &Lease,
        client: &mut Downstream,
        options: ConnectOptions,
    ) -> Result<Option<Upstream>, Reason> {
        let protocol = lease.pool().config.protocol;
        if !options.fresh
            && protocol != PoolProtocol::Http2
            && let Some(upstream) = self.per_client.take(admitted, lease, options.checks_socket())
        {
            return Ok(Some(upstream));
        }
        let to = admitted.destination_for(lease, || client.local_addr());
        if protocol == PoolProtocol::Http2 || (protocol == PoolProtocol::Auto && !options.http1) {
            let waiting = self.h2_pool.wait_for_client(
                lease,
                admitted,
                &to,
                options.checks_socket(),
                options.stream,
            );
            let rt::Either::Left(grant) = rt::either(waiting, client.disconnected()).await else {
                return Ok(None);
            };
            if let Some(upstream) = options.accept(grant?, lease) {
                return Ok(Some(upstream));
            }
        }
        let peer = lease.tls_connector().map(|peer| match protocol {
            PoolProtocol::Http1 => peer,
            _ => peer.with_alpn("http/1.1").into(),
        });
        let dialling = dial_with_tls(&*self.dial, &to, peer.as_deref(), &self.buffers);
        await_dial(dialling, lease, client).await
    }

    /// Puts a reusable connection into the matching idle pool. `client` is the client that it
    /// served, or `None` for a subrequest. `reuse_check` is the check that the request needed.
    #[inline]
    pub(crate) fn release_upstream(
        &self,
        lease: &Lease,
        target: Upstream,
        client: Option<&AdmittedConnection>,
        reuse_check: ReuseCheck,
        now: Instant,
    ) {
        let config = &lease.pool().config;
        let identified_client = client.filter(|_| lease.destination().forwards_client_addr());
        match (target.transport.is_tunnelled(), identified_client) {
            (false, None) => {
                self.idle.put(lease.id(), target, config.max_idle, now + config.keep_alive_timeout);
            }
            (false, Some(client)) => {
                self.per_client.put(client, lease, target, now + config.keep_alive_timeout);
            }
            (true, None) => self.tunnel_streams.put(lease, target, reuse_check, now),
            // The stream must not serve other clients, and there is no per-client pool for tunnel
            // streams.
            (true, Some(_)) => {}
        }
    }

    /// A stream of an HTTP/2 connection, or a connection of its own if the target or the request
    /// prefers HTTP/1. `grant` is what was available at once.
    async fn connect_http2(
        &self,
        lease: &Lease,
        client: &mut Downstream,
        options: ConnectOptions,
        grant: Option<H2Grant>,
    ) -> Result<Option<Upstream>, Reason> {
        let grant = if let Some(grant) = grant {
            grant
        } else {
            let waiting = self.h2_pool.wait(lease, options.checks_socket(), options.stream);
            let rt::Either::Left(grant) = rt::either(waiting, client.disconnected()).await else {
                return Ok(None);
            };
            grant?
        };
        if let Some(upstream) = options.accept(grant, lease) {
            return Ok(Some(upstream));
        }
        // Offer only HTTP/1.1 in ALPN: given both, most targets would choose HTTP/2.
        let peer = lease.tls_connector().map(|peer| peer.with_alpn("http/1.1"));
        let dialling =
            dial_with_tls(&*self.dial, lease.destination(), peer.as_ref(), &self.buffers);
        let dialled = await_dial(dialling, lease, client).await;
        if matches!(dialled, Err(Reason::TlsHandshakeFailed)) && !options.websocket {
            self.h2_pool.forget_http1_preference(lease);
        }
        dialled
    }
}

/// Waits for a new connection, and records the outcome. Returns `None` if the client disconnects
/// meanwhile.
async fn await_dial(
    dialling: impl Future<Output = Result<Stream, DialError>>,
    lease: &Lease,
    client: &mut Downstream,
) -> Result<Option<Upstream>, Reason> {
    match rt::either(dialling, client.disconnected()).await {
        rt::Either::Left(Ok(stream)) => {
            lease.counters().connects.add(1);
            Ok(Some(Upstream::new(stream, lease)))
        }
        rt::Either::Left(Err(error)) => {
            lease.counters().connect_errors.add(1);
            let reason = error.reason;
            lease.set_protocol_error(error.detail().map(|what| ErrorDetail { reason, what }));
            Err(reason)
        }
        rt::Either::Right(()) => Ok(None),
    }
}
