//! Reloads certificates when their files change, even if the configuration file is not watched:
//! renewals run unattended every few weeks, with no operator to trigger a reload.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::TlsFiles;
use evenkeel_state::{CertificateRenewal, Snapshot, unix_time};
use tokio::sync::watch::Receiver;

use crate::balancer::Balancer;
use crate::config::file_watcher::{FileWatcher, WatchedPaths, run_when_possible, watched_paths};
use crate::config::loader::{FileSource, ReferencedFiles};

/// Files are also rechecked at this interval, because certificates and OCSP responses become valid
/// and expire over time.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The same after a file could not be opened for lack of descriptors.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Warns about certificates that expire soon, including the client certificates of pools. Each
/// warning is logged only once, since a daily repeat would be ignored.
pub(crate) async fn warn_of_expiry(balancer: Arc<Balancer>) {
    let mut changes = balancer.registry.subscribe();
    let mut warned: HashMap<String, (i64, i64)> = HashMap::new();
    loop {
        let snapshot = balancer.registry.snapshot();
        let before = std::mem::take(&mut warned);
        for expiry in snapshot.expiries(unix_time()) {
            let step = (expiry.ends, expiry.days);
            warned.insert(expiry.file.clone(), step);
            if before.get(&expiry.file) != Some(&step) {
                balancer.registry.credentials().report_expiry(expiry);
            }
        }
        let config = Arc::clone(&snapshot.config);
        let certificates = snapshot.certificates.clone();
        drop(snapshot);
        let changed = wait_for(&balancer, &mut changes, |next| {
            !Arc::ptr_eq(&config, &next.config) || !certificates.is_same(&next.certificates)
        });
        if let Ok(false) = tokio::time::timeout(RECHECK_INTERVAL, changed).await {
            return;
        }
    }
}

/// Watches the certificate files of all listeners for the lifetime of the balancer.
pub(crate) async fn watch_files(balancer: Arc<Balancer>) {
    let mut changes = balancer.registry.subscribe();
    let beside = balancer.file.clone().unwrap_or_else(|| PathBuf::from("config"));
    let mut watching: Option<FileWatcher> = None;
    loop {
        let snapshot = balancer.registry.snapshot();
        let (listeners, config) = (snapshot.certificates.files(), Arc::clone(&snapshot.config));
        drop(snapshot);
        let mut watcher = match watching.take() {
            _ if listeners.is_empty() => {
                if !wait_for(&balancer, &mut changes, has_other_files(&listeners)).await {
                    return;
                }
                continue;
            }
            Some(watcher) => watcher,
            None => FileWatcher::new("the certificates"),
        };
        let path = beside.clone();
        let read_at = unix_time();
        let loaded = run_when_possible(move || {
            let scan = watcher.scan(|| read_certificates(&listeners, &config, &path));
            (watcher, scan)
        });
        let Some((mut watcher, scan)) = loaded.await else { return };
        balancer.registry.credentials().renew(&scan.renewals);
        // Unless a reload has replaced them meanwhile, which ends the wait at once.
        let in_use: Vec<_> = scan.renewals.into_iter().map(|renewal| renewal.new).collect();
        let recheck_delay = if scan.lacked_descriptors {
            RETRY_INTERVAL
        } else {
            recheck_delay(&balancer.registry.snapshot(), read_at)
        };
        tokio::select! {
            changed = watcher.changed() => if changed.is_err() { return },
            is_alive = wait_for(&balancer, &mut changes, has_other_files(&in_use)) => {
                if !is_alive { return }
            }
            () = tokio::time::sleep(recheck_delay) => {}
        }
        watcher.debounce().await;
        watching = Some(watcher);
    }
}

/// How long the files that were read at `read_at` need no recheck.
fn recheck_delay(snapshot: &Snapshot, read_at: i64) -> Duration {
    let listeners = snapshot.certificates.listeners().iter();
    let next = listeners.filter_map(|listener| listener.resolver.next_change(read_at)).min();
    next.map_or(RECHECK_INTERVAL, |next| {
        Duration::from_secs(next.abs_diff(read_at)).min(RECHECK_INTERVAL)
    })
}

/// Waits for a snapshot that `is_wanted`; `false` if the balancer is gone.
async fn wait_for(
    balancer: &Balancer,
    changes: &mut Receiver<u64>,
    is_wanted: impl Fn(&Snapshot) -> bool,
) -> bool {
    while !is_wanted(&balancer.registry.snapshot()) {
        if changes.changed().await.is_err() {
            return false;
        }
    }
    true
}

fn has_other_files(known: &[Arc<TlsFiles>]) -> impl Fn(&Snapshot) -> bool {
    |snapshot| {
        !snapshot.certificates.files().iter().map(Arc::as_ptr).eq(known.iter().map(Arc::as_ptr))
    }
}

/// The result of reading the files of all listeners.
struct Scan {
    renewals: Vec<CertificateRenewal>,
    lacked_descriptors: bool,
}

/// Reads each listener's files. Returns their content, and the paths to watch.
fn read_certificates(
    listeners: &[Arc<TlsFiles>],
    config: &evenkeel_config::Config,
    beside: &Path,
) -> (Scan, WatchedPaths) {
    let files = FileSource::beside(beside);
    let renewal = |old: &Arc<TlsFiles>| {
        // The files of a contributed listener exist only in memory, whatever the disk has.
        let is_on_disk = config
            .listener(old.listener.as_str())
            .is_some_and(|listener| listener.origin.is_none());
        let new = is_on_disk.then(|| old.renewed(&files)).filter(|new| *new != **old);
        let new = new.map_or_else(|| Arc::clone(old), Arc::new);
        CertificateRenewal { old: Arc::clone(old), new }
    };
    let renewals = listeners.iter().map(renewal).collect();
    let scan = Scan { renewals, lacked_descriptors: files.lacked_descriptors() };
    (scan, watched_paths(paths_to_watch(&files.into_included())))
}

/// The paths to watch: files in a watched folder need no watch of their own, unless they are
/// symbolic links.
fn paths_to_watch(included: &ReferencedFiles) -> impl Iterator<Item = &Path> {
    let all = included.certificates.iter().map(PathBuf::as_path);
    let folders: HashSet<&Path> = all.clone().filter(|path| path.is_dir()).collect();
    all.filter(move |path| {
        let is_covered =
            path.parent().is_some_and(|folder| folders.contains(folder)) && !path.is_symlink();
        folders.contains(path) || !is_covered
    })
}
