//! A pool's targets, with search, sorting and paging. A client that watches ten thousand targets
//! fetches only the visible ones, since serializing all of them would keep the control plane busy.

use std::cmp::Reverse;
use std::fmt::Write as _;

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{self as api, TargetOrder, TargetState};
use evenkeel_state::Target;
use serde::Deserialize;

use super::traffic::{TotalCountHeader, total_count_header};
use crate::app::{ApiResult, SharedState};
use crate::extract::{PathParams, QueryParams, flag};
use crate::stats::history::TrafficHistory;
use crate::views::convert;

/// Which targets, in which order.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct TargetPageQuery {
    /// Only those with each of these words in their name, address, state or reason, in any case.
    search: Option<String>,
    /// The order; by default that of the configuration, with the emergency target last.
    #[cfg_attr(test, param(inline))]
    sort: Option<TargetOrder>,
    /// `1`: reverse the order.
    #[serde(default, deserialize_with = "flag")]
    reverse: bool,
    /// How many to skip.
    offset: Option<usize>,
    /// The maximum number to return; all by default.
    limit: Option<usize>,
}

/// The targets of one pool. The header `x-total-count` says how many there are without `offset` and
/// `limit`.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools/{pool}/targets", tag = "status",
    params(("pool" = String, Path, description = "The pool's name"), TargetPageQuery),
    responses((status = 200, body = Vec<api::Target>), (status = 404, body = evenkeel_admin_api::ErrorBody))))]
pub(crate) async fn pool_targets(
    State(app): SharedState,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<TargetPageQuery>,
) -> ApiResult<(TotalCountHeader, Json<Vec<api::Target>>)> {
    let pool = app.pool(&name)?;
    let mut found: Vec<&Target> = pool.targets.iter().map(|target| &**target).collect();
    if let Some(wanted) = query.search.filter(|text| !text.is_empty()) {
        let wanted = wanted.to_lowercase();
        let mut text = String::new();
        found.retain(|target| {
            let status = target.status();
            text.clear();
            let _ = write!(text, "{} {} ", target.address, status.as_str());
            text.extend(status.reason().map(evenkeel_types::Reason::as_str));
            text.extend(target.name.iter().flat_map(|name| [" ", name.as_str()]));
            let text = text.to_lowercase();
            wanted.split_whitespace().all(|word| text.contains(word))
        });
    }
    if let Some(order) = query.sort {
        sort(&mut found, order, &app.history);
    }
    if query.reverse {
        found.reverse();
    }
    let part = found.iter().skip(query.offset.unwrap_or(0)).take(query.limit.unwrap_or(usize::MAX));
    Ok((
        total_count_header(found.len()),
        Json(part.map(|target| convert::target(&pool, target, &app.history)).collect()),
    ))
}

/// The sort is stable, so that equal rows do not move.
fn sort(targets: &mut [&Target], order: TargetOrder, history: &TrafficHistory) {
    let sort_key: fn(&Target, &TrafficHistory) -> u64 = match order {
        TargetOrder::Address => return targets.sort_by_key(|target| &target.address),
        TargetOrder::Name => {
            return targets.sort_by_cached_key(|target| {
                let name = target.name.as_ref().map(|name| name.as_str().to_lowercase());
                (name, target.address.clone())
            });
        }
        TargetOrder::State => |target, _| match convert::state(target.status()) {
            TargetState::Up => 0,
            TargetState::Unknown => 1,
            _ => 2 + u64::from(convert::is_unhealthy(target)),
        },
        TargetOrder::Weight => |target, _| target.weight.as_u16().into(),
        TargetOrder::Requests => |target, history| history.of_target(target.id).requests,
        TargetOrder::Errors => |target, history| history.of_target(target.id).errors,
        TargetOrder::P50 => |target, history| history.of_target(target.id).p50_us,
        TargetOrder::P99 => |target, history| history.of_target(target.id).p99_us,
        TargetOrder::InFlight => |target, _| target.live.in_flight().into(),
    };
    targets.sort_by_cached_key(|target| Reverse(sort_key(target, history)));
}
