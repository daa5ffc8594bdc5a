//! Serves the API on its sockets.
#![expect(
    clippy::disallowed_types,
    reason = "this is the control side, which is not a plane: it stays on tokio"
)]

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use evenkeel_net::task::spawn_in;
use evenkeel_types::{ClientAddr, Reason};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::app::PeerInfo;
use crate::caller::Caller;
use crate::control::ApiRejection;
use crate::server::connection_limit::{ConnectionLimiter, ConnectionPermit, RequestGuard};
use crate::server::parse_errors::ParseErrorRewriter;
use crate::server::write_timeout::WriteTimeout;
use crate::time_format::http_date;

/// How long a head may take to arrive, including the idle time before it.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may accept no bytes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest request head: a path, a token, and what browsers add.
const MAX_HEAD_BYTES: usize = 32 << 10;
/// How long responses in progress may take at shutdown.
pub(crate) const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// The pause after `accept` fails for lack of descriptors or memory.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);

/// A non-blocking listening socket.
#[derive(Debug)]
pub enum AdminSocket {
    /// TCP. On a loopback address, requests must name this machine as their host.
    Tcp(std::net::TcpListener),
    /// A unix socket, protected by file permissions.
    Unix(std::os::unix::net::UnixListener),
}

/// Serves the API on these sockets until `shutdown`, then gives responses in progress at most two
/// more seconds. Connection and `accept` errors do not end it. Must be called within a tokio
/// runtime with I/O and time enabled.
///
/// `max_connections` limits concurrent connections; the API is meant for operators, scrapers and
/// probes, not the public. Each address has its own limit, so that exhausting the TCP limit does
/// not block the unix socket.
///
/// # Errors
/// If a socket cannot be registered with the runtime. Then nothing is served.
pub async fn serve(
    sockets: Vec<AdminSocket>,
    router: Router,
    max_connections: usize,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let shutdown = async {
        shutdown.await;
        SHUTDOWN_GRACE
    };
    serve_until(sockets, router, max_connections, shutdown).await
}

/// Like [`serve()`], but `shutdown` returns the grace period for responses in progress.
///
/// # Errors
/// Like [`serve()`].
pub async fn serve_until(
    sockets: Vec<AdminSocket>,
    router: Router,
    max_connections: usize,
    shutdown: impl Future<Output = Duration>,
) -> io::Result<()> {
    let (stop, stopped) = watch::channel(false);
    let shared = ServerContext { router, stopped };
    let mut acceptors = Vec::new();
    for socket in sockets {
        acceptors.push(match socket {
            AdminSocket::Tcp(socket) => {
                let bound = socket.local_addr()?;
                AsyncListener::Tcp(tokio::net::TcpListener::from_std(socket)?, bound)
            }
            AdminSocket::Unix(socket) => {
                AsyncListener::Unix(tokio::net::UnixListener::from_std(socket)?)
            }
        });
    }
    let mut tasks = JoinSet::new();
    for acceptor in acceptors {
        spawn_in(
            &mut tasks,
            accept(acceptor, shared.clone(), ConnectionLimiter::new(max_connections)),
        );
    }
    drop(shared);
    let grace_period = shutdown.await;
    stop.send_replace(true);
    let ended = async { while tasks.join_next().await.is_some() {} };
    // Dropping the set aborts the remaining tasks.
    let _ = tokio::time::timeout(grace_period, ended).await;
    Ok(())
}

#[derive(Clone)]
struct ServerContext {
    router: Router,
    stopped: watch::Receiver<bool>,
}

enum AsyncListener {
    Tcp(tokio::net::TcpListener, SocketAddr),
    Unix(tokio::net::UnixListener),
}

/// Accepts connections until the server stops, then waits for the open ones.
async fn accept(acceptor: AsyncListener, shared: ServerContext, permits: Arc<ConnectionLimiter>) {
    let mut connections = JoinSet::new();
    let mut stopped = shared.stopped.clone();
    loop {
        tokio::select! {
            accepted = next(&acceptor, &shared, &permits) => match accepted {
                Ok(connection) => {
                    spawn_in(&mut connections, connection);
                    // Let an evicted connection release its descriptor before accepting the next.
                    tokio::task::yield_now().await;
                }
                Err(_) => tokio::time::sleep(ACCEPT_ERROR_DELAY).await,
            },
            Some(_) = connections.join_next() => {}
            () = wait_for_stop(&mut stopped) => break,
        }
    }
    drop(acceptor);
    while connections.join_next().await.is_some() {}
}

/// Accepts one connection.
async fn next(
    acceptor: &AsyncListener,
    shared: &ServerContext,
    permits: &Arc<ConnectionLimiter>,
) -> io::Result<std::pin::Pin<Box<dyn Future<Output = ()> + Send>>> {
    let router = shared.router.clone();
    let closing = shared.stopped.clone();
    let owner = Arc::default();
    Ok(match acceptor {
        AsyncListener::Tcp(listener, bound) => {
            let (stream, peer) = listener.accept().await?;
            // Responses are small and complete, so there is nothing to gain by waiting for more
            // data.
            let _ = stream.set_nodelay(true);
            let loopback = bound.ip().to_canonical().is_loopback().then_some(*bound);
            let caller = Caller::Tcp { from: peer, to: *bound };
            let peer = PeerInfo {
                client: ClientAddr::from_socket(peer),
                caller,
                owner,
                loopback,
                closing,
            };
            Box::pin(connection(stream, router, peer, permits.acquire()))
        }
        AsyncListener::Unix(listener) => {
            let (stream, _) = listener.accept().await?;
            let caller = stream.peer_cred().map_or(Caller::Unknown, |peer| Caller::Unix {
                user: peer.uid(),
                pid: peer.pid().map(i32::cast_unsigned),
            });
            let peer =
                PeerInfo { client: ClientAddr::Unix, caller, owner, loopback: None, closing };
            Box::pin(connection(stream, router, peer, permits.acquire()))
        }
    })
}

async fn connection<S>(stream: S, router: Router, peer: PeerInfo, permit: Arc<ConnectionPermit>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut closing = peer.closing.clone();
    let handlers = TowerToHyperService::new(router);
    let request_permit = Arc::clone(&permit);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let request_guard =
            request_permit.begin_request(matches!(request.uri().path(), "/health" | "/ready"));
        request.extensions_mut().insert(peer.clone());
        let response = handlers.call(request);
        async move {
            let response = if request_guard.is_some() { response.await? } else { too_many() };
            Ok::<_, Infallible>(finish_response(response, request_guard))
        }
    });
    let io = TokioIo::new(ParseErrorRewriter::new(WriteTimeout::new(stream, WRITE_TIMEOUT)));
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        // The library caches the date by the monotonic clock, so it would be wrong after the system
        // time was changed.
        .auto_date_header(false)
        .serve_connection(io, service);
    let mut serving = std::pin::pin!(serving);
    // Connection errors are ignored, since the client can no longer be notified.
    tokio::select! {
        _ = serving.as_mut() => return,
        () = permit.evicted() => return,
        () = wait_for_stop(&mut closing) => serving.as_mut().graceful_shutdown(),
    }
    let _ = serving.await;
}

fn too_many() -> Response {
    ApiRejection::new(Reason::Overloaded, "too many requests are in progress; try again")
        .into_response()
}

/// Adds the date to a response. Its request counts as in progress until the last byte is handed
/// over.
fn finish_response(mut response: Response, request_guard: Option<RequestGuard>) -> Response {
    if let Ok(date) = HeaderValue::try_from(http_date(SystemTime::now())) {
        response.headers_mut().insert(header::DATE, date);
    }
    response.map(|body| {
        Body::new(body.map_err(move |error| {
            let _ = &request_guard;
            error
        }))
    })
}

/// Waits until the server stops. An error means that the server is gone, which amounts to the same.
async fn wait_for_stop(stopped: &mut watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
