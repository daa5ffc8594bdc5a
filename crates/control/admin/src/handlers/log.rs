//! The filter of the process log.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{LogStatus, SetLogFilter};
use evenkeel_config::LogFilter;
use evenkeel_telemetry::log::{LogFilters, ProcessLog};

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, bad_input};

const EXPIRY_RANGE_S: RangeInclusive<u64> = 1..=24 * 3600;

/// Which levels and modules the process log has.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/log", operation_id = "log_filter", tag = "status",
    responses(
        (status = 200, body = LogStatus),
        (status = 404, description = "An embedding application receives and filters the events.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn show(_: EmptyQuery) -> ApiResult<Json<LogStatus>> {
    Ok(status(&process_log()?))
}

/// Replaces the filter of the process log. It lasts until it expires or is reset, until a reload
/// changes `log.level`, or until an upgrade or restart.
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/log", operation_id = "set_log_filter", tag = "changes",
    request_body = SetLogFilter,
    responses(
        (status = 200, body = LogStatus),
        (status = 404, description = "An embedding application receives and filters the events.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn set(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    JsonObject(body): JsonObject<SetLogFilter>,
) -> ApiResult<Json<LogStatus>> {
    let filter = body.filter.parse::<LogFilter>().map_err(|error| bad_input(error).at("filter"))?;
    if body.expires_in_s.is_some_and(|seconds| !EXPIRY_RANGE_S.contains(&seconds)) {
        return Err(bad_input("the filter must expire after 1s to 24h").at("expires_in_s"));
    }
    let log = app.record(&peer, "set-log-filter", &filter.to_string(), process_log())?;
    log.set_override(filter, body.expires_in_s.map(Duration::from_secs));
    Ok(status(&log))
}

/// Returns to the configured filter of the process log.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/log", operation_id = "reset_log_filter", tag = "changes",
    responses(
        (status = 200, body = LogStatus),
        (status = 404, description = "An embedding application receives and filters the events.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn reset(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<LogStatus>> {
    let log = process_log().inspect(ProcessLog::end_override);
    app.record(&peer, "reset-log-filter", "", log).map(|log| status(&log))
}

fn process_log() -> ApiResult<ProcessLog> {
    let message = "this balancer is embedded; its application receives and filters the log events";
    ProcessLog::current().ok_or_else(|| ApiRejection::not_found(message))
}

fn status(log: &ProcessLog) -> Json<LogStatus> {
    let LogFilters { active, configured, expires_in } = log.filters();
    let hints = active.unknown_modules().map(|(problem, advice)| format!("{problem}; {advice}"));
    Json(LogStatus {
        filter: active.to_string(),
        configured: configured.to_string(),
        expires_in_s: expires_in.map(|time| time.as_secs_f64().ceil() as u64),
        hints: hints.collect(),
    })
}
