//! Where a target comes from, so that a client can say what an edit will do before it makes it.

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{Duty, ListedBy, TargetOrigin, TargetStore};
use evenkeel_config::edit::AdminState;
use evenkeel_state::{Target, TargetOrigin as Listing};
use evenkeel_types::TargetAddr;
use serde::Deserialize;

use crate::app::{ApiResult, SharedState};
use crate::extract::{PathParams, QueryParams};

/// Which target.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct OriginQuery {
    /// The address of a target, which the pool need not have.
    target: Option<String>,
}

/// Where the pool's targets are kept, and what lists one of them.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/pools/{pool}/origin", operation_id = "target_origin", tag = "status",
    params(("pool" = String, Path, description = "The pool's name"), OriginQuery),
    responses((status = 200, body = TargetOrigin), (status = 404, body = evenkeel_admin_api::ErrorBody))))]
pub(crate) async fn show(
    State(app): SharedState,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<OriginQuery>,
) -> ApiResult<Json<TargetOrigin>> {
    let pool = app.pool(&name)?;
    let file = app.control.saved_config();
    let in_file = file.as_ref().and_then(|config| config.pool(&name));

    let store = if pool.config.origin.is_some() || pool.name().is_endpoint() {
        TargetStore::Source
    } else if app.fleet_of(&name).is_some() {
        TargetStore::Fleet
    } else if pool.is_deployed {
        TargetStore::Deployment
    } else if in_file.is_some() {
        TargetStore::File
    } else {
        TargetStore::Process
    };

    // No pool and no file has a text that is not an address.
    let address = query.target.and_then(|text| text.parse::<TargetAddr>().ok());
    let is_wanted = |other: &TargetAddr| address.as_ref() == Some(other);
    let target = pool.targets.iter().find(|target| is_wanted(&target.address));
    let written = in_file.and_then(|pool| pool.targets.iter().find(|one| is_wanted(&one.address)));

    Ok(Json(TargetOrigin {
        store,
        listed_by: target.map(|target| listed_by(target)),
        state: target.map(|target| match target.admin_state {
            AdminState::Enabled => Duty::Enabled,
            AdminState::Draining => Duty::Draining,
            AdminState::Disabled => Duty::Disabled,
        }),
        file_weight: written.map(|target| target.weight.as_u16()),
    }))
}

fn listed_by(target: &Target) -> ListedBy {
    match target.listing {
        Listing::Delisted => ListedBy::Nothing,
        _ if matches!(target.address, TargetAddr::Agent(_)) => ListedBy::Agent,
        _ if target.emergency => ListedBy::Emergency,
        Listing::Config => ListedBy::Pool,
        Listing::Discovery => ListedBy::Discovery,
        Listing::Staged => ListedBy::Deployment,
    }
}
