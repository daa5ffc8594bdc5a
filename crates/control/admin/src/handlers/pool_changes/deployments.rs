//! Deployments, and pausing a pool while its server restarts.

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use evenkeel_admin_api::{
    Deployment, EditDeployment, NewDeployment, PausePool, Pool, ResumePool, Resumed,
};
use evenkeel_state::PoolEdit;
use evenkeel_types::TargetAddr;
use serde::Deserialize;

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::control::DeploymentCommand;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, PathParams, QueryParams, bad_input};
use crate::views::convert;

/// Most clients give up after 30 to 60 seconds.
const DEFAULT_MAX_WAIT_S: u16 = 30;
const MAX_WAIT_S: u16 = 3_600;
/// The response waits for it, and the command line waits two minutes for that.
const MAX_RESUME_TIMEOUT_MS: u32 = 100_000;

/// Begins to replace all targets of a pool. Once the new ones are healthy, they get all new work.
/// Follow it with `GET` until its state is `done` or `failed`. The result lasts until the configured
/// targets change.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/deployment", operation_id = "start_deployment", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    request_body = NewDeployment,
    responses(
        (status = 202, description = "It has begun.", body = Deployment),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "Another one is in progress.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The state folder is not writable.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn start(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
    JsonObject(new): JsonObject<NewDeployment>,
) -> ApiResult<(StatusCode, Json<Deployment>)> {
    let pool = app.resolve_site(pool)?;
    let addresses: Vec<TargetAddr> =
        new.targets.iter().filter_map(|text| text.parse().ok()).collect();
    let subject = addresses.iter().fold(pool.clone(), |text, address| format!("{text} {address}"));
    let has_socket = addresses.iter().any(|address| matches!(address, TargetAddr::Unix(_)));

    let starting = async {
        app.pool(&pool)?;
        let privileged = has_socket.then(|| "targets".to_owned());
        peer.caller.check_privileged(privileged, &*app.control).await?;
        app.control.deployment(&pool, DeploymentCommand::Start(new)).await
    };
    let deployment = app.record(&peer, "deploy", &subject, starting.await)?;
    Ok((StatusCode::ACCEPTED, Json(deployment)))
}

/// The pool's latest deployment in this process.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools/{pool}/deployment", operation_id = "show_deployment", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    responses(
        (status = 200, body = Deployment),
        (status = 404, description = "There is no such deployment.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn show(
    State(app): SharedState,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
) -> ApiResult<Json<Deployment>> {
    let pool = app.resolve_site(pool)?;
    app.control.deployment(&pool, DeploymentCommand::Show).await.map(Json)
}

/// Keeps a deployment with `hold` alive, or lets it proceed.
#[cfg_attr(test, utoipa::path(patch, path = "/api/v1/pools/{pool}/deployment", operation_id = "edit_deployment", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    request_body = EditDeployment,
    responses(
        (status = 200, body = Deployment),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such deployment.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn edit(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
    JsonObject(edit): JsonObject<EditDeployment>,
) -> ApiResult<Json<Deployment>> {
    let pool = app.resolve_site(pool)?;
    let proceeds = edit.proceed.is_some();
    let result = app.control.deployment(&pool, DeploymentCommand::Proceed(edit)).await.map(Json);
    if proceeds { app.record(&peer, "continue-deployment", &pool, result) } else { result }
}

/// Which deployment.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct CancelQuery {
    /// Only the deployment with this `id`.
    id: Option<String>,
}

/// Cancels a deployment. One that has switched stays, as the state in the response shows.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/pools/{pool}/deployment", operation_id = "cancel_deployment", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site"), CancelQuery),
    responses(
        (status = 200, body = Deployment),
        (status = 404, description = "There is no such deployment.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn cancel(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    QueryParams(query): QueryParams<CancelQuery>,
    _: EmptyBody,
) -> ApiResult<Json<Deployment>> {
    let pool = app.resolve_site(pool)?;
    let result = app.control.deployment(&pool, DeploymentCommand::Cancel(query.id)).await;
    app.record(&peer, "cancel-deployment", &pool, result).map(Json)
}

/// Holds new requests and connections in the pool's queue. Work in flight continues. The pause
/// survives reloads, upgrades and restarts.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/pause", operation_id = "pause_pool", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    request_body = PausePool,
    responses(
        (status = 200, body = Pool),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn pause(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
    JsonObject(pause): JsonObject<PausePool>,
) -> ApiResult<Json<Pool>> {
    let pool = app.resolve_site(pool)?;
    let max_wait_s = pause.max_wait_s.unwrap_or(DEFAULT_MAX_WAIT_S);
    if !(1..=MAX_WAIT_S).contains(&max_wait_s) {
        let message = format!("requests can be held for 1 to {MAX_WAIT_S} seconds");
        return Err(bad_input(message).at("max_wait_s"));
    }
    if app.pool(&pool)?.config.limits.pending == 0 {
        return Err(bad_input("with `limits.pending = 0`, the pool can hold nothing").at("pool"));
    }

    let edit = PoolEdit { pause_s: Some(max_wait_s), ..PoolEdit::default() };
    let result = app.edit_pool(&pool, edit).await;
    app.record(&peer, "pause-pool", &pool, result)?;
    Ok(Json(convert::pool(&*app.pool(&pool)?, &app.history)))
}

/// Ends a pause as soon as a target is healthy, or else after the timeout.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/resume", operation_id = "resume_pool", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    request_body = ResumePool,
    responses(
        (status = 200, body = Resumed),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn resume(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
    JsonObject(ResumePool { timeout_ms }): JsonObject<ResumePool>,
) -> ApiResult<Json<Resumed>> {
    let pool = app.resolve_site(pool)?;
    if timeout_ms > Some(MAX_RESUME_TIMEOUT_MS) {
        let message = format!("the timeout can be at most {}s", MAX_RESUME_TIMEOUT_MS / 1_000);
        return Err(bad_input(message).at("timeout_ms"));
    }

    app.pool(&pool)?;
    let result = app.control.resume(&pool, timeout_ms).await;
    app.record(&peer, "resume-pool", &pool, result).map(Json)
}
