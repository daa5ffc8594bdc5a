//! Lists, adds and lifts bans.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{Ban, NewBan};
use evenkeel_bans::{BanKey, MAX_BANS, Network};
use evenkeel_state::uptime;
use evenkeel_types::Reason;
use serde::Deserialize;

use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, QueryParams, bad_input};

const DURATION_RANGE_S: RangeInclusive<u64> = 1..=365 * 24 * 3600;

/// The bans in force.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/bans", operation_id = "bans", tag = "traffic",
    responses((status = 200, body = Vec<Ban>))))]
pub(crate) async fn list(State(app): SharedState, _: EmptyQuery) -> Json<Vec<Ban>> {
    Json(active(&app, |_| true))
}

/// Bans a network, on all nodes. Its new connections and requests are rejected.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/bans", operation_id = "add_ban", tag = "traffic",
    request_body = NewBan,
    responses(
        (status = 200, body = Ban),
        (status = 404, description = "There is no such listener.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "There are too many bans.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn add(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    JsonObject(body): JsonObject<NewBan>,
) -> ApiResult<Json<Ban>> {
    let NewBan { network, listener, expires_in_s } = body;
    let network = parse(&network)?;
    if !DURATION_RANGE_S.contains(&expires_in_s) {
        return Err(bad_input("a ban must last from 1s to 365d").at("expires_in_s"));
    }
    if let Some(name) =
        listener.as_ref().filter(|name| app.registry.snapshot().config.listener(name).is_none())
    {
        return Err(
            ApiRejection::not_found(format!("there is no listener {name:?}")).at("listener")
        );
    }
    let bans = app.registry.bans();
    let has_room = bans.table().set(
        BanKey { network, listener: listener.clone(), is_shared: true },
        uptime() + Duration::from_secs(expires_in_s),
        None,
    );
    bans.publish();
    let full = || {
        ApiRejection::new(Reason::Conflict, format!("there are {MAX_BANS} bans already"))
            .at("network")
    };
    app.record(&peer, "add-ban", &network.to_string(), has_room.then_some(()).ok_or_else(full))?;
    Ok(Json(Ban {
        network: network.to_string(),
        listener,
        expires_in_s,
        reason: None,
        shared: true,
    }))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct RemoveBanQuery {
    /// The network, as it is listed.
    network: String,
    /// Only the ban on this listener.
    listener: Option<String>,
}

/// Lifts the bans of a network, on all nodes.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/bans", operation_id = "remove_ban", tag = "traffic",
    params(RemoveBanQuery),
    responses(
        (status = 200, description = "The bans that were lifted.", body = Vec<Ban>),
        (status = 404, description = "There is no such ban.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn remove(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<RemoveBanQuery>,
    _: EmptyBody,
) -> ApiResult<Json<Vec<Ban>>> {
    let network = parse(&query.network)?;
    let bans = app.registry.bans();
    let mut lifted: Vec<Ban> = bans.table().active_of(network, uptime()).map(view).collect();
    lifted.retain(|ban| query.listener.is_none() || ban.listener == query.listener);
    for ban in &lifted {
        bans.table().set(
            BanKey { network, listener: ban.listener.clone(), is_shared: ban.shared },
            Duration::ZERO,
            None,
        );
    }
    bans.publish();
    let result = if lifted.is_empty() {
        let other = active(&app, |key| key.network.contains(network.address())).pop();
        let hint = other.map(|ban| {
            format!(
                "; there is one of {} on {}",
                ban.network,
                ban.listener.as_deref().unwrap_or("all listeners")
            )
        });
        Err(ApiRejection::not_found(format!(
            "there is no such ban of {network}{}",
            hint.unwrap_or_default()
        ))
        .at("network"))
    } else {
        Ok(Json(lifted))
    };
    app.record(&peer, "remove-ban", &network.to_string(), result)
}

fn parse(network: &str) -> ApiResult<Network> {
    network.parse().map_err(|message: String| bad_input(message).at("network"))
}

fn active(app: &AppState, is_wanted: impl Fn(&BanKey) -> bool) -> Vec<Ban> {
    let table = app.registry.bans().table();
    table.active(uptime()).filter(|(key, _)| is_wanted(key)).map(view).collect()
}

fn view((key, ban): (&BanKey, &evenkeel_bans::Ban)) -> Ban {
    Ban {
        network: key.network.to_string(),
        listener: key.listener.clone(),
        expires_in_s: ban.until.saturating_sub(uptime()).as_secs() + 1,
        reason: ban.cause.clone(),
        shared: key.is_shared,
    }
}
