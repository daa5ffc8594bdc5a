//! The configuration files as the user wrote them: reading them, and replacing one.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use evenkeel_admin_api::{ConfigFile, FilePlan};
use evenkeel_config::privileged::key_in_file;
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::Reason;

use super::{Headers, ReplaceQuery, etag_header, if_match};
use crate::app::{ApiResult, AppState, PeerInfo, SharedState, outcome};
use crate::audit::AuditEntry;
use crate::control::ApiRejection;
use crate::control::files::{BoundPlan, EditMode, FileEdit};
use crate::extract::{EmptyQuery, PathParams, QueryParams, TomlBody};

/// The response to a change of a file, with the file's ETag.
pub(crate) type FileResponse = (Headers<1>, Json<FilePlan>);

/// The main file and the included ones, with their comments. The text of a file that not every
/// local user can read needs the token, root or the user of the process.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/config/files", operation_id = "config_files", tag = "configuration",
    responses(
        (status = 200, body = Vec<ConfigFile>),
        (status = 404, description = "The process has no configuration file.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "A file cannot be read.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn list(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    _: EmptyQuery,
) -> ApiResult<Json<Vec<ConfigFile>>> {
    let files = app.control.config_files().await?.files;
    let may_read_all = files.iter().all(|file| file.is_public)
        || peer.caller.check_private_file(&*app.control).await.is_ok();

    let shown = files.into_iter().map(|file| {
        let text = (file.is_public || may_read_all).then_some(file.text);
        let etag = text.as_deref().map(|text| format!("\"{}\"", etag(Some(text))));
        ConfigFile { name: file.name, text, etag }
    });
    Ok(Json(shown.collect()))
}

/// Replaces the text of one of these files and reloads, or changes nothing.
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/config/files/{file}", operation_id = "replace_config_file", tag = "configuration",
    params(
        ("file" = String, Path, description = "The file's name, percent-encoded"),
        ReplaceQuery,
        ("If-Match" = Option<String>, Header, description = "The ETag of the file, or of a dry run"),
    ),
    request_body(content = String, content_type = "application/toml"),
    responses(
        (status = 200, description = "What changed or, with `dry_run`, would change.", body = FilePlan, headers(("ETag" = String))),
        (status = 404, description = "The configuration has no such file.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "An address could not be bound; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 412, description = "The file, or anything else that the dry run has read, has changed.", body = evenkeel_admin_api::ErrorBody),
        (status = 422, description = "The configuration would have problems, or the file cannot be written; nothing was changed.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn replace(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<ReplaceQuery>,
    headers: HeaderMap,
    TomlBody(text, _permit): TomlBody,
) -> ApiResult<FileResponse> {
    let edit = app.replacement(&peer, &name, text).await;
    let request = FileRequest::new("replace-file", &name, query.dry_run);
    app.change_file(&peer, request, &headers, edit).await
}

/// A request that changes a file.
#[derive(Clone, Copy)]
pub(super) struct FileRequest<'r> {
    /// What the audit log calls it.
    pub(super) what: &'static str,
    pub(super) subject: &'r str,
    pub(super) dry_run: bool,
    /// Tables that the edit may append to the file, although only privileged callers may write others
    /// of their kind.
    pub(super) granted_tables: &'static str,
}

impl<'r> FileRequest<'r> {
    pub(super) fn new(what: &'static str, subject: &'r str, dry_run: bool) -> Self {
        Self { what, subject, dry_run, granted_tables: "" }
    }
}

impl AppState {
    /// Makes an edit, and records it, or why it could not be prepared or made.
    pub(super) async fn change_file(
        &self,
        peer: &PeerInfo,
        request: FileRequest<'_>,
        headers: &HeaderMap,
        edit: ApiResult<FileEdit>,
    ) -> ApiResult<FileResponse> {
        let result = match edit {
            Ok(edit) => self.apply_file_edit(peer, headers, edit, request).await,
            Err(rejection) => Err(rejection),
        };

        if !request.dry_run {
            let plan = result.as_ref().map(|(_, saved)| saved.plan.clone()).map_err(Clone::clone);
            let entry = AuditEntry::new(peer.client, request.what, outcome(&plan));
            self.record_changes(entry.subject(request.subject), &plan);
        }
        result
    }

    async fn apply_file_edit(
        &self,
        peer: &PeerInfo,
        headers: &HeaderMap,
        edit: FileEdit,
        request: FileRequest<'_>,
    ) -> ApiResult<FileResponse> {
        let FileRequest { dry_run, granted_tables, .. } = request;
        let current = etag(edit.before.as_deref());
        // The ETag of a dry run is that of the file, followed by the digest of the plan.
        let wanted = if_match(headers, current.clone())?.unwrap_or_else(|| current.clone());
        let (of_file, digest) = wanted.split_once('-').unzip();
        if of_file.unwrap_or(&wanted) != current {
            let message = format!("{} has changed since it was read; read it again", edit.name);
            return Err(ApiRejection::new(Reason::Conflict, message));
        }

        let before = edit.before.clone().unwrap_or_default() + granted_tables;
        let after = edit.after.clone().unwrap_or_default();
        let key = off_thread(move || Ok(key_in_file(&after, &before))).await?;
        peer.caller.check_privileged(key, &*self.control).await?;

        let file = edit.name.clone();
        let saved = etag(edit.after.as_deref());
        let mode =
            if dry_run { EditMode::DryRun } else { EditMode::Save(digest.map(str::to_owned)) };
        let BoundPlan { plan, digest } = self.control.edit_file(edit, mode).await?;

        let next = if dry_run { format!("{current}-{digest}") } else { saved };
        Ok(([etag_header(&next)], Json(FilePlan { file, plan })))
    }

    async fn replacement(&self, peer: &PeerInfo, name: &str, text: String) -> ApiResult<FileEdit> {
        let files = self.control.config_files().await?.files;
        let file = files.into_iter().find(|file| file.name == name).ok_or_else(|| {
            ApiRejection::not_found(format!("the configuration has no file {name:?}")).at("file")
        })?;

        if !file.is_public {
            peer.caller.check_private_file(&*self.control).await?;
        }
        Ok(FileEdit {
            name: file.name,
            before: Some(file.text),
            after: Some(text),
            sets_targets_of: None,
        })
    }
}

/// Parsing megabytes on the control thread would delay probes.
pub(crate) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> ApiResult<T> + Send + 'static,
) -> ApiResult<T> {
    let result = spawn_blocking(work).await;
    result.map_err(|_| ApiRejection::new(Reason::Internal, "an internal error; see the log"))?
}

/// The ETag of a file with this text, or of one that does not exist.
pub(super) fn etag(text: Option<&str>) -> String {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
