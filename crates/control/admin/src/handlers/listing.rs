//! The current state of the process, its listeners, pools and targets.

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{Certificate, Listener, Pool, Status, Target, TargetState};
use serde::Deserialize;

use crate::app::{ApiResult, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyQuery, PathParams, QueryParams};
use crate::views::convert::{self, ordered_pools};

/// An overview of the process.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/status", tag = "status", responses((status = 200, body = Status))))]
pub(crate) async fn status(State(app): SharedState, _: EmptyQuery) -> Json<Status> {
    Json(app.status(&app.registry.snapshot()))
}

/// Every listener, in the order of the configuration.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/listeners", tag = "status", responses((status = 200, body = Vec<Listener>))))]
pub(crate) async fn listeners(State(app): SharedState, _: EmptyQuery) -> Json<Vec<Listener>> {
    Json(app.listeners(&app.registry.snapshot()))
}

/// The certificates of all listeners: broken files first, then by expiry.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/certificates", tag = "status",
    responses((status = 200, body = Vec<Certificate>))))]
pub(crate) async fn certificates(State(app): SharedState, _: EmptyQuery) -> Json<Vec<Certificate>> {
    Json(crate::views::certificates::list_all(&app.registry))
}

/// Every pool, in the order of the configuration.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools", tag = "status", responses((status = 200, body = Vec<Pool>))))]
pub(crate) async fn pools(State(app): SharedState, _: EmptyQuery) -> Json<Vec<Pool>> {
    let snapshot = app.registry.snapshot();
    Json(ordered_pools(&snapshot).map(|pool| convert::pool(pool, &app.history)).collect())
}

/// One pool.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools/{pool}", tag = "status",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    responses((status = 200, body = Pool), (status = 404, body = evenkeel_admin_api::ErrorBody))))]
pub(crate) async fn pool(
    State(app): SharedState,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
) -> ApiResult<Json<Pool>> {
    let pool = app.pool(&app.resolve_site(name)?)?;
    Ok(Json(convert::pool(&pool, &app.history)))
}

/// One target.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools/{pool}/targets/{target}", tag = "status",
    params(
        ("pool" = String, Path, description = "The pool's name"),
        ("target" = String, Path, description = "The target's name, or its address, percent-encoded"),
    ),
    responses((status = 200, body = Target), (status = 404, body = evenkeel_admin_api::ErrorBody))))]
pub(crate) async fn target(
    State(app): SharedState,
    PathParams((pool, target)): PathParams<(String, String)>,
    _: EmptyQuery,
) -> ApiResult<Json<Target>> {
    let address = app.target_address(Some(&pool), &target)?;
    let pool = app.pool(&pool)?;
    let found = pool.targets.iter().find(|target| target.address == address);
    let found = found.ok_or_else(|| {
        let message = format!("pool {} has no target {address}", pool.name());
        ApiRejection::not_found(message).at("target")
    })?;
    Ok(Json(convert::target(&pool, found, &app.history)))
}

/// Which targets.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct TargetsQuery {
    /// Only targets in this state.
    status: Option<TargetState>,
    /// Only targets of this pool.
    pool: Option<String>,
}

/// The targets of all pools. An unknown state or pool is an error, not an empty list.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/targets", tag = "status", params(TargetsQuery), responses(
    (status = 200, body = Vec<Target>),
    (status = 400, description = "An unknown state; the message lists the valid ones.", body = evenkeel_admin_api::ErrorBody),
    (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn targets(
    State(app): SharedState,
    QueryParams(query): QueryParams<TargetsQuery>,
) -> ApiResult<Json<Vec<Target>>> {
    let snapshot = app.registry.snapshot();
    let only = query.pool.map(|name| app.pool(&name)).transpose()?;
    let is_selected =
        |pool: &evenkeel_state::Pool| only.as_ref().is_none_or(|only| only.name() == pool.name());
    let pools = ordered_pools(&snapshot).filter(|pool| is_selected(pool));
    let members = pools.flat_map(|pool| pool.targets.iter().map(move |target| (pool, target)));
    let selected = members.filter(|(_, target)| {
        query.status.is_none_or(|status| convert::state(target.status()) == status)
    });
    Ok(Json(selected.map(|(pool, target)| convert::target(pool, target, &app.history)).collect()))
}
