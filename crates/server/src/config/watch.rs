//! Reloads when the configuration file or a file that it includes changes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_config::Config;
use evenkeel_config::limits::MAX_FILE_BYTES;

use crate::balancer::Balancer;
use crate::config::file_watcher::{self, FileWatcher, WatchedPaths, run_when_possible};
use crate::config::loader::{ReferencedFiles, included_by, read_regular, reload_file};
use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};

/// Watches for as long as the configuration enables it.
pub(crate) struct ConfigWatch(pub(crate) Arc<Balancer>);

impl Subsystem for ConfigWatch {
    /// Returns once the first watch is in place.
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            let balancer = Arc::clone(&self.0);
            let mut changes = balancer.registry.subscribe();
            let mut was_enabled = is_enabled(&balancer);
            let mut watching = if was_enabled { start(&balancer).await } else { None };
            tasks.spawn("watch setting", async move {
                while changes.changed().await.is_ok() {
                    let is_wanted = is_enabled(&balancer);
                    // If watching could not start, retry the next time that it is enabled.
                    let is_due = watching.as_ref().map_or(!was_enabled, Task::is_finished);
                    if is_wanted && is_due {
                        watching = start(&balancer).await;
                    }
                    was_enabled = is_wanted;
                }
            });
        })
    }
}

fn is_enabled(balancer: &Balancer) -> bool {
    balancer.registry.snapshot().config.watch
}

/// Starts watching, if there is a file.
async fn start(balancer: &Arc<Balancer>) -> Option<Task> {
    let path = balancer.file.clone()?;
    let files = FileWatcher::new("the configuration");
    let mut watch = ConfigWatcher { path: path.clone(), files, contents: Vec::new() };
    let withdrawn = balancer.file_state().withdrawn();
    let in_force = withdrawn.unwrap_or_else(|| balancer.registry.snapshot().running_config());
    let scanned = run_when_possible(move || {
        watch.refresh();
        (watch, has_changed(&path, &in_force))
    });
    let (watch, is_other) = scanned.await?;
    Some(
        balancer
            .tasks
            .spawn_finite("configuration files", follow(Arc::clone(balancer), watch, is_other)),
    )
}

/// Whether the file has changed since the current configuration was read from it.
fn has_changed(path: &Path, in_force: &Arc<Config>) -> bool {
    let changes =
        reload_file(path, in_force).map(|file| evenkeel_config::diff(in_force, &file.config));
    changes.map_or(true, |changes| changes.iter().any(|change| !change.needs_restart()))
}

/// Ends at the first change after watching was turned off.
async fn follow(balancer: Arc<Balancer>, mut watch: ConfigWatcher, mut has_changed: bool) {
    while is_enabled(&balancer) {
        if has_changed {
            // The reload itself reports why it was rejected.
            let _ = balancer.reload_locked(&balancer.registry.lock_changes().await).await;
        }
        if watch.files.changed().await.is_err() {
            return;
        }
        watch.files.debounce().await;
        let scanned = run_when_possible(move || {
            let has_changed = watch.refresh();
            (watch, has_changed)
        });
        let Some(scanned) = scanned.await else { return };
        (watch, has_changed) = scanned;
    }
}

struct ConfigWatcher {
    path: PathBuf,
    files: FileWatcher,
    /// The text of the file and of its included files, as last read.
    contents: Vec<Option<String>>,
}

impl ConfigWatcher {
    /// Updates the watches, and returns whether any text has changed. The texts are read last, so
    /// that no change is missed.
    fn refresh(&mut self) -> bool {
        let included = self.files.scan(|| {
            let included = included_by(&self.path);
            let paths = paths_to_watch(&self.path, &included);
            (included, paths)
        });
        let files = std::iter::once(&self.path).chain(&included.files).chain(&included.others);
        let now: Vec<_> = files.map(|file| read_regular(file, MAX_FILE_BYTES).ok()).collect();
        let has_changed = now != self.contents;
        self.contents = now;
        has_changed
    }
}

/// The paths where a change may concern the configuration in this file.
fn paths_to_watch(path: &Path, included: &ReferencedFiles) -> WatchedPaths {
    let named = included.files.iter().chain(&included.others).chain(&included.folders);
    file_watcher::watched_paths(std::iter::once(path).chain(named.map(PathBuf::as_path)))
}

#[cfg(test)]
mod tests {
    use evenkeel_testkit::TempDir;

    use super::*;
    use crate::config::file_watcher::tests::is_relevant;

    #[test]
    fn only_the_awaited_name_matters_in_the_parent_of_a_missing_folder() {
        let dir = TempDir::new();
        let base = dir.path().canonicalize().unwrap();
        let etc = base.join("etc");
        let busy = base.join("busy");
        std::fs::create_dir(&etc).unwrap();
        std::fs::create_dir(&busy).unwrap();
        let include =
            format!("include = [\"{}/site/conf.d/*.toml\", \"*.toml\"]\n", busy.display());
        let path = etc.join("evenkeel.toml");
        std::fs::write(&path, include).unwrap();
        let paths = paths_to_watch(&path, &included_by(&path));
        for path in [etc.join("new.toml"), busy.join("site"), etc.clone(), busy.clone()] {
            assert!(is_relevant(&paths, &path), "{}", path.display());
        }
        for path in [busy.join("other"), busy.join("more"), base.join("else")] {
            assert!(!is_relevant(&paths, &path), "{}", path.display());
        }
    }
}
