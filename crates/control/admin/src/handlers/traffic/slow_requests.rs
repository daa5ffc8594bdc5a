//! Slow and failed requests from the flight recorder.

use std::cmp::Reverse;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{FailedTry, Phases, RecordedRequest, Slow};
use evenkeel_state::{RecordLists, RecorderEntry, RequestRecord, uptime};
use evenkeel_types::Reason;
use serde::Deserialize;

use crate::app::{ApiResult, SharedState};
use crate::extract::QueryParams;
use crate::time_format::rfc3339;

/// The maximum number of requests of each kind in a response.
const MAX_SHOWN: usize = 100;

/// Which requests.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct SlowQuery {
    /// Only those of this pool.
    pool: Option<String>,
}

/// The slowest requests, the longest downloads and the latest failures, with their phases and
/// attempts.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/slow", tag = "traffic", params(SlowQuery), responses(
    (status = 200, body = Slow),
    (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn slow(
    State(app): SharedState,
    QueryParams(query): QueryParams<SlowQuery>,
) -> ApiResult<Json<Slow>> {
    let pools = app.pools(query.pool.as_deref())?;
    let recorder = app.registry.recorder();
    recorder.collect(&app.registry.snapshot(), uptime());
    let mut kept: Vec<_> =
        pools.iter().map(|pool| (pool.name().as_str(), recorder.of_pool(pool.name()))).collect();
    if query.pool.is_none() {
        kept.push(("", recorder.local()));
    }

    let slowest = highest(&kept, |lists| &lists.slowest, |request| request.total);
    let downloads = highest(&kept, |lists| &lists.downloads, |request| request.total);
    let failed = highest(&kept, |lists| &lists.failed, |request| request.ended);

    let pool = query.pool.as_deref();
    let outcomes = app.route_outcomes(pool);
    let (paths, clients) = app.slowest_paths_and_busiest_clients(pool);
    Ok(Json(Slow { slowest, downloads, failed, outcomes, paths, clients }))
}

/// Merges one list of each pool, and returns the requests with the highest `rank`.
fn highest<R: Ord>(
    kept: &[(&str, RecordLists)],
    list: fn(&RecordLists) -> &Vec<RecorderEntry>,
    rank: fn(&RequestRecord) -> R,
) -> Vec<RecordedRequest> {
    let mut all = Vec::new();
    for (pool, lists) in kept {
        all.extend(list(lists).iter().map(|record| (*pool, record)));
    }

    all.sort_by_key(|(_, record)| Reverse(rank(&record.request)));
    all.into_iter().take(MAX_SHOWN).map(|(pool, record)| request(pool, record)).collect()
}

fn request(pool: &str, record: &RecorderEntry) -> RecordedRequest {
    let flight = &record.request;
    let micros = |time: Duration| time.as_micros() as u64;
    let address = |target| record.address(target).map(ToString::to_string);
    let mut phases = flight.phases().map(micros);

    // A download waits for its limit in the last phase, and an upload in an earlier one.
    let mut bandwidth_us = 0;
    for phase_us in phases.iter_mut().rev() {
        let part_us = (micros(flight.throttled) - bandwidth_us).min(*phase_us);
        *phase_us -= part_us;
        bandwidth_us += part_us;
    }
    let [queue_us, retries_us, connect_us, first_byte_us, body_us] = phases;
    let failed_attempts = flight.failed_attempts.iter().map(|failed| FailedTry {
        target: address(failed.target),
        reason: failed.reason.to_string(),
        after_us: micros(failed.after),
    });
    let is_server_error = flight.reason == Reason::Finished && flight.status >= 500;
    RecordedRequest {
        time: rfc3339(flight.ended),
        listener: flight.listener.to_string(),
        client: flight.client.to_string(),
        request: flight.line.text(),
        pool: pool.to_owned(),
        target: flight.target.and_then(address),
        status: Some(flight.status).filter(|status| *status > 0),
        reason: if is_server_error { Reason::TargetFailed } else { flight.reason }.to_string(),
        detail: flight.detail.clone(),
        total_us: micros(flight.total),
        phases: Phases {
            authentication_us: micros(flight.authentication),
            scripts_us: micros(flight.request_scripts + flight.response_scripts),
            queue_us,
            retries_us,
            connect_us,
            first_byte_us,
            body_us,
            bandwidth_us,
        },
        failed_tries: failed_attempts.collect(),
    }
}
