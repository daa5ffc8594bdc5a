//! How the running configuration relates to its file: rejected reloads and unsaved changes.

use std::sync::{Arc, Weak};

use evenkeel_admin::FileStatus;
use evenkeel_config::{Config, prints_alike};

#[derive(Debug)]
pub(crate) struct FileState {
    /// Why the last reload was rejected.
    rejection: Option<String>,
    /// What the file had when it was last applied or saved to.
    saved: Arc<Config>,
    /// The configuration that was last compared with `saved`, and whether it differs. With ten
    /// thousand routes, comparing takes too long to repeat for each request.
    compared: Option<(Weak<Config>, bool)>,
    /// A rollback has withdrawn `saved`.
    pub(crate) is_withdrawn: bool,
}

impl FileState {
    pub(crate) fn new(saved: Arc<Config>) -> Self {
        Self { rejection: None, saved, compared: None, is_withdrawn: false }
    }

    pub(crate) fn saved(&self) -> Arc<Config> {
        Arc::clone(&self.saved)
    }

    /// The configuration of the file, if a rollback has withdrawn it.
    pub(crate) fn withdrawn(&self) -> Option<Arc<Config>> {
        self.is_withdrawn.then(|| self.saved())
    }

    /// A reload was rejected with these problems.
    pub(crate) fn reject(&mut self, problems: &[String]) {
        let first = problems.first().and_then(|problem| problem.lines().next()).unwrap_or_default();
        self.rejection = Some(match problems.len() {
            0 | 1 => first.to_owned(),
            count => format!("{first} (and {} more)", count - 1),
        });
    }

    /// A change was written to the file, which has this configuration as a result.
    pub(crate) fn set_saved(&mut self, saved: Arc<Config>) {
        self.saved = saved;
        self.compared = None;
    }

    pub(crate) fn status(&mut self, running: &Arc<Config>) -> FileStatus {
        let current = Arc::downgrade(running);
        let has_unsaved_changes = match &self.compared {
            Some((compared, differs)) if compared.ptr_eq(&current) => *differs,
            // As text, because a renewed certificate or secret is no change to the file.
            _ => !Arc::ptr_eq(&self.saved, running) && !prints_alike(&self.saved, running),
        };
        self.compared = Some((current, has_unsaved_changes));
        FileStatus { rejection: self.rejection.clone(), has_unsaved_changes }
    }
}
