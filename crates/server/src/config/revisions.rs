//! Earlier configurations that can be rolled back to.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

use evenkeel_config::{Change, Config, DeferredText, diff, print_unshared};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// How many earlier configurations are kept.
const MAX_REVISIONS: usize = 10;
/// Maximum number of change lines stored per revision.
const MAX_CHANGE_LINES: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct Revisions {
    /// The newest first.
    pub(crate) earlier: VecDeque<Revision>,
    pub(crate) unconfirmed: Option<UnconfirmedReload>,
    /// How many have been recorded.
    count: u64,
}

/// A configuration as it was when it was replaced, with all changes made at run time.
#[derive(Debug, Clone)]
pub(crate) struct Revision {
    /// Takes a fraction of the memory of a [`Config`], and brings back no secret or certificate
    /// that has been replaced since.
    pub(crate) text: DeferredText,
    pub(crate) scripts: ScriptFiles,
    pub(crate) until: SystemTime,
    pub(crate) changes: Vec<String>,
}

/// The code of scripts and their modules, by the paths under which they were read.
pub(crate) type ScriptFiles = BTreeMap<String, String>;

impl Revision {
    /// A configuration that has not been replaced.
    pub(crate) fn of(config: &Config) -> Self {
        let scripts = script_files(config);
        Self {
            text: DeferredText::of(config),
            scripts,
            until: SystemTime::now(),
            changes: Vec::new(),
        }
    }
}

/// Prints the routes and pools of these revisions that `running` does not have.
pub(crate) fn printed(mut revisions: VecDeque<Revision>, running: &Config) -> VecDeque<Revision> {
    print_unshared(revisions.iter_mut().map(|revision| &mut revision.text).collect(), running);
    revisions
}

pub(crate) fn script_files(config: &Config) -> ScriptFiles {
    let files = config.scripts.iter().flat_map(|script| script.code.program.files());
    files.map(|file| (file.path.clone(), file.text.clone())).collect()
}

/// A reload that is rolled back unless an operator confirms it.
#[derive(Debug)]
pub(crate) struct UnconfirmedReload {
    /// Kept parsed rather than as text: the rollback runs unattended, and must work even if the
    /// files that it names can no longer be read.
    pub(crate) before: Arc<Config>,
    pub(crate) deadline: Instant,
    /// The task that undoes it.
    pub(crate) timer: AbortHandle,
}

impl Revisions {
    /// Keeps a configuration that was replaced, unless by an equal one: reloads that only reopen
    /// logs must not push out the others. Returns whether it was kept.
    pub(crate) fn record(&mut self, replaced: &Config, changes: &[Change]) -> bool {
        if changes.iter().all(Change::needs_restart) {
            return false;
        }
        let more = (changes.len() > MAX_CHANGE_LINES)
            .then(|| format!("and {} more", changes.len() - MAX_CHANGE_LINES));
        let changes =
            changes.iter().take(MAX_CHANGE_LINES).map(ToString::to_string).chain(more).collect();
        self.earlier.truncate(MAX_REVISIONS - 1);
        self.earlier.push_front(Revision { changes, ..Revision::of(replaced) });
        self.count += 1;
        true
    }

    /// Copies of all revisions, and the number for [`Self::swap_printed`].
    pub(crate) fn copy(&self) -> (VecDeque<Revision>, u64) {
        (self.earlier.clone(), self.count)
    }

    /// Exchanges the revisions for their [`printed`] copies, unless another has been recorded since.
    pub(crate) fn swap_printed(&mut self, copies: &mut VecDeque<Revision>, count: u64) {
        if self.count == count {
            std::mem::swap(&mut self.earlier, copies);
        }
    }

    /// Copies of all revisions, with each route and pool printed once instead of once for each.
    pub(crate) fn printed(&self) -> Vec<Revision> {
        printed(self.earlier.clone(), &Config::default()).into()
    }

    /// Stops the timer, if there is one, and returns the configuration that it would have brought
    /// back.
    pub(crate) fn confirm(&mut self) -> Option<Arc<Config>> {
        let unconfirmed = self.unconfirmed.take()?;
        unconfirmed.timer.abort();
        Some(unconfirmed.before)
    }

    /// After a rollback: stops the timer if it has nothing left to undo.
    pub(crate) fn returned_to(&mut self, config: &Config) {
        if self.unconfirmed.as_ref().is_some_and(|waiting| diff(config, &waiting.before).is_empty())
        {
            self.confirm();
        }
    }

    /// How many seconds are left for a confirmation, rounded up.
    pub(crate) fn rollback_in_s(&self) -> Option<u64> {
        let left = self.unconfirmed.as_ref()?.deadline.saturating_duration_since(Instant::now());
        Some(left.as_millis().div_ceil(1000) as u64)
    }
}
