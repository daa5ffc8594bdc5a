//! Reloads certificates when their files change, even if the configuration file is not watched:
//! renewals run unattended every few weeks, with no operator to trigger a reload.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_config::{Config, Tls, expiries};
use evenkeel_types::ListenerName;
use tokio::sync::watch::Receiver;

use crate::balancer::Balancer;
use crate::config::file_watcher::{
    FileWatcher, WatchedPaths, log_watch_error, run_in_background, watched_paths,
};
use crate::config::loader::{FileSource, ReferencedFiles};

/// Files are also rechecked at this interval, because certificates and OCSP responses become valid
/// and expire over time.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Warns about certificates that expire soon, including the client certificates of pools. Each
/// warning is logged only once, since a daily repeat would be ignored.
pub(crate) async fn warn_of_expiry(balancer: Arc<Balancer>) {
    let mut changes = balancer.registry.subscribe();
    let mut warned: HashMap<String, (i64, i64)> = HashMap::new();
    loop {
        let current = Arc::clone(&balancer.registry.snapshot().config);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let expiries = expiries(&current, i64::try_from(now).unwrap_or(i64::MAX));
        warned.retain(|file, _| expiries.iter().any(|expiry| expiry.file == *file));
        for expiry in expiries {
            let step = (expiry.ends, expiry.days);
            if warned.insert(expiry.file.clone(), step) != Some(step) {
                balancer.registry.report_expiry(expiry);
            }
        }
        let config_changed = async {
            // Most snapshots have the same configuration.
            while changes.changed().await.is_ok() {
                let config = &balancer.registry.snapshot().config;
                if !Arc::ptr_eq(&current, config) {
                    return true;
                }
            }
            false
        };
        if let Ok(false) = tokio::time::timeout(RECHECK_INTERVAL, config_changed).await {
            return;
        }
    }
}

/// A listener that speaks TLS, and its settings.
type TlsListener = (ListenerName, Arc<Tls>);

/// Watches the certificate files of all listeners for the lifetime of the balancer.
pub(crate) async fn watch_files(balancer: Arc<Balancer>) {
    let mut changes = balancer.registry.subscribe();
    let beside = balancer.file.clone().unwrap_or_else(|| PathBuf::from("config"));
    let mut watching: Option<FileWatcher> = None;
    loop {
        let listeners = tls_listeners(&balancer.registry.snapshot().config);
        let mut watcher = match watching.take() {
            _ if listeners.is_empty() => {
                if !wait_for_tls_change(&balancer, &mut changes, &listeners).await {
                    return;
                }
                continue;
            }
            Some(watcher) => watcher,
            None => match FileWatcher::new() {
                Ok(watcher) => watcher,
                Err(error) => return log_watch_error(&beside, &error),
            },
        };
        let path = beside.clone();
        let loaded = run_in_background(move || {
            let now = watcher.scan(|| read_certificates(&listeners, &path));
            (watcher, listeners, now)
        });
        let Some((mut watcher, listeners, now)) = loaded.await else { return };
        let now = renew(&balancer, listeners, now);
        tokio::select! {
            changed = watcher.changed() => if changed.is_err() { return },
            is_alive = wait_for_tls_change(&balancer, &mut changes, &now) => if !is_alive { return },
            () = tokio::time::sleep(RECHECK_INTERVAL) => {}
        }
        watcher.debounce().await;
        watching = Some(watcher);
    }
}

fn tls_listeners(config: &Config) -> Vec<TlsListener> {
    let all = config.listeners.iter();
    all.filter_map(|listener| Some((listener.name.clone(), Arc::clone(listener.tls.as_ref()?))))
        .collect()
}

/// Publishes changed files. Returns the listeners with their new settings, which are in force
/// unless a reload has changed them meanwhile.
fn renew(balancer: &Balancer, listeners: Vec<TlsListener>, now: Vec<Tls>) -> Vec<TlsListener> {
    let mut renewed = Vec::new();
    let mut next = Vec::new();
    for ((name, old), new) in listeners.into_iter().zip(now) {
        if *old == new {
            next.push((name, old));
        } else {
            let new = Arc::new(new);
            next.push((name.clone(), Arc::clone(&new)));
            renewed.push((name, old, new));
        }
    }
    if !renewed.is_empty() {
        balancer.registry.renew(&renewed);
    }
    next
}

/// Waits until the listeners' TLS settings differ from `known`; `false` if the balancer is gone.
async fn wait_for_tls_change(
    balancer: &Balancer,
    changes: &mut Receiver<u64>,
    known: &[TlsListener],
) -> bool {
    loop {
        let now = tls_listeners(&balancer.registry.snapshot().config);
        let is_same = |(now, known): (&TlsListener, &TlsListener)| Arc::ptr_eq(&now.1, &known.1);
        if now.len() != known.len() || !now.iter().zip(known).all(is_same) {
            return true;
        }
        if changes.changed().await.is_err() {
            return false;
        }
    }
}

/// Reads each listener's files. Returns the new settings, and the paths to watch.
fn read_certificates(listeners: &[TlsListener], beside: &Path) -> (Vec<Tls>, WatchedPaths) {
    let files = FileSource::beside(beside);
    let renewed = listeners.iter().map(|(_, tls)| tls.renewed(&files)).collect();
    (renewed, watched_paths(paths_to_watch(&files.into_included())))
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
