//! `/health` and `/ready`, for supervisors and for load balancers in front of this one.

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::Health;
use evenkeel_state::Snapshot;
use evenkeel_types::Reason;

use crate::app::{ApiResult, SharedState};
use crate::control::ApiRejection;

/// Whether the process is alive. Never requires the token.
#[cfg_attr(test, utoipa::path(get, path = "/health", tag = "probes", responses((status = 200, body = Health))))]
pub(crate) async fn health() -> Json<Health> {
    Json(Health { status: "alive".to_owned() })
}

/// Whether the process accepts work: it has started, and is not stopping. Never requires the token.
#[cfg_attr(test, utoipa::path(get, path = "/ready", tag = "probes", responses(
    (status = 200, body = Health),
    (status = 503, description = "The process is not ready: it is `starting` or `draining`.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn ready(State(app): SharedState) -> ApiResult<Json<Health>> {
    let process_info = app.control.process_info();
    if process_info.draining {
        return Err(ApiRejection::new(Reason::Draining, "the process is stopping"));
    }
    if app.registry.nodes().is_drained.load(std::sync::atomic::Ordering::Relaxed) {
        return Err(ApiRejection::new(Reason::Draining, "the node is drained"));
    }
    if let Some(source) = app.registry.sources().awaited_source() {
        let message = match source.as_str() {
            "fleet" if app.control.fleet().is_some() => {
                "this node has no shared configuration yet".to_owned()
            }
            _ => format!("the source {source:?} has not contributed yet"),
        };
        return Err(ApiRejection::new(Reason::Starting, message));
    }
    if app.registry.awaits_sessions() {
        return Err(ApiRejection::new(
            Reason::Starting,
            "the peers have not sent their sessions yet",
        ));
    }
    if !process_info.ready {
        return Err(ApiRejection::new(Reason::Starting, "not all listeners are ready yet"));
    }
    if has_only_broken_certificates(&app.registry.snapshot()) {
        return Err(ApiRejection::new(Reason::Starting, "no certificate can be used"));
    }
    Ok(Json(Health { status: "ready".to_owned() }))
}

/// Such a process fails every handshake, so a rolling update must not put it in the place of a working one.
fn has_only_broken_certificates(snapshot: &Snapshot) -> bool {
    let mut entries = snapshot.certificates.entries().peekable();
    snapshot.config.issuers.is_empty()
        && entries.peek().is_some()
        && entries.all(|entry| entry.certificate.is_none())
}
