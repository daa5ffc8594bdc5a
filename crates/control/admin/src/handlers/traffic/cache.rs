//! Purges the cache.

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{CachePurge, Purged};
use evenkeel_cache::{Purge, PurgeKind};

use crate::app::{ApiResult, PeerInfo, SharedState};
use crate::extract::{EmptyQuery, JsonObject, bad_input};

/// Removes responses from the cache, on all nodes. That includes those that are being fetched.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/cache/purge", operation_id = "purge_cache", tag = "traffic",
    request_body = CachePurge,
    responses((status = 200, body = Purged))))]
pub(crate) async fn purge(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
    JsonObject(body): JsonObject<CachePurge>,
) -> ApiResult<Json<Purged>> {
    let (kind, text) = match (body.url, body.prefix, body.tag) {
        (Some(url), None, None) => (PurgeKind::Url, url),
        (None, Some(prefix), None) => (PurgeKind::Prefix, prefix),
        (None, None, Some(tag)) => (PurgeKind::Tag, tag),
        _ => return Err(bad_input("give exactly one of url, prefix and tag")),
    };
    let field = kind.as_str();
    let purge = Purge::new(kind, &text)
        .map_err(|error| bad_input(format!("invalid {field}: {error}")).at(field))?;

    // A query may hold a token.
    let subject = format!("{field} {}", text.split('?').next().unwrap_or_default());
    let result = app.control.purge_cache(purge).await;
    app.record(&peer, "purge-cache", &subject, result).map(Json)
}
