//! Middleware that authorizes each request before its handler runs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use evenkeel_types::{BindAddr, ClientAddr, Reason};
use tokio::sync::watch;

use crate::access::{check_content_type, check_origin};
use crate::app::{ApiResult, AppState, PeerInfo};
use crate::caller::Caller;
use crate::control::ApiRejection;
use crate::guarded_site::is_only_behind_guards;
use crate::node_forwarding;

/// Tells a client, such as the dashboard, that its token only reads.
const ACCESS_HEADER: &str = "evenkeel-access";

/// Forwards allowed requests, and adds headers to every response that forbid caching and content
/// type sniffing.
pub(crate) async fn authorize(
    State(app): State<Arc<AppState>>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut peer: PeerInfo = request.extensions_mut().remove().unwrap_or_else(default_peer);
    let sender = peer.caller;
    let only_reads = app.access.has_read_token(request.headers());
    let caller = if app.access.has_token(request.headers()) {
        Caller::Token
    } else if only_reads {
        // The token may be in other hands than those of the local user who sends it.
        Caller::Unknown
    } else {
        peer.caller.unless_proxied(request.headers())
    };
    peer.caller = caller;
    request.extensions_mut().insert(peer.clone());

    let mut admitted = admit(&app, &request);
    if admitted.is_ok() && only_reads {
        admitted = admit_reader(&app, &request);
    }
    if admitted.is_ok() && app.access.needs_operator(request.uri().path()) {
        peer.caller = caller.identify(&peer.owner, &*app.control).await;
        admitted = admit_operator(&app, &peer, sender).await;
        request.extensions_mut().insert(peer);
    }

    let mut response = match admitted.and_then(|()| node_forwarding::requested_node(&app, &request))
    {
        Ok(Some(node)) => {
            let (head, _) = request.into_parts();
            node_forwarding::forward(&app, &node, head).await.into_response()
        }
        Ok(None) => {
            let _turn = app.work_limiter.wait(request.method(), request.uri().path()).await;
            let is_change = !request.method().is_safe();
            // If an old process does not respond, its last counts stay in use.
            if !matches!(request.uri().path(), "/health" | "/ready") {
                let _ = app.control.sync_old_processes().await;
            }
            let response = next.run(request).await;
            if is_change {
                let _ = app.control.sync_old_processes().await;
            }
            response
        }
        Err(rejection) => {
            match rejection.reason {
                Reason::Unauthorized => app.unauthorized.fetch_add(1, Relaxed),
                Reason::Forbidden => app.forbidden.fetch_add(1, Relaxed),
                _ => 0,
            };
            rejection.into_response()
        }
    };
    let headers = response.headers_mut();
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if only_reads {
        headers.insert(ACCESS_HEADER, HeaderValue::from_static("read-only"));
    }
    response
}

/// Checks the origin first, so that a page cannot even learn whether a token is required.
fn admit(app: &AppState, request: &Request) -> ApiResult<()> {
    // Health checks of load balancers often use HTTP/1.0, which needs no Host. Every browser sends
    // one.
    let is_hostless =
        request.version() == Version::HTTP_10 && !request.headers().contains_key(header::HOST);
    let peer = request.extensions().get::<PeerInfo>();
    let loopback = peer.and_then(|peer| peer.loopback).filter(|_| !is_hostless);
    check_origin(request.uri(), request.headers(), loopback)?;
    app.access.admits(request.uri().path(), request.headers())?;
    let is_empty = request.body().is_end_stream();
    check_content_type(request.method(), request.uri().path(), request.headers(), is_empty)
}

/// Keeps the holder of `admin.read_token` from changes and from credentials.
fn admit_reader(app: &AppState, request: &Request) -> ApiResult<()> {
    let path = request.uri().path();

    let message = if is_change(request) {
        "this token only reads; a change needs `admin.token`".to_owned()
    } else if shows_written_values(path) {
        "the configuration may contain credentials, so reading it needs `admin.token`".to_owned()
    } else if !matches!(path, "/health" | "/ready")
        && let Some(label) = label_with_credential(app)
    {
        format!(
            "the label of route `{label}` may contain a credential; give that route a `name`, or \
             use `admin.token`"
        )
    } else {
        return Ok(());
    };
    Err(ApiRejection::new(Reason::Forbidden, message))
}

/// The harmless start of such a label. The metrics and most views identify a route by its whole label.
fn label_with_credential(app: &AppState) -> Option<String> {
    let snapshot = app.registry.snapshot();
    let mut routes = snapshot.config.listeners.iter().flat_map(|listener| listener.routes());

    let route = routes.find(|route| route.shown_label() != &*route.label)?;
    Some(route.shown_label().to_owned())
}

/// Admits root, the user of the process and `admin.group`. Without that key, the permissions of a
/// unix socket decide, so that it can also admit its group. With it, the users of a guarded site that
/// leads to the socket count as members. `sender` has opened the connection.
async fn admit_operator(app: &AppState, peer: &PeerInfo, sender: Caller) -> ApiResult<()> {
    let snapshot = app.registry.snapshot();
    let config = &snapshot.config;
    let group = config.admin.as_ref().and_then(|admin| admin.group.clone());
    let has_restricted_socket = peer.client == ClientAddr::Unix
        && config.admin.as_ref().is_some_and(|admin| !admin.mode.admits_others());
    if group.is_none() && has_restricted_socket {
        return Ok(());
    }
    if has_restricted_socket
        && let Some(BindAddr::Unix(socket)) = config.admin.as_ref().map(|admin| &admin.bind)
        && sender.is_balancer(&*app.control)
        && is_only_behind_guards(socket, &snapshot)
    {
        return Ok(());
    }
    drop(snapshot);
    peer.caller.check_operator(group, &*app.control).await
}

fn shows_written_values(path: &str) -> bool {
    let segments: Vec<_> = path.split('/').skip(3).collect();
    matches!(
        segments[..],
        ["config", ..]
            | ["fleet", "config"]
            | ["sites", _]
            | ["listeners", _, "routes", ..]
            | ["explain"]
    )
}

fn is_change(request: &Request) -> bool {
    !request.method().is_safe() && request.uri().path() != "/api/v1/explain"
}

/// For a router that is served by other code: applies the rules for loopback, which are the
/// strictest.
fn default_peer() -> PeerInfo {
    let (_, closing) = watch::channel(false);
    PeerInfo {
        client: ClientAddr::Unix,
        caller: Caller::Unknown,
        owner: Arc::default(),
        loopback: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        closing,
    }
}
