//! Configuration revisions: listing, rollback and confirmation.

use std::num::NonZeroUsize;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use evenkeel_admin_api::{Plan, Revision};
use evenkeel_types::Reason;
use serde::Deserialize;

use super::configuration::{Headers, etag_header, if_match};
use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::durability::Kept;
use crate::extract::{EmptyBody, EmptyQuery, QueryParams, flag};
use crate::time_format::rfc3339;

/// The last ten configurations before the current one, the newest first.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/revisions", operation_id = "revisions", tag = "configuration",
    responses((status = 200, body = Vec<Revision>))))]
pub(crate) async fn list(State(app): SharedState, _: EmptyQuery) -> ApiResult<Json<Vec<Revision>>> {
    let all = match app.writable_fleet() {
        Some(fleet) => fleet.revisions().await?,
        None => app.control.revisions(),
    };

    let view = |((until, changes), steps)| Revision { steps, until: rfc3339(until), changes };
    Ok(Json(all.into_iter().zip(1..).map(view).collect()))
}

/// Which revision, and whether to apply it.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct RollbackQuery {
    /// How many steps back, as `GET revisions` counts them; 1 by default.
    #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1))]
    steps: Option<NonZeroUsize>,
    /// `1`: only report what would change.
    #[serde(default, deserialize_with = "flag")]
    dry_run: bool,
}

/// Rolls back to an earlier configuration, or changes nothing. The file is not modified. In a
/// fleet, all nodes return to an earlier shared configuration.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/rollback", tag = "configuration",
    params(RollbackQuery, ("If-Match" = Option<String>, Header, description = "The ETag of a dry run")),
    responses(
        (status = 200, description = "What changed, or would change in a dry run.", body = Plan, headers(("ETag" = String))),
        (status = 404, description = "There are fewer earlier configurations than `steps`.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "One of its addresses is now in use.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The configuration changed since the dry run.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "A file that it refers to is missing or invalid.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn rollback(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<RollbackQuery>,
    headers: HeaderMap,
    _: EmptyBody,
) -> ApiResult<(Headers<1>, Option<Extension<Kept>>, Json<Plan>)> {
    let fleet = app.writable_fleet();
    let _alone = if fleet.is_none() { Some(app.registry.lock_changes().await) } else { None };

    let current = revision_etag(&app).await?;
    let steps = query.steps.map_or(1, NonZeroUsize::get);
    let result = if if_match(&headers, current.clone())?.is_some_and(|etag| etag != current) {
        Err(ApiRejection::new(
            Reason::Conflict,
            "the configuration has changed in the meantime; list the revisions again",
        ))
    } else if let Some(fleet) = fleet {
        let rollback = async {
            app.check_shared_rights(&peer, &fleet.revision_text(steps).await?).await?;
            fleet.rollback(steps, query.dry_run).await
        };
        rollback.await
    } else if let Some(text) = app.control.revision_text(steps).await?
        && let Err(rejection) = app.check_config_rights(&peer, &text).await
    {
        Err(rejection)
    } else {
        app.control.rollback(steps, query.dry_run).await
    };
    if !query.dry_run {
        app.record_plan(&peer, "rollback", &result);
    }
    let kept = (!query.dry_run).then(|| Kept::of_edit(fleet.is_some()));
    let plan = result?;
    Ok(([etag_header(&revision_etag(&app).await?)], kept, Json(plan)))
}

/// New comments in a shared configuration make a revision too.
async fn revision_etag(app: &AppState) -> ApiResult<String> {
    let etag = app.control.config_etag().await?;
    Ok(match app.writable_fleet() {
        Some(fleet) => format!("{etag}-{}", fleet.status().revision),
        None => etag,
    })
}

/// Keeps a configuration that was reloaded with `confirm`.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/confirm", tag = "configuration", responses(
    (status = 204, description = "The configuration was confirmed."),
    (status = 404, description = "No configuration is waiting for confirmation.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn confirm(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<StatusCode> {
    let _alone = app.registry.lock_changes().await;
    let late = "no configuration is waiting for confirmation; if it was already rolled back, reload it again";
    let confirmed = app.control.confirm().await?.then_some(StatusCode::NO_CONTENT);
    app.record(&peer, "confirm", "", confirmed.ok_or_else(|| ApiRejection::not_found(late)))
}
