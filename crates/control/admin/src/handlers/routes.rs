//! The routes of a listener: listing them, and changing one at a time.
//!
//! A change edits the running configuration and applies the result, as if the whole configuration
//! were replaced.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use evenkeel_admin_api::{ListenerRoute, Plan, Route, RouteFigures, RouteKeys};
use evenkeel_config::before_credential;
use evenkeel_config::edit::{self, RouteChange};
use evenkeel_config::privileged::key_in_route;
use evenkeel_types::Reason;

use super::configuration::{Headers, etag_header, if_match};
use super::target_changes::SaveQuery;
use crate::app::{ApiResult, AppState, PeerInfo, SharedState, outcome};
use crate::audit::AuditEntry;
use crate::control::{ApiRejection, RouteLocator, SavedEdit};
use crate::durability::Kept;
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, PathParams, QueryParams, bad_input};
use crate::views::{convert, overview};

/// Requests, statuses and latencies of the routes of all HTTP listeners, in the order of the
/// configuration.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/routes", operation_id = "route_figures", tag = "routes",
    responses((status = 200, body = Vec<RouteFigures>))))]
pub(crate) async fn figures(State(app): SharedState, _: EmptyQuery) -> Json<Vec<RouteFigures>> {
    let snapshot = app.registry.snapshot();
    let routes = convert::route_totals(&snapshot).map(|(listener, route, totals)| RouteFigures {
        listener: listener.to_owned(),
        route: route.to_owned(),
        requests: totals.started,
        answers: totals.responses.into(),
        latency: convert::latency(&totals),
    });
    Json(routes.collect())
}

/// The routes as the overview has them, but all of them.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/overview/routes", operation_id = "overview_routes", tag = "routes",
    responses((status = 200, body = Vec<ListenerRoute>))))]
pub(crate) async fn summaries(State(app): SharedState, _: EmptyQuery) -> Json<Vec<ListenerRoute>> {
    Json(overview::routes(&app.registry.snapshot(), &app.history, usize::MAX))
}

/// The routes of a listener, in the order of the configuration.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/listeners/{listener}/routes", operation_id = "listener_routes", tag = "routes",
    params(("listener" = String, Path, description = "The listener's name")),
    responses((status = 200, body = Vec<Route>), (status = 404, body = evenkeel_admin_api::ErrorBody))))]
pub(crate) async fn list(
    State(app): SharedState,
    PathParams(listener): PathParams<String>,
    _: EmptyQuery,
) -> ApiResult<Json<Vec<Route>>> {
    Ok(Json(convert::routes(&*app.listener(&listener)?)))
}

/// The configuration of one route. Send its `ETag` as the `If-Match` of a change.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/listeners/{listener}/routes/{route}", operation_id = "route", tag = "routes",
    params(
        ("listener" = String, Path, description = "The listener's name"),
        ("route" = String, Path, description = "The route's name or, if it has none, its conditions, percent-encoded"),
    ),
    responses(
        (status = 200, body = RouteKeys, headers(("ETag" = String))),
        (status = 404, body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn show(
    State(app): SharedState,
    PathParams((listener, route)): PathParams<(String, String)>,
    _: EmptyQuery,
) -> ApiResult<(Headers<1>, Json<RouteKeys>)> {
    let locator = RouteLocator { listener, route };
    let keys = app.keys(&locator)?.ok_or_else(|| {
        let message = format!("listener {} has no route {:?}", locator.listener, locator.route);
        ApiRejection::new(Reason::NotFound, message).at("route")
    })?;
    Ok(([etag_header(&etag(Some(&keys)))], Json(keys)))
}

/// Adds a route after all others; its `name` is required. The most specific route wins, wherever it
/// is; `order` changes that. The body is checked like the configuration file.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/listeners/{listener}/routes", operation_id = "add_route", tag = "routes",
    params(("listener" = String, Path, description = "The listener's name"), SaveQuery),
    request_body = RouteKeys,
    responses(
        (status = 201, description = "The route was added.", body = Plan),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such listener.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The listener has such a route already.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration has problems, which are all listed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The route is in use, but was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn add(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(listener): PathParams<String>,
    QueryParams(query): QueryParams<SaveQuery>,
    JsonObject(RouteKeys(keys)): JsonObject<RouteKeys>,
) -> ApiResult<(StatusCode, Extension<Kept>, Json<Plan>)> {
    let name = keys.get("name").and_then(|name| name.as_str());
    let route = name.ok_or_else(|| bad_input("the route has no name").at("name"))?.to_owned();
    let change = RouteChange::Add(edit::RouteKeys::of_json(keys.into_iter().collect()));
    let locator = RouteLocator { listener, route };
    let headers = HeaderMap::new();
    let (_, plan) =
        app.change_route(&peer, "add-route", locator, change, query.save, &headers).await?;
    Ok((StatusCode::CREATED, kept(&plan, query.save), Json(plan)))
}

/// Adds a route, or replaces the one with this name, keeping its position.
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/listeners/{listener}/routes/{route}", operation_id = "set_route", tag = "routes",
    params(
        ("listener" = String, Path, description = "The listener's name"),
        ("route" = String, Path, description = "The route's name"),
        SaveQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag that the route must have"),
    ),
    request_body = RouteKeys,
    responses(
        (status = 200, description = "The route was replaced.", body = Plan),
        (status = 201, description = "The route was added.", body = Plan),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such listener.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The route changed since it was read.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration has problems, which are all listed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The route is in use, but was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn put(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((listener, route)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<SaveQuery>,
    headers: HeaderMap,
    JsonObject(RouteKeys(keys)): JsonObject<RouteKeys>,
) -> ApiResult<(StatusCode, Extension<Kept>, Json<Plan>)> {
    let change = RouteChange::Put(edit::RouteKeys::of_json(keys.into_iter().collect()));
    let locator = RouteLocator { listener, route };
    let (was_there, plan) =
        app.change_route(&peer, "set-route", locator, change, query.save, &headers).await?;
    Ok((
        if was_there { StatusCode::OK } else { StatusCode::CREATED },
        kept(&plan, query.save),
        Json(plan),
    ))
}

/// Changes some keys of a route, and keeps the others. Tables are merged, null removes a key
/// (RFC 7396), and a new action replaces the old one.
#[cfg_attr(test, utoipa::path(patch, path = "/api/v1/listeners/{listener}/routes/{route}", operation_id = "edit_route", tag = "routes",
    params(
        ("listener" = String, Path, description = "The listener's name"),
        ("route" = String, Path, description = "The route's name"),
        SaveQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag that the route must have"),
    ),
    request_body = RouteKeys,
    responses(
        (status = 200, body = Plan),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such listener or route.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The route changed since it was read.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration has problems, which are all listed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The route was changed, but this was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn patch(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((listener, route)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<SaveQuery>,
    headers: HeaderMap,
    JsonObject(RouteKeys(keys)): JsonObject<RouteKeys>,
) -> ApiResult<(Extension<Kept>, Json<Plan>)> {
    let change = RouteChange::Merge(edit::RouteKeys::of_json(keys.into_iter().collect()));
    let locator = RouteLocator { listener, route };
    let (_, plan) =
        app.change_route(&peer, "edit-route", locator, change, query.save, &headers).await?;
    Ok((kept(&plan, query.save), Json(plan)))
}

/// Removes a route. Requests in progress are finished, except WebSockets and event streams that no other route takes.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/listeners/{listener}/routes/{route}", operation_id = "remove_route", tag = "routes",
    params(
        ("listener" = String, Path, description = "The listener's name"),
        ("route" = String, Path, description = "The route's name or, if it has none, its conditions, percent-encoded"),
        SaveQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag that the route must have"),
    ),
    responses(
        (status = 200, body = Plan),
        (status = 404, description = "There is no such listener or route.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The route changed since it was read.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration would have problems without it.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The route was removed, but this was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn remove(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((listener, route)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<SaveQuery>,
    headers: HeaderMap,
    _: EmptyBody,
) -> ApiResult<(Extension<Kept>, Json<Plan>)> {
    let locator = RouteLocator { listener, route };
    let (_, plan) = app
        .change_route(&peer, "remove-route", locator, RouteChange::Remove, query.save, &headers)
        .await?;
    Ok((kept(&plan, query.save), Json(plan)))
}

fn kept(plan: &Plan, save: bool) -> Extension<Kept> {
    Kept::of_edit(save || plan.fleet_revision.is_some())
}

impl AppState {
    /// Makes and records a change. Returns whether the route was there before, and what changed.
    async fn change_route(
        &self,
        peer: &PeerInfo,
        what: &'static str,
        locator: RouteLocator,
        change: RouteChange,
        save: bool,
        headers: &HeaderMap,
    ) -> ApiResult<(bool, Plan)> {
        let label = before_credential(&locator.route).unwrap_or(&locator.route);
        let subject = format!("{} {label}", locator.listener);
        let result = self.apply_route_change(peer, locator, change, save, headers).await;
        let (was_there, result) = match result {
            Ok((was_there, plan)) => (was_there, Ok(plan)),
            Err(rejection) => (false, Err(rejection)),
        };
        let entry = AuditEntry::new(peer.client, what, outcome(&result)).subject(&subject);
        self.record_changes(entry, &result);
        Ok((was_there, result?))
    }

    async fn apply_route_change(
        &self,
        peer: &PeerInfo,
        locator: RouteLocator,
        change: RouteChange,
        save: bool,
        headers: &HeaderMap,
    ) -> ApiResult<(bool, Plan)> {
        if let Some(fleet) = self.writable_fleet() {
            let was_there = self.check_route_change(peer, &locator, &change, headers).await?;
            if let Some(plan) = fleet.change_route(locator.clone(), change.clone()).await? {
                return Ok((was_there, plan));
            }
        }

        let _alone = self.registry.lock_changes().await;
        self.can_save(save)?;
        let was_there = self.check_route_change(peer, &locator, &change, headers).await?;

        let patch = match &change {
            RouteChange::Merge(patch) => Some(patch.clone()),
            _ => None,
        };
        let (plan, keys) = self.control.change_route(locator.clone(), change).await?;
        self.save(save, SavedEdit::Route { place: locator, keys, patch }).await?;
        Ok((was_there, plan))
    }

    /// Returns whether the route exists.
    async fn check_route_change(
        &self,
        peer: &PeerInfo,
        locator: &RouteLocator,
        change: &RouteChange,
        headers: &HeaderMap,
    ) -> ApiResult<bool> {
        self.reject_if_contributed(locator)?;
        let before = self.keys(locator)?;
        let current = etag(before.as_ref());
        if if_match(headers, current.clone())?.is_some_and(|wanted| wanted != current) {
            return Err(ApiRejection::new(
                Reason::Conflict,
                "the route has changed since it was read; read it again",
            ));
        }

        peer.caller.check_privileged(self.privileged_key(locator, change), &*self.control).await?;
        Ok(before.is_some())
    }

    /// Where the change would use the rights of the process; `None` also if it cannot be made.
    fn privileged_key(&self, locator: &RouteLocator, change: &RouteChange) -> Option<String> {
        let RouteLocator { listener, route } = locator;
        let running = self.registry.snapshot().running_config();
        let before = edit::find_route(&running, listener, route).ok()?;
        let before = before.map(|(_, route)| edit::RouteKeys::of(route)).unwrap_or_default();
        let after = change.clone().result(&running, listener, route).ok()??;
        key_in_route(&after, &before)
    }

    fn reject_if_contributed(&self, locator: &RouteLocator) -> ApiResult<()> {
        let listener = self.listener(&locator.listener)?;
        let found = listener.config.routes().iter().find(|route| *route.label == *locator.route);
        let Some(origin) = found.and_then(|route| route.origin.as_ref()) else { return Ok(()) };
        let message = format!("this is the {origin}; change it at its source; nothing was changed");
        Err(bad_input(message).at("route"))
    }

    /// A route's configuration keys; `None` if the listener has no such route.
    fn keys(&self, locator: &RouteLocator) -> ApiResult<Option<RouteKeys>> {
        let listener = self.listener(&locator.listener)?;
        let found = listener.config.routes().iter().find(|route| *route.label == *locator.route);
        Ok(found.map(|route| convert::route_keys(route)))
    }
}

/// Changes whenever the route does. That of a route that does not exist is empty.
fn etag(keys: Option<&RouteKeys>) -> String {
    let Some(RouteKeys(keys)) = keys else { return String::new() };
    let mut hasher = DefaultHasher::new();
    keys.iter().for_each(|(key, value)| (key, value.to_string()).hash(&mut hasher));
    format!("{:016x}", hasher.finish())
}
