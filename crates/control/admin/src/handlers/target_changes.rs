//! Adding, changing, draining and removing targets.
//!
//! A change is validated, then applied, and then, if requested, written to the file. If writing
//! fails, the response reports that the change is in effect but not saved.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use evenkeel_admin_api::{EditTarget, FailedProbe, NewTarget, Target};
use evenkeel_config::edit::{AdminState, TargetEdit};
use evenkeel_config::limits::{MAX_CONNECTIONS, MAX_PRIORITY};
use evenkeel_types::{PoolName, Reason, TargetAddr, TargetName, Weight};
use serde::Deserialize;

use super::configuration::files::off_thread;
use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::fleet::SharedEdit;
use crate::control::{ApiRejection, SavedEdit};
use crate::durability::Kept;
use crate::extract::{
    EmptyBody, EmptyQuery, JsonObject, PathParams, QueryParams, address, bad_input, flag,
};
use crate::views::convert;

/// A target of a larger pool is changed on another thread, since tables such as that of Maglev would
/// delay probes while they are rebuilt.
const MAX_TARGETS_IN_PLACE: usize = 256;

/// Adds a target. It is used at once or, in a pool with probes, as soon as it is up.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/targets", operation_id = "add_target", tag = "changes",
    params(("pool" = String, Path, description = "The pool's name")),
    request_body = NewTarget,
    responses(
        (status = 201, description = "The target was added.", body = Target),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The pool already has this target.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The target was added, but not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn add(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(pool): PathParams<String>,
    _: EmptyQuery,
    JsonObject(new): JsonObject<NewTarget>,
) -> ApiResult<(StatusCode, Extension<Kept>, Json<Target>)> {
    let save = new.save;
    let target = validate_new_target(new)?;
    let address = target.address.clone();
    let result = app.add(&peer, &pool, target, save).await;
    app.record(&peer, "add-target", &format!("{pool} {address}"), result)?;
    Ok((StatusCode::CREATED, app.kept_edit(&pool, save), app.target_view(&pool, &address)?))
}

/// Changes a target's weight, priority, limit or state.
#[cfg_attr(test, utoipa::path(patch, path = "/api/v1/pools/{pool}/targets/{target}", operation_id = "edit_target", tag = "changes",
    params(
        ("pool" = String, Path, description = "The pool's name"),
        ("target" = String, Path, description = "The target's name, or its address, percent-encoded"),
    ),
    request_body = EditTarget,
    responses(
        (status = 200, body = Target),
        (status = 400, description = "Malformed; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The target was changed, but this was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn edit(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((pool, target)): PathParams<(String, String)>,
    _: EmptyQuery,
    JsonObject(edit): JsonObject<EditTarget>,
) -> ApiResult<(Extension<Kept>, Json<Target>)> {
    let save = edit.save;
    let edit = validate_edit(&edit)?;
    let address = app.target_address(Some(&pool), &target);
    let is_listed = address.as_ref().is_ok_and(|own| app.target_view(&pool, own).is_ok());
    let is_enabled = edit.admin_state == Some(AdminState::Enabled);
    if is_enabled && !is_listed && app.registry.orders().end_for_absent_target(&pool, &target) {
        app.record(&peer, "edit-target", &format!("{pool} {target}"), Ok(()))?;
        let message = format!("{target} is not in {pool} now, and is enabled when it returns");
        return Err(ApiRejection::not_found(message).at("target"));
    }

    let address = address?;
    let request = EditRequest { pool: pool.clone(), address: address.clone(), edit, save };
    edit_and_record(&app, peer, "edit-target", request).await?;
    Ok((app.kept_change(&pool, &address, edit, save).await, app.target_view(&pool, &address)?))
}

/// Drains a target: it finishes its work and keeps its clients with affinity, but gets nothing
/// else. The response is immediate; the target has finished when its `in_flight` is 0.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/targets/{target}/drain", operation_id = "drain_target", tag = "changes",
    params(
        ("pool" = String, Path, description = "The pool's name"),
        ("target" = String, Path, description = "The target's name, or its address, percent-encoded"),
    ),
    responses(
        (status = 200, body = Target),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn drain(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((pool, target)): PathParams<(String, String)>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<(Extension<Kept>, Json<Target>)> {
    let address = app.target_address(Some(&pool), &target)?;
    let edit = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
    let request = EditRequest { pool: pool.clone(), address: address.clone(), edit, save: false };
    edit_and_record(&app, peer, "drain-target", request).await?;
    Ok((app.kept_change(&pool, &address, edit, false).await, app.target_view(&pool, &address)?))
}

/// Probes a target once, with the checks of a deployment, also in a pool without `health`. Its state
/// does not change.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/pools/{pool}/targets/{target}/probe", operation_id = "probe_target", tag = "changes",
    params(
        ("pool" = String, Path, description = "The pool's name"),
        ("target" = String, Path, description = "The target's name, or its address, percent-encoded"),
    ),
    responses(
        (status = 200, description = "The failed probe; empty if the target has passed.", body = Vec<FailedProbe>),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn probe(
    State(app): SharedState,
    PathParams((pool, target)): PathParams<(String, String)>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<Vec<FailedProbe>>> {
    let address = app.target_address(Some(&pool), &target)?;
    let _exists = app.target_view(&pool, &address)?;
    let failure = app.control.probe(&pool, &address).await?;
    Ok(Json(Vec::from_iter(failure)))
}

/// Whether to save.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct SaveQuery {
    /// `1`: also write the change to the configuration file; its comments are kept. Otherwise, the
    /// next reload undoes it.
    #[serde(default, deserialize_with = "flag")]
    pub(crate) save: bool,
}

/// Removes a target. Its requests and connections in progress are finished.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/pools/{pool}/targets/{target}", operation_id = "remove_target", tag = "changes",
    params(
        ("pool" = String, Path, description = "The pool's name"),
        ("target" = String, Path, description = "The target's name, or its address, percent-encoded"),
        SaveQuery,
    ),
    responses(
        (status = 204, description = "The target was removed."),
        (status = 404, description = "There is no such pool or target.", body = evenkeel_admin_api::ErrorBody),
        (status = 500, description = "The target was removed, but this was not saved to the file.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn remove(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams((pool, target)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<SaveQuery>,
    _: EmptyBody,
) -> ApiResult<(StatusCode, Extension<Kept>, ())> {
    let address = app.target_address(Some(&pool), &target)?;
    let result = app.remove(&pool, &address, query.save).await;
    app.record(&peer, "remove-target", &format!("{pool} {address}"), result)?;
    Ok((StatusCode::NO_CONTENT, app.kept_edit(&pool, query.save), ()))
}

struct EditRequest {
    pool: String,
    address: TargetAddr,
    edit: TargetEdit,
    save: bool,
}

async fn edit_and_record(
    app: &Arc<AppState>,
    peer: PeerInfo,
    what: &'static str,
    EditRequest { pool, address, edit, save }: EditRequest,
) -> ApiResult<()> {
    let is_large = app.is_large(&pool);
    let app = Arc::clone(app);
    let work = async move {
        let result = app.edit(&pool, &address, edit, save).await;
        app.record(&peer, what, &format!("{pool} {address}"), result)
    };
    if !is_large {
        return work.await;
    }

    // Another thread makes the change, so a caller that goes away must not prevent its record.
    let finished = tokio::spawn(work).await;
    finished.map_err(|_| ApiRejection::new(Reason::Internal, "an internal error; see the log"))?
}

impl AppState {
    fn is_large(&self, pool: &str) -> bool {
        self.pool(pool).is_ok_and(|pool| pool.targets.len() > MAX_TARGETS_IN_PLACE)
    }

    async fn add(
        &self,
        peer: &PeerInfo,
        pool: &str,
        target: evenkeel_config::Target,
        save: bool,
    ) -> ApiResult<()> {
        let socket = matches!(target.address, TargetAddr::Unix(_)).then(|| "address".to_owned());
        peer.caller.check_privileged(socket, &*self.control).await?;

        let fleet = self.fleet_of(pool);
        let _alone = if fleet.is_none() { Some(self.registry.lock_changes().await) } else { None };
        let name = self.editable_pool_name(pool, save)?;
        let emergency = self.pool(pool)?.config.emergency.clone();
        if emergency.as_ref() == Some(&target.address) {
            let message = format!("{} is the pool's emergency target", target.address);
            return Err(ApiRejection::new(Reason::AlreadyExists, message).at("address"));
        }

        if let Some(fleet) = fleet {
            let edit = SavedEdit::Add { pool: name, target };
            return fleet.edit_pool(pool, SharedEdit::Target(edit)).await;
        }
        self.registry.targets().add(pool, target.clone())?;
        self.save(save || self.is_deployed(pool), SavedEdit::Add { pool: name, target }).await
    }

    async fn edit(
        &self,
        pool: &str,
        address: &TargetAddr,
        edit: TargetEdit,
        save: bool,
    ) -> ApiResult<()> {
        if save && matches!(address, TargetAddr::Agent(_)) {
            let message = "agents are not part of the file; set `agent.weight` at the agent; nothing was changed";
            return Err(bad_input(message).at("save"));
        }
        // A target's admin state is not part of the configuration, so draining never waits for a
        // reload.
        let is_state =
            edit == TargetEdit { admin_state: edit.admin_state, ..TargetEdit::default() };

        // An agent is connected to only some nodes.
        if let Some(fleet) = self.fleet_of(pool)
            && !matches!(address, TargetAddr::Agent(_))
        {
            if !is_state {
                let name = self.editable_pool_name(pool, save)?;
                let settings = SavedEdit::Set { pool: name, address: address.clone(), edit };
                fleet.edit_pool(pool, SharedEdit::Target(settings)).await?;
            }
            let Some(state) = edit.admin_state else { return Ok(()) };
            fleet.edit_pool(pool, SharedEdit::TargetState(address.clone(), state)).await?;

            // The document does not change for a former primary, which only this node holds back.
            let targets = &self.pool(pool)?.targets;
            let is_stale = targets.iter().any(|one| one.address == *address && one.may_be_stale);
            if is_stale && state == AdminState::Enabled {
                let enable = TargetEdit { admin_state: Some(state), ..TargetEdit::default() };
                self.registry.targets().edit(pool, address, enable)?;
            }
            return Ok(());
        }

        let _alone = if is_state { None } else { Some(self.registry.lock_changes().await) };
        let name = self.editable_pool_name(pool, save)?;
        let (registry, target) = (Arc::clone(&self.registry), address.clone());
        let own_pool = name.clone();
        let apply = move || Ok(registry.targets().edit(own_pool.as_str(), &target, edit)?);
        if self.is_large(pool) {
            off_thread(apply).await?;
        } else {
            apply()?;
        }

        let save = save || (!is_state && self.is_deployed(pool));
        self.save(save, SavedEdit::Set { pool: name, address: address.clone(), edit }).await
    }

    async fn remove(&self, pool: &str, address: &TargetAddr, save: bool) -> ApiResult<()> {
        if let Some(fleet) = self.fleet_of(pool) {
            let name = self.editable_pool_name(pool, save)?;
            let edit = SavedEdit::Remove { pool: name, address: address.clone() };
            return fleet.edit_pool(pool, SharedEdit::Target(edit)).await;
        }

        let _alone = self.registry.lock_changes().await;
        let name = self.editable_pool_name(pool, save)?;
        self.registry.targets().remove(pool, address)?;
        self.save(
            save || self.is_deployed(pool),
            SavedEdit::Remove { pool: name, address: address.clone() },
        )
        .await
    }

    fn kept_edit(&self, pool: &str, save: bool) -> Extension<Kept> {
        Kept::of_edit(save || self.is_deployed(pool) || self.fleet_of(pool).is_some())
    }

    /// Where the part of an edit is kept that lasts least.
    async fn kept_change(
        &self,
        pool: &str,
        address: &TargetAddr,
        edit: TargetEdit,
        save: bool,
    ) -> Extension<Kept> {
        let is_agent = matches!(address, TargetAddr::Agent(_));
        if (TargetEdit { admin_state: None, ..edit }) == TargetEdit::default() {
            return Extension(if is_agent { Kept::WithOrders } else { self.kept_state(pool) });
        }

        // The response is about the settings, and `status` reports a failure to store the state.
        if edit.admin_state.is_some() {
            let _ = self.control.store_orders().await;
        }
        if is_agent { Extension(Kept::InMemory) } else { self.kept_edit(pool, save) }
    }

    /// Changes to deployed targets are always stored, so the response must wait for that.
    fn is_deployed(&self, pool: &str) -> bool {
        self.registry.snapshot().deployed.contains_key(pool)
    }

    /// The pool's name, if the pool exists, and if there is a file in case the change is to be
    /// saved.
    fn editable_pool_name(&self, pool: &str, save: bool) -> ApiResult<PoolName> {
        if self.control.is_replaced() {
            return Err(ApiRejection::new(
                Reason::Draining,
                "another process has just taken over; nothing was changed, so try again",
            ));
        }
        self.can_save(save)?;
        Ok(self.pool(pool)?.name().clone())
    }

    /// Rejects a request to save when there is no configuration file.
    pub(crate) fn can_save(&self, save: bool) -> ApiResult<()> {
        if save && self.control.process_info().config_file.is_none() {
            let message = "there is no configuration file to save to; nothing was changed";
            return Err(bad_input(message).at("save"));
        }
        Ok(())
    }

    pub(crate) async fn save(&self, save: bool, edit: SavedEdit) -> ApiResult<()> {
        if !save {
            return Ok(());
        }
        self.control.save(edit).await.map_err(|rejection| match rejection.reason {
            Reason::SaveFailed => rejection,
            _ => ApiRejection {
                reason: Reason::SaveFailed,
                message: format!(
                    "the change is in effect, but could not be saved: {}",
                    rejection.message
                ),
                ..rejection
            },
        })
    }

    fn target_view(&self, pool: &str, address: &TargetAddr) -> ApiResult<Json<Target>> {
        let pool = self.pool(pool)?;
        let found = pool.targets.iter().find(|target| target.address == *address);
        let gone = || ApiRejection::not_found("the target was changed, but has since been removed");
        found.map(|target| Json(convert::target(&pool, target, &self.history))).ok_or_else(gone)
    }
}

fn validate_new_target(new: NewTarget) -> ApiResult<evenkeel_config::Target> {
    let NewTarget { address: written, name, labels, weight, priority, max_connections, save: _ } =
        new;
    let labels =
        evenkeel_types::Labels::new(labels.iter().map(|(name, value)| (&**name, &**value)));
    Ok(evenkeel_config::Target {
        has_ports: false,
        agent_kind: evenkeel_types::AgentKind::Unknown,
        address: address(&written, "address")?,
        name: name.as_deref().map(validate_name).transpose()?,
        labels: labels.map_err(|error| bad_input(error.to_string()).at("labels"))?,
        weight: weight.map_or(Ok(Weight::ONE), validate_weight)?,
        priority: priority.map_or(Ok(0), validate_priority)?,
        max_connections: max_connections.map(validate_limit).transpose()?,
        health_port: None,
    })
}

fn validate_edit(edit: &EditTarget) -> ApiResult<TargetEdit> {
    if edit.is_empty() {
        return Err(bad_input(
            "the body changes nothing; set weight, priority, max_connections or state",
        ));
    }
    if edit.save && edit.state.is_some() {
        let message = "the state of a target is not part of the file, and is stored without `save`";
        return Err(bad_input(message).at("save"));
    }
    Ok(TargetEdit {
        weight: edit.weight.map(validate_weight).transpose()?,
        priority: edit.priority.map(validate_priority).transpose()?,
        max_connections: edit
            .max_connections
            .map(|limit| limit.map(validate_limit).transpose())
            .transpose()?,
        admin_state: edit.state.map(|state| match state {
            evenkeel_admin_api::Duty::Enabled => AdminState::Enabled,
            evenkeel_admin_api::Duty::Draining => AdminState::Draining,
            evenkeel_admin_api::Duty::Disabled => AdminState::Disabled,
        }),
    })
}

fn validate_name(name: &str) -> ApiResult<TargetName> {
    TargetName::new(name).map_err(|error| bad_input(error.to_string()).at("name"))
}

fn validate_weight(weight: u16) -> ApiResult<Weight> {
    let reject =
        || bad_input(format!("the weight must be 0 to {}, not {weight}", Weight::MAX)).at("weight");
    Weight::new(weight).ok_or_else(reject)
}

fn validate_priority(priority: u16) -> ApiResult<u16> {
    if u64::from(priority) > MAX_PRIORITY {
        return Err(bad_input(format!("the priority must be 0 to {MAX_PRIORITY}, not {priority}"))
            .at("priority"));
    }
    Ok(priority)
}

fn validate_limit(limit: u32) -> ApiResult<u32> {
    if limit == 0 || u64::from(limit) > MAX_CONNECTIONS {
        let message = format!("max_connections must be 1 to {MAX_CONNECTIONS}, not {limit}");
        return Err(bad_input(message).at("max_connections"));
    }
    Ok(limit)
}
