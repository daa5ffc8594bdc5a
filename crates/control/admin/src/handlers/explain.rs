//! Explains how a request would be handled.

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{Explain, Explanation};

use crate::app::{ApiResult, SharedState};
use crate::extract::{EmptyQuery, JsonObject, bad_input};

/// Explains how a request would be handled now: its route, pool and target, and why. Nothing is
/// sent or counted.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/explain", operation_id = "explain", tag = "traffic",
    request_body = Explain, responses((status = 200, body = Explanation))))]
pub(crate) async fn explain(
    State(app): SharedState,
    _: EmptyQuery,
    JsonObject(request): JsonObject<Explain>,
) -> ApiResult<Json<Explanation>> {
    app.control
        .explain(&request)
        .map(Json)
        .map_err(|error| bad_input(error.to_string()).at("request"))
}
