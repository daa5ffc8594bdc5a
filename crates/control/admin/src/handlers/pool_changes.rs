//! Draining a pool, and its maintenance mode.

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{EditPool, Pool};
use evenkeel_state::PoolEdit;

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyQuery, JsonObject, PathParams, bad_input};
use crate::views::convert;

/// Begins or ends a pool's drain or maintenance. Work in flight is finished, and targets keep their
/// own states. The change survives reloads and upgrades, but not a restart.
#[cfg_attr(test, utoipa::path(patch, path = "/api/v1/pools/{pool}", operation_id = "edit_pool", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name")),
    request_body = EditPool,
    responses(
        (status = 200, body = Pool),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn edit(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
    JsonObject(edit): JsonObject<EditPool>,
) -> ApiResult<Json<Pool>> {
    if edit == EditPool::default() {
        return Err(bad_input("the body changes nothing; set draining or maintenance"));
    }
    let edit = PoolEdit { draining: edit.draining, maintenance: edit.maintenance };
    let result = app
        .pool(&name)
        .and_then(|_| app.registry.edit_pool(&name, edit).map_err(ApiRejection::from));
    app.record(&peer, "edit-pool", &name, result)?;
    let pool = app.pool(&name)?;
    Ok(Json(convert::pool(&pool, &app.history)))
}
