//! Lists, adds and lifts bans.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{Ban, NewBan};
use evenkeel_bans::{BanKey, NetworkError, display_network, parse_network};
use evenkeel_types::{ListenerName, Reason};
use serde::Deserialize;

use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, QueryParams, bad_input};
use crate::views::orders;

const DURATION_RANGE_S: RangeInclusive<u64> = 1..=365 * 24 * 3600;

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct BansQuery {
    /// Only those that cover this address or network.
    network: Option<String>,
}

/// The bans in force.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/bans", operation_id = "bans", tag = "traffic",
    params(BansQuery),
    responses((status = 200, body = Vec<Ban>))))]
pub(crate) async fn list(
    State(app): SharedState,
    QueryParams(query): QueryParams<BansQuery>,
) -> ApiResult<Json<Vec<Ban>>> {
    let wanted = query.network.as_deref().map(parse_network).transpose()?;
    let covers = |key: &BanKey| wanted.is_none_or(|wanted| key.network.contains(&wanted));
    Ok(Json(app.registry.bans().active(covers).into_iter().map(orders::ban).collect()))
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
    let network = parse_network(&network)?;
    if !DURATION_RANGE_S.contains(&expires_in_s) {
        return Err(bad_input("a ban must last from 1s to 365d").at("expires_in_s"));
    }
    let name = listener.as_deref().map(|name| listener_name(&app, name)).transpose()?;

    let bans = app.registry.bans();
    let key = BanKey { network, listener: name, is_shared: true };
    let added = bans.add(key, Duration::from_secs(expires_in_s));
    bans.publish();

    let network = display_network(network).to_string();
    let result =
        added.map_err(|full| ApiRejection::new(Reason::Conflict, full.to_string()).at("network"));
    app.record(&peer, "add-ban", &network, result)?;
    Ok(Json(Ban { network, listener, expires_in_s, age_s: 0, reason: None, shared: true }))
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
    let network = parse_network(&query.network)?;
    let is_selected = |key: &BanKey| {
        let listener = key.listener.as_ref().map(ListenerName::as_str);
        query.listener.is_none() || listener == query.listener.as_deref()
    };

    let bans = app.registry.bans();
    let lifted = bans.lift(network, is_selected);
    bans.publish();

    let subject = display_network(network).to_string();
    let result = if lifted.is_empty() {
        let enclosing = bans.active(|key| key.network.contains(&network.addr())).pop();
        Err(no_such_ban(&subject, enclosing.map(orders::ban)))
    } else {
        Ok(Json(lifted.into_iter().map(orders::ban).collect()))
    };
    app.record(&peer, "remove-ban", &subject, result)
}

impl From<NetworkError> for ApiRejection {
    fn from(error: NetworkError) -> Self {
        bad_input(error.to_string()).at("network")
    }
}

fn listener_name(app: &AppState, name: &str) -> ApiResult<ListenerName> {
    match app.registry.snapshot().config.listener(name) {
        Some(listener) => Ok(listener.name.clone()),
        None => {
            Err(ApiRejection::not_found(format!("there is no listener {name:?}")).at("listener"))
        }
    }
}

fn no_such_ban(network: &str, enclosing: Option<Ban>) -> ApiRejection {
    let mut message = format!("there is no such ban of {network}");
    if let Some(ban) = enclosing {
        let listener = ban.listener.as_deref().unwrap_or("all listeners");
        message += &format!("; there is one of {} on {listener}", ban.network);
    }
    ApiRejection::not_found(message).at("network")
}
