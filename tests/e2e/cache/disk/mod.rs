//! The cache on disk.

mod blocks;
mod comparison;
mod faults;
mod files;
mod restarts;
mod transparency;
mod viewers;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use evenkeel_testkit::{TempDir, signal};

use self::files::{FileServer, content};
use super::*;

const MIB: usize = 1 << 20;

/// One route to the target whose responses go to this folder, with these lines.
fn on_disk(target: impl Display, folder: &Path, size_mib: usize, lines: &str) -> Config {
    config(target, &format!("cache.disk = true\n{lines}"))
        .append(format!("[cache.disk]\nfolder = {folder:?}\nsize = '{size_mib}MiB'"))
}

/// Starts the balancer, and waits until it has opened its folder.
#[track_caller]
fn start_loaded(config: impl Display) -> Evenkeel {
    let proxy = start(config);
    wait_loaded(&proxy);
    proxy
}

#[track_caller]
fn wait_loaded(proxy: &Evenkeel) {
    wait_until("the folder", WAIT_TIMEOUT, || {
        proxy.admin.status().cache.and_then(|cache| cache.disk).is_some_and(|disk| !disk.loading)
    });
}

/// Requests a range of a file, and checks that it is of this version.
#[track_caller]
fn get_part(proxy: &Evenkeel, path: &str, version: u64, range: Range<usize>) -> Response {
    let response = get(proxy, path, &[&format!("range: bytes={}-{}", range.start, range.end - 1)]);
    assert_eq!(response.status, 206, "{path}");
    assert!(response.body == content(path, version, range), "{path} has wrong bytes");
    response
}

/// Requests a file, checks that it is of this version, and returns its `Cache-Status`.
#[track_caller]
fn get_file(proxy: &Evenkeel, path: &str, version: u64) -> String {
    let response = get(proxy, path, &[]);
    assert_eq!(response.status, 200, "{path}");
    assert!(
        response.body == content(path, version, 0..files::length(path)),
        "{path} has wrong bytes"
    );
    status(&response)
}

#[track_caller]
fn stop(proxy: &Evenkeel) {
    proxy.signal(signal::SIGTERM);
    assert!(proxy.wait_exit(WAIT_TIMEOUT).success(), "{}", proxy.stderr());
}

/// All files below a folder, with their metadata. They may be deleted meanwhile.
fn files_in(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let mut found = Vec::new();
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(about) if about.is_dir() => found.extend(files_in(&entry.path())),
            Ok(about) => found.push((entry.path(), about)),
            Err(_) => {}
        }
    }
    found
}

fn objects(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    files_in(&folder.join("evenkeel-objects"))
}

/// Waits until so many files have at least this length in all.
#[track_caller]
fn wait_stored(folder: &Path, count: usize, bytes: usize) {
    wait_until("the files", WAIT_TIMEOUT, || {
        let all = objects(folder);
        all.len() == count && all.iter().map(|(_, about)| about.size()).sum::<u64>() >= bytes as u64
    });
}

#[track_caller]
fn wait_problem(proxy: &Evenkeel, text: &str) {
    wait_until(text, WAIT_TIMEOUT, || {
        let problems = proxy.admin.status().problems;
        problems.iter().any(|own| own.kind == "cache-disk-failing" && own.message.contains(text))
    });
}
