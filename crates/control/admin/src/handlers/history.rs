//! The overview, the recent traffic history, and the meanings of reasons.

pub(crate) mod stored;

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use evenkeel_admin_api::{History, ReasonClass};
use evenkeel_types::Reason;
use serde::Deserialize;

use crate::app::{ApiResult, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyQuery, QueryParams, bad_input};
use crate::stats::history::SeriesKey;
use crate::time_format::rfc3339;

/// An overview of the process, with the traffic of the last second. It is cached for a second,
/// unless something changes.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/overview", tag = "status", responses((status = 200, body = evenkeel_admin_api::Overview))))]
pub(crate) async fn overview(State(app): SharedState, _: EmptyQuery) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], app.overview())
}

/// Which history, and from when.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct HistoryQuery {
    /// Only the traffic of this pool.
    pool: Option<String>,
    /// Only the traffic of this listener.
    listener: Option<String>,
    /// Only the seconds after this one: the `newest` of an earlier response.
    #[serde(default)]
    after: u64,
}

/// The traffic of the last 15 minutes, second by second: of a pool, a listener, or all of it. The
/// first 128 listeners and pools have a history.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/history", tag = "status", params(HistoryQuery), responses(
    (status = 200, body = History),
    (status = 400, body = evenkeel_admin_api::ErrorBody),
    (status = 404, description = "There is no such pool or listener.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn history(
    State(app): SharedState,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> ApiResult<Json<History>> {
    let subject = match (query.pool, query.listener) {
        (None, None) => SeriesKey::All,
        (Some(pool), None) => SeriesKey::Pool(app.pool(&pool)?.name().clone()),
        (None, Some(listener)) => {
            let snapshot = app.registry.snapshot();
            let known = snapshot.listeners.keys().find(|name| name.as_str() == listener).cloned();
            let unknown = || ApiRejection::not_found(format!("there is no listener {listener:?}"));
            SeriesKey::Listener(known.ok_or_else(|| unknown().at("listener"))?)
        }
        (Some(_), Some(_)) => {
            return Err(bad_input("choose a pool or a listener, not both").at("listener"));
        }
    };
    if app.history.lacks_history(&subject) {
        app.registry.limits().report(evenkeel_state::Limit::TrafficHistory, "listeners and pools");
    }

    let (newest, ended, seconds) = app.history.after(&subject, query.after);
    Ok(Json(History { newest, ended: rfc3339(ended), seconds }))
}

/// What each reason means, in one sentence.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/reasons", tag = "status",
    responses((status = 200, body = BTreeMap<String, String>))))]
pub(crate) async fn reasons(_: EmptyQuery) -> Json<BTreeMap<&'static str, &'static str>> {
    Json(Reason::ALL.iter().map(|reason| (reason.as_str(), reason.meaning())).collect())
}

/// The class of each reason, which tells normal endings from rejections and failures.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/reasons/classes", tag = "status",
    responses((status = 200, body = BTreeMap<String, ReasonClass>))))]
pub(crate) async fn reason_classes(_: EmptyQuery) -> Json<BTreeMap<&'static str, ReasonClass>> {
    let class = |reason: Reason| match reason {
        _ if reason.is_normal() => ReasonClass::Normal,
        _ if reason.is_failure() => ReasonClass::Failure,
        _ if (Reason::ProbeSucceeded..Reason::BadConfig).contains(&reason) => ReasonClass::Change,
        _ => ReasonClass::Rejection,
    };
    Json(Reason::ALL.iter().map(|reason| (reason.as_str(), class(*reason))).collect())
}
