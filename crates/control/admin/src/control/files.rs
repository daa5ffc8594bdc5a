//! The configuration files of the process, as the API sees them.

use evenkeel_admin_api::Plan;

/// The files that a reload would read.
#[derive(Debug, Clone, Default)]
pub struct StoredFiles {
    /// The main file, and then the included ones.
    pub files: Vec<StoredFile>,
    /// Whether these texts have passed the checks of a reload.
    pub is_valid: bool,
}

/// One configuration file.
#[derive(Debug, Clone)]
pub struct StoredFile {
    /// Its path, relative to the folder of the main file if it is in that folder.
    pub name: String,
    /// Its text.
    pub text: String,
    /// Whether every local user can read it.
    pub is_public: bool,
    /// Whether the configuration can do without it, because `include` does not name it in full.
    pub is_optional: bool,
}

/// A new text for one configuration file.
#[derive(Debug, Clone)]
pub struct FileEdit {
    /// See [`StoredFile::name`].
    pub name: String,
    /// The text that the file must still have; `None` creates it.
    pub before: Option<String>,
    /// `None` removes the file.
    pub after: Option<String>,
    /// The pool whose targets the edit sets. They replace deployed ones even if the file has them already.
    pub sets_targets_of: Option<String>,
}

/// What to do with a [`FileEdit`].
#[derive(Debug, Clone)]
pub enum EditMode {
    /// Only find out what the edit would change.
    DryRun,
    /// Write the file and reload. With a [`BoundPlan::digest`], that must still be the digest of the plan.
    Save(Option<String>),
}

/// A plan, with what it is based on.
#[derive(Debug, Clone)]
pub struct BoundPlan {
    /// What changes, or would change.
    pub plan: Plan,
    /// Covers the edit, the files that were read for the plan, and the running configuration. It
    /// is empty after a save that was bound to no plan.
    pub digest: String,
}
