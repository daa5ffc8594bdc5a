//! Waking an application that sleeps.

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::Pool;

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::extract::{EmptyBody, EmptyQuery, PathParams, bad_input};
use crate::views::convert;

/// Starts the application of a pool with `sleep`, as a request would. After a failed start, it does not wait
/// for the backoff. Follow the pool with `GET` until its `sleep` is `awake` or `failed`.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/wake", operation_id = "wake_pool", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name, or a site")),
    responses(
        (status = 200, body = Pool),
        (status = 400, description = "The pool has no `sleep`.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn wake(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<Pool>> {
    let name = app.resolve_site(name)?;
    let pool = app.pool(&name)?;
    if pool.sleep.is_none() {
        return Err(bad_input("the pool has no `sleep`, so it is always awake").at("pool"));
    }

    pool.live.sleep.order_start();
    app.record(&peer, "wake-pool", &name, Ok(()))?;
    Ok(Json(convert::pool(&pool, &app.history)))
}
