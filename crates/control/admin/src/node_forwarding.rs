//! Forwards API requests to other nodes of the cluster, and serves theirs.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use evenkeel_admin_api::{ErrorBody, NODE_HEADER, PREFIX};
use evenkeel_state::{ApiCall, Node};
use evenkeel_types::{ClientAddr, Reason};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use tokio::sync::{mpsc, oneshot, watch};

use crate::app::{ApiResult, AppState, PeerInfo};
use crate::caller::Caller;
use crate::control::ApiRejection;
use crate::error::REASON_HEADER;

/// How many calls from other nodes may be queued.
const MAX_QUEUED_CALLS: usize = 64;

/// The node that should handle the request, unless it is this one.
pub(crate) fn requested_node(app: &AppState, request: &Request) -> ApiResult<Option<Node>> {
    let Some(name) = request.headers().get(NODE_HEADER) else { return Ok(None) };
    // Checked here, too: some paths need no token, and must not show which nodes there are.
    if !is_open_to_nodes(request.method().as_str(), request.uri().path()) {
        return Err(closed_to_nodes());
    }
    let directory = app.registry.nodes().directory().ok_or_else(no_cluster)?;
    if name == directory.own.name.as_str() {
        return Ok(None);
    }
    let named = directory.others.values().filter(|node| name == node.name.as_str());
    let unknown = || {
        ApiRejection::not_found(format!("there is no node {name:?}; see `evenkeel status nodes`"))
    };
    named.max_by_key(|node| node.last_seen).cloned().map(Some).ok_or_else(unknown)
}

pub(crate) fn no_cluster() -> ApiRejection {
    ApiRejection::not_found(
        "this process is not a node of a cluster: it was started without [cluster]",
    )
}

/// Forwards a request and returns the node's response. The node audits the changes that reach it; a
/// change that gets no response is audited here.
pub(crate) async fn forward(app: &AppState, node: &Node, head: Parts) -> ApiResult<Response> {
    let response = send_to_node(app, node, &head.method, &head.uri).await;
    match (audit_action(head.method.as_str(), head.uri.path()), head.extensions.get::<PeerInfo>()) {
        (Some((what, agent)), Some(peer)) if response.is_err() => {
            let subject =
                agent.map_or_else(|| node.name.to_string(), |id| format!("{id} at {}", node.name));
            app.record(peer, what, &subject, response)
        }
        _ => response,
    }
}

/// What the audit log calls a change that is open to nodes, and the agent that it is about.
fn audit_action<'p>(method: &str, path: &'p str) -> Option<(&'static str, Option<&'p str>)> {
    let segments: Vec<&str> = path.strip_prefix(PREFIX)?.split('/').collect();
    match (method, &segments[..]) {
        ("POST", &["", "agents", id, "move"]) => Some(("move-agent", Some(id))),
        ("POST", &["", "agents", id, "drain"]) => Some(("drain-agent", Some(id))),
        ("POST", &["", "agents", id, "enable"]) => Some(("enable-agent", Some(id))),
        ("POST", &["", "node", "drain"]) => Some(("drain-node", None)),
        ("POST", &["", "node", "enable"]) => Some(("enable-node", None)),
        _ => None,
    }
}

async fn send_to_node(
    app: &AppState,
    node: &Node,
    method: &Method,
    uri: &Uri,
) -> ApiResult<Response> {
    let (response, response_rx) = oneshot::channel();
    let line = format!("{method} {uri}");
    let calls = app.registry.nodes().outgoing_calls.get().ok_or_else(no_cluster)?;
    // If sending fails, so does the wait below.
    let _ = calls.send(ApiCall { peer: node.address, line, response }).await;
    let (status, body) = response_rx.await.map_err(|_| {
        let what = format!(
            "node {} ({}) does not respond: it cannot be reached, or its admin API is off",
            node.name,
            node.state.as_str()
        );
        ApiRejection::new(Reason::NodeUnreachable, what)
    })?;
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    let rejection =
        (!status.is_success()).then(|| serde_json::from_slice::<ErrorBody>(&body).ok()).flatten();
    let reason = rejection.and_then(|body| HeaderValue::try_from(body.error.reason).ok());
    Ok((
        status,
        [(header::CONTENT_TYPE, "application/json")],
        reason.map(|reason| [(REASON_HEADER, reason)]),
        body,
    )
        .into_response())
}

/// Serves requests from other nodes, until dropped. `handlers` check no token, since the callers
/// have authenticated as nodes.
pub(crate) async fn serve_nodes(app: Arc<AppState>, handlers: Router) {
    let (sender, mut calls) = mpsc::channel(MAX_QUEUED_CALLS);
    app.registry.nodes().incoming_calls.get_or_init(|| sender);
    while let Some(call) = calls.recv().await {
        tokio::spawn(handle_call(Arc::clone(&app), handlers.clone(), call));
    }
}

async fn handle_call(app: Arc<AppState>, handlers: Router, call: ApiCall) -> Option<()> {
    let (method, uri) = call.line.split_once(' ')?;
    let peer = PeerInfo {
        client: ClientAddr::from_socket(call.peer),
        caller: Caller::Unknown,
        owner: Arc::default(),
        loopback: None,
        closing: watch::channel(false).1,
    };
    let request =
        Request::builder().method(method).uri(uri).extension(peer).body(Body::empty()).ok()?;
    let response = if is_open_to_nodes(method, request.uri().path()) {
        let _turn = app.work_limiter.wait(request.method(), request.uri().path()).await;
        TowerToHyperService::new(handlers).call(request).await.ok()?
    } else {
        closed_to_nodes().into_response()
    };
    let status = response.status().as_u16();
    call.response.send((status, to_bytes(response.into_body(), usize::MAX).await.ok()?.into())).ok()
}

fn closed_to_nodes() -> ApiRejection {
    let what = "other nodes may only read the status, and move or drain agents and nodes; call that node's own admin API";
    ApiRejection::new(Reason::Forbidden, what)
}

/// The cluster key is not an admin token: it allows neither reading nor changing the configuration.
fn is_open_to_nodes(method: &str, path: &str) -> bool {
    const LISTS: &str = "status listeners routes certificates targets clients connections slow vrrp nodes agents endpoints links";
    let segments: Vec<&str> = path.strip_prefix(PREFIX).unwrap_or_default().split('/').collect();
    match (method, &segments[..]) {
        ("GET", ["", "pools", ..]) | ("POST", ["", "node", _] | ["", "agents", _, _]) => true,
        ("GET", ["", list]) => LISTS.split(' ').any(|open| open == *list),
        _ => false,
    }
}
