//! Current clients: affinity entries and open connections.

pub(crate) mod cache;
pub(crate) mod slow_requests;

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::{Extension, Json};
use evenkeel_admin_api::{Client, Closed, Connection};
use evenkeel_state::{ConnectionId, FlowCommand, FlowReport, uptime};
use evenkeel_types::{Reason, TargetAddr, TargetId};
use serde::Deserialize;

use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::{ApiRejection, ConnectionSelector};
use crate::extract::{EmptyBody, EmptyQuery, PathParams, QueryParams, bad_input};
use crate::views::convert;

/// The default number of entries: as many as a person might scroll through.
const DEFAULT_LIMIT: u32 = 1_000;
/// The maximum number of entries, so that a response stays within a few megabytes.
const MAX_LIMIT: u32 = 10_000;
/// How long the workers may take to list or close UDP flows.
const FLOWS_TIMEOUT: Duration = Duration::from_secs(5);

/// The total number, as a header, since the list may be shortened.
pub(super) type TotalCountHeader = [(HeaderName, HeaderValue); 1];

/// Which clients.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ClientsQuery {
    /// Only clients of this pool.
    pool: Option<String>,
    /// The maximum number of entries, 1 to 10,000; 1,000 by default.
    #[cfg_attr(test, param(minimum = 1, maximum = 10_000))]
    limit: Option<u32>,
}

/// The clients that pools with affinity remember, most recently seen first. The header
/// `x-total-count` has their total number.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/clients", tag = "traffic", params(ClientsQuery), responses(
    (status = 200, body = Vec<Client>),
    (status = 400, body = evenkeel_admin_api::ErrorBody),
    (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn clients(
    State(app): SharedState,
    QueryParams(query): QueryParams<ClientsQuery>,
) -> ApiResult<(TotalCountHeader, Json<Vec<Client>>)> {
    let limit = limit(query.limit)?;
    let snapshot = app.registry.snapshot();
    let requested = app.pools(query.pool.as_deref())?;
    let targets = convert::targets_by_id(&snapshot);
    let now = uptime();
    let mut total = 0;
    let mut found = Vec::new();
    for pool in &requested {
        let Some(tables) = &pool.clients else { continue };
        total += tables.len();
        for client in tables.recent(limit) {
            // If the target was removed just now, so are its clients.
            let Some(target) = targets.get(&client.entry.target) else { continue };
            found.push((
                Reverse(client.entry.last_seen),
                Client {
                    address: client.ip.to_string(),
                    target: target.address.to_string(),
                    pool: pool.name().to_string(),
                    last_seen_s: now.saturating_sub(client.entry.last_seen).as_secs(),
                    uses: client.entry.uses,
                },
            ));
        }
    }
    found.sort_by_key(|(seen, _)| *seen);
    found.truncate(limit);
    Ok((total_count_header(total), Json(found.into_iter().map(|(_, client)| client).collect())))
}

/// How many connections.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ConnectionsQuery {
    /// The maximum number of entries, 1 to 10,000; 1,000 by default.
    #[cfg_attr(test, param(minimum = 1, maximum = 10_000))]
    limit: Option<u32>,
}

/// The open client connections, oldest first within each worker, and then the UDP flows. The header
/// `x-total-count` has their total number.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/connections", tag = "traffic", params(ConnectionsQuery), responses(
    (status = 200, body = Vec<Connection>),
    (status = 400, body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn connections(
    State(app): SharedState,
    QueryParams(query): QueryParams<ConnectionsQuery>,
) -> ApiResult<(TotalCountHeader, Json<Vec<Connection>>)> {
    let limit = limit(query.limit)?;
    let mut old = app.control.old_connections(limit).await?;
    let list = app.registry.connections().list();
    // One that has just moved is in both lists.
    let has_moved = |id| list.binary_search_by_key(&id, |own| own.id).is_ok();
    old.retain(|old| !old.id.parse::<ConnectionId>().is_ok_and(has_moved));
    let in_old: usize = app.control.old_processes().iter().map(|old| old.connections).sum();
    let snapshot = app.registry.snapshot();
    let flows = app.flows(FlowCommand::List(limit.saturating_sub(list.len()))).await?;
    let targets = convert::targets_by_id(&snapshot);
    let pools = convert::pools_by_target(&snapshot);
    let shown = list
        .iter()
        .chain(&flows.listed)
        .map(|connection| convert::connection(connection, &targets, &pools));
    Ok((
        total_count_header(in_old + list.len() + flows.count),
        Json(old.into_iter().chain(shown).take(limit).collect()),
    ))
}

/// Closes one client connection or UDP flow.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/connections/{id}", operation_id = "close_connection", tag = "traffic",
    params(("id" = String, Path, description = "As listed by `GET connections`")),
    responses(
        (status = 204, description = "The connection is being closed."),
        (status = 400, description = "The id is malformed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such connection (any more).", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn close(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(id): PathParams<String>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<StatusCode> {
    let parsed: ConnectionId = id.parse().map_err(|()| {
        bad_input("a connection's id is WORKER-NUMBER, as GET connections lists it").at("id")
    })?;
    let result = app.close_one(parsed).await;
    app.record(&peer, "close-connection", &parsed.to_string(), result)
}

/// Which connections to close.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct CloseConnectionsQuery {
    /// Only connections that this pool serves.
    pool: Option<String>,
    /// Only connections that this target serves; without `pool`, in every pool that has it.
    target: Option<String>,
}

/// Closes all client connections and UDP flows that a pool or a target serves, including idle HTTP
/// connections whose last request went there. A connection that also has streams to other targets
/// keeps those.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/connections", operation_id = "close_connections", tag = "traffic",
    params(CloseConnectionsQuery),
    responses(
        (status = 200, description = "The connections are being closed.", body = Closed),
        (status = 400, description = "Neither a pool nor a target is given.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn close_served(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(CloseConnectionsQuery { pool, target }): QueryParams<CloseConnectionsQuery>,
    _: EmptyBody,
) -> ApiResult<Json<Closed>> {
    let find = |text| app.target_address(pool.as_deref(), text);
    let target = target.as_deref().map(find).transpose()?;
    let named: Vec<String> =
        pool.iter().cloned().chain(target.as_ref().map(ToString::to_string)).collect();
    if named.is_empty() {
        return Err(bad_input("set `pool`, `target` or both").at("pool"));
    }
    let result = app.close_served(pool.as_deref(), target.as_ref()).await;
    app.record(&peer, "close-connections", &named.join(" "), result).map(Json)
}

impl AppState {
    async fn flows(&self, command: FlowCommand) -> ApiResult<FlowReport> {
        let report =
            tokio::time::timeout(FLOWS_TIMEOUT, self.registry.connections().flows.execute(command));
        let late = "a worker did not report its UDP flows in time; try again";
        report.await.map_err(|_| ApiRejection::new(Reason::Overloaded, late))
    }

    async fn close_one(&self, id: ConnectionId) -> ApiResult<StatusCode> {
        let is_closed = if id.is_flow() {
            self.flows(FlowCommand::Close(id)).await?.count > 0
        } else {
            self.registry.connections().close(id)
                || self.control.close_old_connections(ConnectionSelector::Id(id)).await? > 0
        };
        let unknown = || ApiRejection::not_found(format!("there is no connection {id}")).at("id");
        is_closed.then_some(StatusCode::NO_CONTENT).ok_or_else(unknown)
    }

    async fn close_served(
        &self,
        pool: Option<&str>,
        address: Option<&TargetAddr>,
    ) -> ApiResult<Closed> {
        let pools = self.pools(pool)?;
        let targets = pools.iter().flat_map(|pool| &pool.targets);
        let target_ids =
            targets.filter(|target| address.is_none_or(|address| target.address == *address));
        let target_ids: HashSet<TargetId> = target_ids.map(|target| target.id).collect();
        if let Some(address) = address.filter(|_| target_ids.is_empty()) {
            return Err(
                ApiRejection::not_found(format!("there is no target {address}")).at("target")
            );
        }
        let closed = self.registry.connections().close_served(&target_ids);
        let flows = self.flows(FlowCommand::CloseServed(Arc::new(target_ids))).await?;
        let which = ConnectionSelector::Served { pool, target: address };
        let in_old = self.control.close_old_connections(which).await?;
        Ok(Closed { closed: closed + flows.count + in_old })
    }
}

fn limit(requested: Option<u32>) -> ApiResult<usize> {
    match requested.unwrap_or(DEFAULT_LIMIT) {
        limit @ 1..=MAX_LIMIT => Ok(limit as usize),
        _ => Err(bad_input(format!("limit must be 1 to {MAX_LIMIT}")).at("limit")),
    }
}

pub(super) fn total_count_header(total: usize) -> TotalCountHeader {
    [(HeaderName::from_static("x-total-count"), HeaderValue::from(total))]
}
