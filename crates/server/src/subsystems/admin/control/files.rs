//! Changes one configuration file for the admin API: check, write, reload.

use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use evenkeel_admin::{ApiRejection, BoundPlan, FileEdit, StoredFiles};
use evenkeel_config::{Config, Hints, certificate_errors, diff};
use evenkeel_state::{DeployedPools, Snapshot, continued_deployments};
use evenkeel_types::Reason;

use super::{BalancerControl, new_program, program_not_allowed};
use crate::config::file_watcher::run_in_background;
use crate::config::loader::edited::EditedFile;
use crate::config::plan;
use crate::config::reload_error::{ReloadError, no_thread};
use crate::config::save::files;

const UNSAVED_WARNING: &str =
    "this reloads the files, which undoes the changes that were made at run time and not saved";

const OUTDATED_PLAN: &str = "the configuration has changed since the plan was made; nothing was saved, so review the new plan";

/// A digest covers files with secrets. With a random key, it does not help to guess them.
static DIGEST_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The configuration that the files would have after an edit.
struct EditedConfig {
    config: Config,
    hints: Hints,
    /// What was running when the files were read.
    before: Arc<Snapshot>,
    /// Covers the edit, the deployments and the files that were read.
    files_digest: u64,
}

impl BalancerControl {
    pub(super) async fn read_files(&self) -> Result<StoredFiles, ApiRejection> {
        let main = self.main_file()?;
        let running = self.balancer.registry.snapshot().running_config();
        let loaded = Arc::clone(&self.balancer.file_state().saved().loaded_files);

        let read = run_in_background(move || files::read_all(&main, &running, &loaded)).await;
        read.ok_or_else(no_thread)?.map_err(|error| ReloadError::File(error.to_string()).into())
    }

    /// Checks the edit, and returns what it would change.
    pub(super) async fn plan_file_edit(&self, edit: &FileEdit) -> Result<BoundPlan, ApiRejection> {
        let edited = self.load_file_edit(edit).await?;
        let mut plan = plan::dry_run(&self.balancer, &edited.config, &edited.hints).await?;
        plan.warnings.extend(self.unsaved_warning());
        let continued = continued_deployments(&edited.before.deployed, &edited.config);
        if let Some(pool) = &edit.sets_targets_of
            && continued.contains_key(pool.as_str())
        {
            plan.changes.push(end_of_deployment(pool));
            plan.summary
                .push(format!("Returns {pool} from its deployed servers to those in its file"));
        }

        Ok(BoundPlan { plan, digest: self.digest(&edited).await? })
    }

    async fn load_file_edit(&self, edit: &FileEdit) -> Result<EditedConfig, ApiRejection> {
        let main = self.main_file()?;
        let snapshot = self.balancer.registry.snapshot();

        let mut digest = DIGEST_KEY.build_hasher();
        (&edit.after, format!("{:?}", snapshot.deployed)).hash(&mut digest);

        let edit = edit.clone();
        let load = move || {
            if !files::is_unchanged(&main, &edit) {
                let message = format!("{} has changed since it was read; read it again", edit.name);
                return Err(ApiRejection::new(Reason::Conflict, message));
            }
            let edited = EditedFile::new(&files::path_of(&main, &edit.name), edit.after);
            let loaded = edited.load(&main, &snapshot.running_config(), &mut digest);
            let (config, hints) = loaded.map_err(ReloadError::from)?;

            if let Some(program) = new_program(&snapshot.base, &config) {
                let message = format!("{}, not through the API", program_not_allowed(program));
                return Err(ApiRejection::new(Reason::BadConfig, message));
            }
            Ok(EditedConfig { config, hints, before: snapshot, files_digest: digest.finish() })
        };
        run_in_background(load).await.ok_or_else(no_thread)?
    }

    /// See [`BoundPlan::digest`].
    async fn digest(&self, edited: &EditedConfig) -> Result<String, ApiRejection> {
        let etag = self.etag_of(&edited.before.base).await?;
        let running = edited.before.running_config();
        let config = edited.config.clone();

        // A file may have changed between its loading and its digest.
        let changes = move || diff(&running, &config).iter().map(ToString::to_string).collect();
        let changes: Vec<String> = run_in_background(changes).await.ok_or_else(no_thread)?;
        Ok(format!("{:016x}", DIGEST_KEY.hash_one((edited.files_digest, etag, changes))))
    }

    /// Writes the file, and applies the planned configuration. If that is rejected, the file gets its old text back.
    pub(super) async fn apply_file_edit(
        self,
        edit: FileEdit,
        shown_digest: Option<String>,
    ) -> Result<BoundPlan, ApiRejection> {
        let alone = self.balancer.registry.lock_changes().await;
        let edited = self.load_file_edit(&edit).await?;
        plan::check(&self.balancer, &edited.config).await?;
        if let Some(shown) = &shown_digest
            && *shown != self.digest(&edited).await?
        {
            return Err(ApiRejection::new(Reason::Conflict, OUTDATED_PLAN));
        }
        let planned = (edited.config, edited.hints);
        let unsaved_warning = self.unsaved_warning();

        let undo = FileEdit {
            name: edit.name.clone(),
            before: edit.after.clone(),
            after: edit.before.clone(),
            sets_targets_of: None,
        };
        let sets_targets_of = edit.sets_targets_of.clone();
        self.write_file(edit).await?;

        let before = self.balancer.registry.snapshot();
        let (changes, hints) = match self.balancer.apply_loaded(Ok(planned), &alone).await {
            Ok(applied) => applied,
            Err(error) => {
                let mut rejection = ApiRejection::from(error);
                if let Err(failure) = self.write_file(undo).await {
                    rejection
                        .problems
                        .push(format!("the file was not restored: {}", failure.message));
                }
                return Err(rejection);
            }
        };

        let has_ended = sets_targets_of.as_ref().is_some_and(|pool| self.end_deployment(pool));
        let mut plan = self.applied_plan(&before, &changes, &hints).await;
        if has_ended && let Some(pool) = &sets_targets_of {
            plan.changes.push(end_of_deployment(pool));
        }
        let config = Arc::clone(&self.balancer.registry.snapshot().config);
        plan.certificate_errors = certificate_errors(&config, &hints);
        plan.warnings.extend(unsaved_warning);
        Ok(BoundPlan { plan, digest: shown_digest.unwrap_or_default() })
    }

    /// Returns a pool to its configured targets. Returns whether it had deployed ones.
    fn end_deployment(&self, pool: &str) -> bool {
        let registry = &self.balancer.registry;
        let mut deployed = DeployedPools::clone(&registry.snapshot().deployed);
        let was_deployed = deployed.remove(pool).is_some();
        if was_deployed {
            registry.deployments().replace(deployed);
        }
        was_deployed
    }

    async fn write_file(&self, edit: FileEdit) -> Result<(), ApiRejection> {
        let main = self.main_file()?;
        let written = run_in_background(move || files::write(&main, &edit)).await;
        written.ok_or_else(no_thread)?.map_err(|error| ReloadError::File(error.to_string()).into())
    }

    fn unsaved_warning(&self) -> Option<String> {
        let status = self.balancer.file_state().status(&self.balancer.registry.snapshot().base);
        status.has_unsaved_changes.then(|| UNSAVED_WARNING.to_owned())
    }

    fn main_file(&self) -> Result<PathBuf, ReloadError> {
        self.balancer.file.clone().ok_or(ReloadError::NoFile)
    }
}

fn end_of_deployment(pool: &str) -> String {
    format!("pool {pool}: the configured targets replace the deployed ones")
}
