//! Waits until an order is on the disk, and says in the response what a change outlasts.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use evenkeel_admin_api::{OUTLASTS_HEADER, Outlasts};

use crate::app::AppState;

/// Where a change is kept. A handler adds it to its response if that depends on more than the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept {
    /// In a configuration file, with a deployment, or in the store of a fleet.
    Saved,
    /// With the orders, once they are written.
    WithOrders,
    /// In memory, apart from the configuration.
    InMemory,
    /// Only in the running configuration.
    Unsaved,
}

impl Kept {
    /// For a change of the running configuration.
    pub(crate) fn of_edit(is_saved: bool) -> Extension<Self> {
        Extension(if is_saved { Self::Saved } else { Self::Unsaved })
    }
}

impl AppState {
    /// For a change of the admin state of a pool or of its targets.
    pub(crate) fn kept_state(&self, pool: &str) -> Kept {
        if self.fleet_of(pool).is_some() { Kept::Saved } else { Kept::WithOrders }
    }
}

pub(crate) async fn report(
    State(app): State<Arc<AppState>>,
    request: Request,
    next: Next,
) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }

    let by_path = kept_by_path(&app, request.method(), request.uri().path());
    let mut response = next.run(request).await;
    let kept = response.extensions().get().copied().or(by_path);

    let outlasts = match kept {
        _ if !response.status().is_success() => return response,
        None => return response,
        Some(Kept::Saved) => Outlasts::Restart,
        Some(Kept::InMemory) => Outlasts::Reload,
        Some(Kept::Unsaved) => Outlasts::Nothing,
        Some(Kept::WithOrders) if app.control.store_orders().await.is_ok() => Outlasts::Restart,
        // The status says why.
        Some(Kept::WithOrders) => Outlasts::Reload,
    };
    response.headers_mut().insert(OUTLASTS_HEADER, HeaderValue::from_static(outlasts.as_str()));
    response
}

fn kept_by_path(app: &AppState, method: &Method, path: &str) -> Option<Kept> {
    let segments: Vec<&str> = path.split('/').skip(3).collect();
    match segments[..] {
        ["pools", pool] | ["pools", pool, "affinity" | "pause" | "resume"] => {
            Some(app.kept_state(pool))
        }
        ["agents", _, "drain" | "enable"] => Some(Kept::WithOrders),
        ["bans"] if app.registry.snapshot().base.store_bans => Some(Kept::WithOrders),
        ["bans"] | ["node", _] => Some(Kept::InMemory),
        ["log"] if method == Method::PUT => Some(Kept::InMemory),
        _ => None,
    }
}
