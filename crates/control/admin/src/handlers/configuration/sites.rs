//! Sites: listing those that run, and changing one in its file.
//!
//! The running configuration has only the expansion of a site. A change therefore edits the file
//! and reloads, unlike that of a route.

use std::path::Path;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use evenkeel_admin_api::{NewPassword, NewSite, PasswordHash, SavedSite, Site, SiteKeys};
use evenkeel_auth::login::Seed;
use evenkeel_config::edit::Surroundings;
use evenkeel_config::edit::{self, EditError, Excerpt, WrittenSite};
use evenkeel_config_tools::edit::{add_site, patch_site, remove_site};
use evenkeel_types::Reason;
use serde_json::{Map, Value};

use super::files::{FileRequest, FileResponse, etag, off_thread};
use super::{Headers, ReplaceQuery, etag_header};
use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::control::files::{FileEdit, StoredFile, StoredFiles};
use crate::extract::{EmptyBody, EmptyQuery, JsonObject, PathParams, QueryParams, bad_input};
use crate::views::sites;

/// What `accept_terms` appends to the file of a new site.
const LETS_ENCRYPT_TABLE: &str = "\n[issuer.letsencrypt]\naccept_terms = true\n";

/// The sites of the running configuration, with their destinations, certificates and guards.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/sites", operation_id = "sites", tag = "sites",
    responses((status = 200, body = Vec<Site>))))]
pub(crate) async fn list(State(app): SharedState, _: EmptyQuery) -> Json<Vec<Site>> {
    Json(sites::list(&app, &app.control.bound_addrs()))
}

/// A site as it is written in its file. The `ETag` is that of the file.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/sites/{site}", operation_id = "site", tag = "sites",
    params(("site" = String, Path, description = "The site's name")),
    responses(
        (status = 200, body = SavedSite, headers(("ETag" = String))),
        (status = 404, description = "No file has this site.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "A file cannot be read.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn show(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
) -> ApiResult<(Headers<1>, Json<SavedSite>)> {
    let FoundSite { file, site, others, .. } = app.find_site(&name).await?;

    // Valid keys have no secrets, but one may have been pasted into a file that was never loaded.
    if !others.is_valid && !file.is_public {
        peer.caller.check_private_file(&*app.control).await?;
    }

    let snapshot = app.registry.snapshot();
    off_thread(move || {
        let readable = others.files.iter().filter(|other| others.is_valid || other.is_public);
        let texts: Vec<_> = readable.chain([&file]).map(|file| file.text.as_str()).collect();
        let effective = sites::effective_keys(&site, &name, &texts, &snapshot);

        let keys = SiteKeys(site.keys.into_iter().collect());
        let saved = SavedSite { address: site.header, file: file.name, keys, effective };
        Ok(([etag_header(&etag(Some(&file.text)))], Json(saved)))
    })
    .await
}

/// Writes a new site and reloads, or changes nothing. The site gets a file of its own if `include`
/// has a folder for sites. A node of a fleet rejects this; use `PUT fleet/config` there.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/sites", operation_id = "add_site", tag = "sites",
    params(ReplaceQuery, ("If-Match" = Option<String>, Header, description = "The ETag of a dry run")),
    request_body = NewSite,
    responses(
        (status = 200, description = "What changed or, with `dry_run`, would change.", body = evenkeel_admin_api::FilePlan, headers(("ETag" = String))),
        (status = 404, description = "The process has no configuration file.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The site exists already, or its port could not be bound.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The file, or anything else that the dry run has read, has changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration would have problems, or the file cannot be written; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn add(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    QueryParams(query): QueryParams<ReplaceQuery>,
    headers: HeaderMap,
    JsonObject(new): JsonObject<NewSite>,
) -> ApiResult<FileResponse> {
    let address = new.address.clone();
    let mut request = FileRequest::new("add-site", &address, query.dry_run);
    if new.accept_terms && !app.has_general_issuer() {
        request.granted_tables = LETS_ENCRYPT_TABLE;
    }

    let edit = app.site_addition(new).await;
    app.change_file(&peer, request, &headers, edit).await
}

/// Changes some keys of a site in its file and reloads, or changes nothing. Tables are merged, and
/// null removes a key (RFC 7396). Other keys and comments are kept.
#[cfg_attr(test, utoipa::path(patch, path = "/api/v1/sites/{site}", operation_id = "edit_site", tag = "sites",
    params(
        ("site" = String, Path, description = "The site's name"),
        ReplaceQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag of its file, or of a dry run"),
    ),
    request_body = SiteKeys,
    responses(
        (status = 200, description = "What changed or, with `dry_run`, would change.", body = evenkeel_admin_api::FilePlan, headers(("ETag" = String))),
        (status = 404, description = "No file has this site.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "An address could not be bound; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The file, or anything else that the dry run has read, has changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration would have problems, or the file cannot be written; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn patch(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<ReplaceQuery>,
    headers: HeaderMap,
    JsonObject(SiteKeys(keys)): JsonObject<SiteKeys>,
) -> ApiResult<FileResponse> {
    let outer = app.outer_keys_of_site(&name);
    let sets_targets =
        keys.contains_key("targets") || keys.get("php").is_some_and(Value::is_string);
    let sets_targets_of = sets_targets.then(|| name.clone());
    let change = move |found: &FoundSite| {
        let mut texts = vec![&*found.file.text];
        texts.extend(found.others.files.iter().map(|file| &*file.text));

        let surroundings = Surroundings { files: &texts, outer: &outer };
        let patch = keys.into_iter().collect();
        found.edit(|text| patch_site(text, &found.site.header, &patch, surroundings)).map(Some)
    };
    let edit = app.site_edit(&name, change).await.map(|edit| FileEdit { sets_targets_of, ..edit });
    let request = FileRequest::new("edit-site", &name, query.dry_run);
    app.change_file(&peer, request, &headers, edit).await
}

/// Removes a site from its file and reloads, or changes nothing. A file that is named after the site
/// is removed if nothing else is in it.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/sites/{site}", operation_id = "remove_site", tag = "sites",
    params(
        ("site" = String, Path, description = "The site's name"),
        ReplaceQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag of its file, or of a dry run"),
    ),
    responses(
        (status = 200, description = "What changed or, with `dry_run`, would change.", body = evenkeel_admin_api::FilePlan, headers(("ETag" = String))),
        (status = 404, description = "No file has this site.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The file, or anything else that the dry run has read, has changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration would have problems, or the file cannot be written; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn remove(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<ReplaceQuery>,
    headers: HeaderMap,
    _: EmptyBody,
) -> ApiResult<FileResponse> {
    let change = |found: &FoundSite| {
        let (file, header) = (&found.file, &found.site.header);
        let text = found.edit(|text| remove_site(text, header))?;
        if !text.trim().is_empty() {
            return Ok(Some(text));
        }

        // An empty file would be rejected, since it may be half-written.
        let stem = Path::new(&file.name).file_stem().unwrap_or_default();
        let is_unused = file.is_optional && *stem == *edit::site_file_stem(header);
        Ok((!is_unused).then(|| "# This file has no sites.\n".to_owned()))
    };
    let edit = app.site_edit(&name, change).await;
    let request = FileRequest::new("remove-site", &name, query.dry_run);
    app.change_file(&peer, request, &headers, edit).await
}

/// Hashes a password for `basic_auth.hashes`. Nothing is changed or stored.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/password-hashes", operation_id = "hash_password", tag = "sites",
    request_body = NewPassword,
    responses((status = 200, body = PasswordHash))))]
pub(crate) async fn hash_password(
    _: EmptyQuery,
    JsonObject(NewPassword { password }): JsonObject<NewPassword>,
) -> ApiResult<Json<PasswordHash>> {
    off_thread(move || {
        let salt = Seed::generate().and_then(|Seed(bytes)| bytes.first_chunk().copied());
        let salt = salt.ok_or_else(|| {
            ApiRejection::new(Reason::Internal, "the system has no random numbers")
        })?;

        let hash = evenkeel_auth::hash_password(&password, salt);
        let hash = hash
            .ok_or_else(|| bad_input("a password must have from 1 to 72 bytes").at("password"))?;
        Ok(Json(PasswordHash { hash }))
    })
    .await
}

struct FoundSite {
    file: StoredFile,
    site: WrittenSite,
    /// The part of `file` that has the site.
    excerpt: Excerpt,
    others: StoredFiles,
}

impl FoundSite {
    fn find(mut stored: StoredFiles, name: &str) -> Option<Self> {
        let mut found = None;
        if stored.is_valid {
            // The file that spells out the name most likely has the site.
            let files = stored.files.iter().enumerate();
            found = files
                .filter(|(_, file)| file.text.contains(name))
                .find_map(|(index, file)| Some((index, Excerpt::of_site(&file.text, name)?)));
        }

        let (index, (excerpt, site)) = found.or_else(|| {
            stored.files.iter().enumerate().find_map(|(index, file)| {
                Some((index, (Excerpt::whole(&file.text), WrittenSite::by_name(&file.text, name)?)))
            })
        })?;
        Some(Self { file: stored.files.remove(index), site, excerpt, others: stored })
    }

    /// The text of the file after a change of the excerpt.
    fn edit(
        &self,
        change: impl FnOnce(&str) -> Result<String, EditError>,
    ) -> Result<String, EditError> {
        let changed = change(self.excerpt.text(&self.file.text))?;
        Ok(self.excerpt.replace(&self.file.text, &changed))
    }
}

impl AppState {
    async fn find_site(&self, name: &str) -> ApiResult<FoundSite> {
        let stored = self.control.config_files().await?;
        let hint = if !stored.is_valid {
            "a problem in the files may hide it; correct them until `evenkeel check` passes"
        } else if self.control.fleet().is_some() {
            "a site that the fleet shares is changed in its shared configuration"
        } else {
            "it may have been written as routes, added at run time, or restored by a rollback"
        };

        let name = name.to_owned();
        off_thread(move || {
            FoundSite::find(stored, &name).ok_or_else(|| {
                let message = format!("no file of this process has a site {name:?}; {hint}");
                ApiRejection::not_found(message).at("site")
            })
        })
        .await
    }

    /// Whether an issuer is not limited to some names. Beside it, a new issuer could take over the
    /// certificates of other sites.
    fn has_general_issuer(&self) -> bool {
        self.registry.snapshot().config.issuers.iter().any(|issuer| issuer.names.is_empty())
    }

    /// The keys that a site inherits from its listener.
    fn outer_keys_of_site(&self, name: &str) -> Vec<Map<String, Value>> {
        let config = &self.registry.snapshot().config;

        for listener in config.listeners.iter().map(|listener| listener.name.as_str()) {
            if let Ok(Some((_, route))) = edit::find_route(config, listener, name) {
                return edit::outer_keys(config, listener, route);
            }
        }
        Vec::new()
    }

    /// `change` returns the new text of the site's file; `None` removes the file.
    async fn site_edit(
        &self,
        name: &str,
        change: impl FnOnce(&FoundSite) -> Result<Option<String>, EditError> + Send + 'static,
    ) -> ApiResult<FileEdit> {
        let found = self.find_site(name).await?;
        off_thread(move || {
            let after = change(&found).map_err(|error| not_edited(&found.file.name, &error))?;
            Ok(FileEdit {
                name: found.file.name,
                before: Some(found.file.text),
                after,
                sets_targets_of: None,
            })
        })
        .await
    }

    async fn site_addition(
        &self,
        NewSite { address, keys, accept_terms }: NewSite,
    ) -> ApiResult<FileEdit> {
        if self.control.fleet().is_some() {
            return Err(bad_input(
                "this is a node of a fleet, and only this node would get the site; add it to the \
                 shared configuration",
            ));
        }
        // The address becomes part of a file name, so it is checked before anything else.
        if !edit::is_site_header(&address) {
            let message = format!(
                "{address:?} is not the address of a site; write one such as app.example.com, \
                 app.example.com:8443 or http://app.example.com"
            );
            return Err(bad_input(message).at("address"));
        }

        let StoredFiles { files, is_valid } = self.control.config_files().await?;
        off_thread(move || {
            let has_site =
                |file: &&StoredFile| WrittenSite::by_header(&file.text, &address).is_some();
            if let Some(file) = files.iter().find(has_site) {
                let message = format!("{} has the site {address} already", file.name);
                return Err(ApiRejection::new(Reason::AlreadyExists, message).at("address"));
            }

            let texts: Vec<_> = files.iter().map(|file| (&*file.name, &*file.text)).collect();
            let name = edit::file_for_site(&texts, &address).unwrap_or_default();
            let before = files.into_iter().find(|file| file.name == name).map(|file| file.text);

            let keys = keys.0.into_iter().collect();
            let text = before.as_deref().unwrap_or_default();
            let end = if is_valid { Excerpt::of_end(text) } else { Excerpt::whole(text) };
            let added = add_site(end.text(text), &address, &keys);
            let mut after = end.replace(text, &added.map_err(|error| not_edited(&name, &error))?);

            if accept_terms {
                let line_end = if after.contains("\r\n") { "\r\n" } else { "\n" };
                after += &LETS_ENCRYPT_TABLE.replace('\n', line_end);
            }
            Ok(FileEdit { name, before, after: Some(after), sets_targets_of: None })
        })
        .await
    }
}

fn not_edited(file: &str, error: &EditError) -> ApiRejection {
    match error {
        EditError::NoValue(key) => bad_input(error.to_string()).at(key),
        _ => ApiRejection::new(Reason::BadConfig, format!("{file}: {error}; nothing was changed")),
    }
}
