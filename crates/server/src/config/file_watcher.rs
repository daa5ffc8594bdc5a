//! Watches files for changes, following symbolic links.
//!
//! A path is resolved anew on every open: any component may be a link that leads elsewhere
//! tomorrow. Deployments switch `current → releases/42` this way, and Kubernetes the `..data` of a
//! ConfigMap. So we watch each component in the folder that contains it, and also the files
//! themselves, since they may be changed under another name.
//!
//! Without inotify, or while it has no instance or watch left, the paths are polled instead.

#[cfg_attr(portable, path = "file_watcher/no_notifier.rs")]
mod notifier;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_telemetry::humanize::cause;
use evenkeel_telemetry::log::inherit;
use tokio::sync::oneshot;
use tracing::{info, warn};

use self::notifier::Notifier;

/// A file is often written in several steps, so it is read only after being left alone for this
/// long.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);
/// Stop debouncing after this many waits, in case something else in the folder changes constantly.
const MAX_DEBOUNCE_ROUNDS: usize = 10;
/// Nested folders may appear during a scan, so it is repeated, at most this many times.
const MAX_SCANS: usize = 16;
/// How often paths are polled, and a missing inotify instance or thread is requested again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most links followed on the way to one file, as in the kernel (path_resolution(7)).
const MAX_SYMLINKS: usize = 40;

/// Runs `work` on a thread of low priority, because clients and the admin API must not wait for a
/// file system that hangs. `None` if no thread can be started.
pub(crate) async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, done) = oneshot::channel();
    start_thread().ok()?.send(Box::new(move || drop(sender.send(work())))).ok()?;
    done.await.ok()
}

/// Like [`run_in_background`], but waits until a thread can be started. `None` after a panic.
pub(crate) async fn run_when_possible<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let thread = loop {
        if let Ok(thread) = start_thread() {
            break thread;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let (sender, done) = oneshot::channel();
    thread.send(Box::new(move || drop(sender.send(work())))).ok()?;
    done.await.ok()
}

/// Starts a thread that runs the closure sent to it.
fn start_thread() -> io::Result<oneshot::Sender<Box<dyn FnOnce() + Send>>> {
    let (sender, work) = oneshot::channel::<Box<dyn FnOnce() + Send>>();
    std::thread::Builder::new().name("watch-files".into()).spawn(inherit(move || {
        evenkeel_net::lower_thread_priority();
        work.blocking_recv().into_iter().for_each(|work| work());
    }))?;
    Ok(sender)
}

/// Watches a set of paths.
pub(crate) struct FileWatcher {
    notifier: Option<Notifier>,
    /// The paths that inotify does not watch.
    polled: Arc<WatchedPaths>,
    /// Their [`fingerprint`] before they were last read.
    fingerprint: u64,
}

impl FileWatcher {
    /// `subject` names the files in a warning.
    pub(crate) fn new(subject: &str) -> Self {
        let notifier = Notifier::new().map_err(|error| log_watch_error(subject, &error)).ok();
        Self { notifier, polled: Arc::default(), fingerprint: 0 }
    }

    /// Waits until the files may have changed. A caller that cancels the wait must check them,
    /// because a relevant event may already have been consumed.
    pub(crate) async fn changed(&mut self) -> io::Result<()> {
        let polling = poll(Arc::clone(&self.polled), self.fingerprint);
        let notified = async {
            if let Some(notifier) = &mut self.notifier {
                return notifier.changed().await;
            }
            while self.notifier.is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
                self.notifier = Notifier::new().ok();
            }
            info!("inotify is available again");
            Ok(())
        };
        tokio::select! {
            result = notified => result,
            () = polling => Ok(()),
        }
    }

    /// Waits until the files are left alone.
    pub(crate) async fn debounce(&mut self) {
        for _ in 0..MAX_DEBOUNCE_ROUNDS {
            tokio::time::sleep(DEBOUNCE_INTERVAL).await;
            let Some(notifier) = &mut self.notifier else { return };
            if !notifier.has_relevant_events().await {
                return;
            }
        }
    }

    /// Calls the closure, which returns a result and the paths to watch, until it names no new
    /// path. So the last call happens with all watches in place, and no change is missed.
    pub(crate) fn scan<T>(&mut self, mut read: impl FnMut() -> (T, WatchedPaths)) -> T {
        for _ in 0..MAX_SCANS {
            self.fingerprint = fingerprint(&self.polled);
            let (found, mut paths) = read();
            let is_new = self.notifier.as_mut().is_some_and(|notifier| notifier.watch(&mut paths));
            if !is_new && paths == *self.polled {
                return found;
            }
            self.polled = Arc::new(paths);
        }
        read().0
    }
}

/// Waits until the paths have another fingerprint.
async fn poll(paths: Arc<WatchedPaths>, known: u64) {
    while !paths.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let paths = Arc::clone(&paths);
        if run_when_possible(move || fingerprint(&paths)).await != Some(known) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// A hash of the metadata of everything that inotify would report on.
fn fingerprint(paths: &WatchedPaths) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (path, entry) in paths {
        let listed = entry.all.then(|| path.read_dir().ok()).flatten().into_iter().flatten();
        let named = entry.names.iter().map(|name| path.join(name));
        for path in listed.flatten().map(|file| file.path()).chain(named).chain([path.clone()]) {
            let Ok(file) = path.symlink_metadata() else { continue };
            // The times of a folder also change with files that do not concern us.
            let content = (!file.is_dir()).then(|| (file.len(), file.ctime(), file.ctime_nsec()));
            (path, file.ino(), file.mode(), content).hash(&mut hasher);
        }
    }
    hasher.finish()
}

fn log_watch_error(subject: impl std::fmt::Display, error: &io::Error) {
    warn!("cannot watch {subject} with inotify: {}; polling instead", cause(error));
}

/// By path without symbolic links.
pub(crate) type WatchedPaths = BTreeMap<PathBuf, WatchedPath>;

/// What to look for in a folder, or at a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchedPath {
    /// Names that lead to what is watched.
    pub(super) names: BTreeSet<OsString>,
    /// Every change there concerns us.
    pub(super) all: bool,
    /// Changes are expected there, so a failure to watch it is reported.
    is_required: bool,
}

impl WatchedPath {
    fn join(&mut self, other: Self) {
        self.names.extend(other.names);
        self.all |= other.all;
        self.is_required |= other.is_required;
    }

    /// Whether a change of this name in it, or of itself, concerns us.
    #[cfg(any(test, not(portable)))]
    fn is_affected_by(&self, name: Option<&std::ffi::OsStr>) -> bool {
        name.is_none_or(|name| self.all || self.names.contains(name))
    }
}

/// The paths to watch for any change, now or later, to these files and to what is in these folders.
pub(crate) fn watched_paths<'p>(paths: impl IntoIterator<Item = &'p Path>) -> WatchedPaths {
    let mut watched = WatchedPaths::new();
    for path in paths {
        let real = follow_links(&mut watched, path);
        watched.entry(real).or_default().join(WatchedPath {
            all: true,
            is_required: true,
            ..WatchedPath::default()
        });
    }
    watched
}

/// Adds each component on the way to a file or folder, and returns its real path.
fn follow_links(watched: &mut WatchedPaths, path: &Path) -> PathBuf {
    let steps = |path: &Path| -> Vec<OsString> {
        path.components().rev().map(|step| step.as_os_str().to_owned()).collect()
    };
    // An empty path is the folder of a file given by its name alone.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut here = PathBuf::from("/");
    let mut left = steps(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let mut links = 0;
    while let Some(name) = left.pop() {
        match name.to_str() {
            Some("/") => here = PathBuf::from("/"),
            Some(".") => {}
            Some("..") => {
                here.pop();
            }
            _ => {
                let next = here.join(&name);
                let link = std::fs::read_link(&next).ok().filter(|_| links < MAX_SYMLINKS);
                let entry = watched.entry(here.clone()).or_default();
                entry.is_required |= link.is_some() || left.is_empty();
                entry.names.insert(name);
                match link {
                    Some(target) => {
                        links += 1;
                        left.extend(steps(&target));
                    }
                    None => here = next,
                }
            }
        }
    }
    here
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use evenkeel_testkit::TempDir;
    use std::os::unix::fs::symlink;

    /// Whether a change at this path concerns us.
    pub(crate) fn is_relevant(watched: &WatchedPaths, path: &Path) -> bool {
        let entry = path.parent().and_then(|parent| watched.get(parent));
        entry.is_some_and(|entry| entry.is_affected_by(path.file_name()))
            || watched.contains_key(path)
    }

    #[test]
    fn every_symlink_on_the_path_is_watched() {
        let dir = TempDir::new();
        let base = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(base.join("releases/r1/etc")).unwrap();
        std::fs::write(base.join("releases/r1/etc/real.toml"), "").unwrap();
        symlink("releases/r1", base.join("current")).unwrap();
        symlink("./etc/../etc/real.toml", base.join("releases/r1/evenkeel.toml")).unwrap();
        symlink("circle", base.join("circle")).unwrap();
        let mut watched = WatchedPaths::new();
        let real = follow_links(&mut watched, &base.join("current/evenkeel.toml"));
        assert_eq!(real, base.join("releases/r1/etc/real.toml"));
        for path in [
            "current",
            "releases",
            "releases/r1",
            "releases/r1/evenkeel.toml",
            "releases/r1/etc/real.toml",
        ] {
            assert!(is_relevant(&watched, &base.join(path)), "{path}");
        }
        assert!(!is_relevant(&watched, &base.join("releases/r2")));
        assert_eq!(follow_links(&mut watched, &base.join("circle/x")), base.join("circle/x"));
    }
}
