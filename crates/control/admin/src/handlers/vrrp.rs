//! Virtual routers (VRRP).

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::VirtualRouter;
use evenkeel_state::{RouterLive, Snapshot};

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyBody, EmptyQuery, PathParams};
use crate::time_format::rfc3339;

/// The virtual routers, as this machine sees them.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/vrrp", operation_id = "vrrp", tag = "status",
    responses((status = 200, body = Vec<VirtualRouter>))))]
pub(crate) async fn list(State(app): SharedState, _: EmptyQuery) -> Json<Vec<VirtualRouter>> {
    let snapshot = app.registry.snapshot();
    let all = app.registry.routers().list();
    Json(all.iter().filter_map(|(name, live)| view(&snapshot, name.as_str(), live)).collect())
}

/// Hands the addresses of a virtual router over to another machine. This machine takes them back
/// only if the other one fails.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/vrrp/{name}/give-up", operation_id = "give_up", tag = "changes",
    params(("name" = String, Path, description = "The virtual router's name")),
    responses(
        (status = 202, description = "This machine is giving up the addresses."),
        (status = 404, description = "There is no such virtual router.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn give_up(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<axum::http::StatusCode> {
    let found = app.registry.routers().find(&name);
    let result = found.map(|live| live.request_give_up()).ok_or_else(|| {
        ApiRejection::not_found(format!("there is no virtual router {name:?}")).at("name")
    });
    app.record(&peer, "give-up", &name, result)?;
    Ok(axum::http::StatusCode::ACCEPTED)
}

fn view(snapshot: &Snapshot, name: &str, live: &RouterLive) -> Option<VirtualRouter> {
    let config = snapshot.config.routers.iter().find(|router| router.name.as_str() == name)?;
    let status = live.status();
    let ignored = status.ignored();
    let dropped = status.dropped_by_cause().filter(|(_, count)| *count > 0);
    let dropped = dropped.map(|(cause, count)| (cause.as_str().to_owned(), count)).collect();
    Some(VirtualRouter {
        name: name.to_owned(),
        role: status.role.as_str().to_owned(),
        addresses: config
            .addresses
            .iter()
            .map(|(address, prefix)| format!("{address}/{prefix}"))
            .collect(),
        interface: config.interface.clone(),
        router_id: config.router_id,
        priority: status.priority,
        since: rfc3339(status.since),
        reason: status.reason.map(|reason| reason.as_str().to_owned()),
        fault: status.error,
        peer: status.peer.map(|(address, _)| address.to_string()),
        peer_priority: status.peer.map(|(_, priority)| priority),
        takeovers: status.takeovers,
        ignored,
        last_ignored: status.last_ignored,
        dropped,
        send_errors: status.send_errors,
        send_error: status.send_error,
    })
}
