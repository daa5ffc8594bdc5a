//! Draining a pool, and its maintenance mode.

pub(crate) mod deployments;
pub(crate) mod sleep;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use evenkeel_admin_api::{EditPool, Pool};
use evenkeel_state::PoolEdit;
use evenkeel_types::TargetAddr;
use serde::Deserialize;

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::control::fleet::SharedEdit;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, PathParams, QueryParams, bad_input};
use crate::views::convert;

/// Begins or ends a pool's drain or maintenance. Work in flight is finished, and targets keep their
/// own states. The change survives reloads, upgrades and restarts.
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
    let edit = PoolEdit { draining: edit.draining, maintenance: edit.maintenance, pause_s: None };
    if app.pool(&name).is_err() && app.registry.orders().end_for_absent_pool(&name, edit) {
        app.record(&peer, "edit-pool", &name, Ok(()))?;
        let message = format!("there is no pool {name:?} now, and it returns without that order");
        return Err(ApiRejection::not_found(message).at("pool"));
    }

    let result = app.edit_pool(&name, edit).await;
    app.record(&peer, "edit-pool", &name, result)?;
    let pool = app.pool(&name)?;
    Ok(Json(convert::pool(&pool, &app.history)))
}

/// Whose affinity to end.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct AffinityQuery {
    /// The name or address of a target; without it, the whole pool.
    target: Option<String>,
}

/// Completes the drain of a target or a pool: until it is enabled, it does not even get its clients
/// with affinity. After that, it is safe to stop once its `in_flight` is 0.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/pools/{pool}/affinity", operation_id = "end_affinity", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name"), AffinityQuery),
    responses(
        (status = 204, description = "It gets no more work."),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
        (status = 400, description = "It is not draining.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn end_affinity(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    QueryParams(query): QueryParams<AffinityQuery>,
    _: EmptyBody,
) -> ApiResult<StatusCode> {
    let address = query.target.map(|text| app.target_address(Some(&pool), &text)).transpose()?;
    let result = match app.fleet_of(&pool) {
        Some(fleet) if !matches!(address, Some(TargetAddr::Agent(_))) => {
            fleet.edit_pool(&pool, SharedEdit::EndAffinity(address.clone())).await
        }
        _ => app.registry.targets().end_affinity(&pool, address.as_ref()).map_err(Into::into),
    };
    let subject = address.map_or_else(|| pool.clone(), |address| format!("{pool} {address}"));
    app.record(&peer, "end-affinity", &subject, result).map(|()| StatusCode::NO_CONTENT)
}
