//! The configuration as a whole: showing, replacing and reloading it.

pub(crate) mod files;
pub(crate) mod notifications;
pub(crate) mod sites;

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::{Extension, Json};
use evenkeel_admin_api::{Plan, Upgrade};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::Reason;
use serde::Deserialize;

use crate::app::{ApiResult, AppState, PeerInfo, SharedState, outcome};
use crate::audit::AuditEntry;
use crate::control::{ApiRejection, ReloadMode};
use crate::durability::Kept;
use crate::extract::{EmptyBody, EmptyQuery, QueryParams, TomlBody, bad_input, flag};

pub(crate) type Headers<const N: usize> = [(HeaderName, HeaderValue); N];

/// Whether to show credentials.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ShowQuery {
    /// `1`: show the credentials, as for a backup. This needs the token, root or the user of the process.
    #[serde(default, deserialize_with = "flag")]
    credentials: bool,
}

/// The current configuration as TOML, with all runtime changes. Each credential that it spells out is
/// replaced by a placeholder, which keeps its value in a `PUT`. Send its `ETag` as the `If-Match` of that.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/config", operation_id = "show_config", tag = "configuration",
    params(ShowQuery),
    responses((status = 200, body = String, content_type = "application/toml", headers(("ETag" = String))))))]
pub(crate) async fn show(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<ShowQuery>,
) -> ApiResult<(Headers<2>, String)> {
    let (mut text, etag) = app.control.config().await?;
    if query.credentials {
        peer.caller.check_credential_access(&*app.control).await?;
    } else {
        let placeholders = app.placeholders.clone();
        text = edit_text(move || placeholders.hide(&text)).await?;
    }

    let media_type = (header::CONTENT_TYPE, HeaderValue::from_static("application/toml"));
    Ok(([media_type, etag_header(&etag)], text))
}

/// Parsing megabytes would delay probes.
async fn edit_text(edit: impl FnOnce() -> Option<String> + Send + 'static) -> ApiResult<String> {
    let edited = spawn_blocking(edit).await.ok().flatten();
    edited.ok_or_else(|| ApiRejection::new(Reason::Internal, "an internal error; see the log"))
}

/// Whether to apply the configuration.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ReplaceQuery {
    /// `1`: only report what would change.
    #[serde(default, deserialize_with = "flag")]
    dry_run: bool,
}

/// Replaces the whole configuration, or changes nothing.
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/config", operation_id = "replace_config", tag = "configuration",
    params(
        ReplaceQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag that the current configuration must have"),
    ),
    request_body(content = String, content_type = "application/toml"),
    responses(
        (status = 200, description = "What changed or, with `dry_run`, would change.", body = Plan,
            headers(("ETag" = String))),
        (status = 409, description = "An address could not be bound; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The configuration changed since it was read.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration has problems, which are all listed; nothing was changed.",
            body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn replace(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<ReplaceQuery>,
    headers: HeaderMap,
    TomlBody(text, _permit): TomlBody,
) -> ApiResult<(Headers<1>, Option<Extension<Kept>>, Json<Plan>)> {
    let _alone = if query.dry_run { None } else { Some(app.registry.lock_changes().await) };
    let (current, etag) = app.control.config().await?;
    let if_match = if_match(&headers, etag)?;
    let placeholders = app.placeholders.clone();
    let text = edit_text(move || Some(placeholders.restore(text, &current))).await?;
    let result = match app.check_config_rights(&peer, &text).await {
        Ok(()) => app.control.replace(text, if_match, query.dry_run).await,
        Err(rejection) => Err(rejection),
    };
    if !query.dry_run {
        app.record_plan(&peer, "replace-config", &result);
    }
    let plan = result?;
    let kept = (!query.dry_run).then(|| Kept::of_edit(plan.fleet_revision.is_some()));
    Ok(([etag_header(&app.control.config_etag().await?)], kept, Json(plan)))
}

/// How long a configuration may wait for its confirmation.
const CONFIRM_TIMEOUT_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

/// Whether to apply the file, and for how long.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ReloadQuery {
    /// `1`: only report what would change.
    #[serde(default, deserialize_with = "flag")]
    dry_run: bool,
    /// Roll back after this time, from `1s` to `24h`, unless `POST confirm` comes first.
    confirm: Option<String>,
}

impl ReloadQuery {
    fn mode(&self) -> Result<ReloadMode, String> {
        match (
            self.confirm.as_deref().map(evenkeel_config::read_duration).transpose()?,
            self.dry_run,
        ) {
            (None, false) => Ok(ReloadMode::Now),
            (None, true) => Ok(ReloadMode::DryRun),
            (Some(_), true) => Err("a dry run needs no confirmation".to_owned()),
            (Some(time), false) if CONFIRM_TIMEOUT_RANGE.contains(&time) => {
                Ok(ReloadMode::UntilConfirmed(time))
            }
            (Some(_), false) => Err("the confirmation timeout must be 1s to 24h".to_owned()),
        }
    }
}

/// Reloads the configuration file, or changes nothing.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/reload", tag = "configuration", params(ReloadQuery), responses(
    (status = 200, description = "What changed or, with `dry_run`, would change.", body = Plan),
    (status = 409, description = "An address could not be bound; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
    (status = 422, description = "The file has problems, which are all listed; nothing was changed.",
        body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn reload(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<ReloadQuery>,
    _: EmptyBody,
) -> ApiResult<Json<Plan>> {
    let mode = query.mode().map_err(|error| bad_input(error).at("confirm"))?;
    let result = app.control.reload(mode).await;
    match mode {
        ReloadMode::Now => app.record_plan(&peer, "reload", &result),
        ReloadMode::UntilConfirmed(_) => app.record_plan(&peer, "reload-until-confirmed", &result),
        ReloadMode::DryRun => {}
    }
    result.map(Json)
}

impl AppState {
    /// The problems of a rejected configuration are not recorded, since they may quote it.
    pub(crate) fn record_plan(
        &self,
        peer: &PeerInfo,
        what: &'static str,
        result: &ApiResult<Plan>,
    ) {
        self.record_changes(AuditEntry::new(peer.client, what, outcome(result)), result);
    }

    /// Records this entry with the changes that were made.
    pub(crate) fn record_changes(&self, entry: AuditEntry<'_>, result: &ApiResult<Plan>) {
        match result {
            Ok(plan) => self.audit.record(&entry.changes(&plan.changes)),
            Err(_) => self.audit.record(&entry),
        }
    }
}

/// Replaces the process with a new one, started from the executable now at the same path. The new
/// process inherits the listening sockets, so no connection is refused, and plain TCP connections
/// and WebSockets. The old one finishes its other connections within `upgrade_grace`. If the new
/// process fails to start serving, the old one continues.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/upgrade", operation_id = "upgrade", tag = "configuration", responses(
    (status = 200, description = "The new process is serving.", body = Upgrade),
    (status = 500, description = "The new process failed; the old one keeps serving.", body = evenkeel_admin_api::ErrorBody),
)))]
pub(crate) async fn upgrade(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<Upgrade>> {
    let upgraded = app.control.upgrade().await;
    Ok(Json(Upgrade { pid: app.record(&peer, "upgrade", "", upgraded)? }))
}

/// The etag that is required. If several are, any may match (RFC 9110 §13.1.1): if the current one
/// is among them, that is returned.
pub(crate) fn if_match(headers: &HeaderMap, current: String) -> ApiResult<Option<String>> {
    let mut named: Vec<&str> = Vec::new();
    for value in headers.get_all(header::IF_MATCH) {
        let malformed =
            || bad_input("If-Match must be *, or one or more quoted etags").at("if-match");
        let text = value.to_str().map_err(|_| malformed())?.trim();
        if text == "*" {
            return Ok(None);
        }
        for tag in text.split(',').map(str::trim) {
            // A weak ETag never matches here, so treat it as a mismatch.
            let is_quoted = tag.len() >= 2
                && tag.trim_start_matches("W/").starts_with('"')
                && tag.ends_with('"');
            named.push(if is_quoted { tag } else { return Err(malformed()) });
        }
    }
    let Some(first) = named.first() else { return Ok(None) };
    let is_current = named.iter().any(|tag| tag.trim_matches('"') == current.trim_matches('"'));
    Ok(Some(if is_current { current } else { first.trim_matches('"').to_owned() }))
}

pub(crate) fn etag_header(etag: &str) -> (HeaderName, HeaderValue) {
    let quoted = HeaderValue::try_from(format!("\"{}\"", etag.trim_matches('"')));
    (header::ETAG, quoted.unwrap_or_else(|_| HeaderValue::from_static("\"\"")))
}
