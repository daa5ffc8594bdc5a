//! The files of this process that are never served: its configuration, secrets, logs and state.
//!
//! A path is marked when it is used, and stays marked, because a secret that a reload no longer
//! names is still a secret. A request costs one look-up for each name in its file's real path. Only
//! if a name is marked, the disk is asked whether it is the same file. So a file that was replaced
//! or created since is recognised, too. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::RwLock;

/// Only disk threads and the control plane lock it, and never across I/O.
static MARKED: RwLock<Marked> =
    RwLock::new(Marked { by_name: BTreeMap::new(), versions: BTreeMap::new() });

static MARK_COUNT: AtomicU64 = AtomicU64::new(0);

/// What is private at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrivatePath {
    /// The file, or everything below the folder.
    All,
    /// Everything below the folder, except for a subfolder that is itself served as a root.
    ExceptRoots,
    /// The files below the folder that are named like keys.
    Keys,
}

/// Marks a path, which need not exist yet.
pub fn mark_private(path: &Path, what: PrivatePath) {
    let file = path.metadata().ok().filter(Metadata::is_file);
    let spellings = [std::path::absolute(path), path.canonicalize()];

    let mut marked = MARKED.write();
    marked.versions.extend(file.map(|file| (file_id(&file), FileVersion::of(&file))));
    for path in spellings.into_iter().flatten() {
        marked.by_name.entry(folded_name(&path)).or_default().insert((path, what));
    }
    MARK_COUNT.fetch_add(1, Relaxed);
}

/// How often [`mark_private`] was called. This alone does not block.
pub(crate) fn mark_count() -> u64 {
    MARK_COUNT.load(Relaxed)
}

/// Whether a file that was opened as `path` in `root` is marked.
///
/// # Errors
/// If its real path cannot be found.
pub fn is_private(root: &Path, path: &Path, file: &File, metadata: &Metadata) -> io::Result<bool> {
    let requested = root.join(path);
    let real = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
        .or_else(|_| requested.canonicalize())?;

    let mut candidates = Vec::new();
    {
        let marked = MARKED.read();
        if marked.versions.get(&file_id(metadata)) == Some(&FileVersion::of(metadata)) {
            return Ok(true);
        }
        for own in real.ancestors().chain([&*requested]) {
            let named_alike = marked.by_name.get(&folded_name(own)).into_iter().flatten();
            candidates.extend(named_alike.map(|(path, what)| (own, path.clone(), *what)));
        }
    }

    let mut marks = candidates.into_iter().filter(|(own, marked, _)| is_same(own, marked));
    Ok(marks.any(|(own, _, what)| match what {
        PrivatePath::All => true,
        PrivatePath::ExceptRoots => {
            !root.canonicalize().is_ok_and(|root| root != own && root.starts_with(own))
        }
        PrivatePath::Keys => real.extension().is_some_and(|end| end == "key" || end == "pem"),
    }))
}

struct Marked {
    by_name: BTreeMap<OsString, BTreeSet<(PathBuf, PrivatePath)>>,
    /// Recognises a file under another name: a hard link, a second mount, or an editor's backup.
    /// An inode has one content at a time, so a file that is rewritten keeps one entry.
    versions: BTreeMap<FileId, FileVersion>,
}

/// The device and the inode.
type FileId = (u64, u64);

fn file_id(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

#[derive(PartialEq, Eq)]
struct FileVersion {
    /// With the length, this tells it from a later file that has got its inode.
    modified: [i64; 2],
    length: u64,
}

impl FileVersion {
    fn of(file: &Metadata) -> Self {
        Self { modified: [file.mtime(), file.mtime_nsec()], length: file.len() }
    }
}

/// The last name of a path, for a file system that may ignore case.
fn folded_name(path: &Path) -> OsString {
    path.file_name().unwrap_or_default().to_ascii_lowercase()
}

fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| file_id(&found));
    // Equal paths need no system calls, between which the file could be replaced.
    one == other || identity(one).is_some_and(|one| Some(one) == identity(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry_count() -> usize {
        let marked = MARKED.read();
        marked.versions.len() + marked.by_name.values().map(BTreeSet::len).sum::<usize>()
    }

    #[test]
    fn rewriting_a_secret_does_not_grow_the_table() {
        let path = std::env::temp_dir().join(format!("evenkeel-secret-{}", std::process::id()));

        // Each length is another version, however coarse the clock of the file system is.
        let mut counts = BTreeSet::new();
        for length in 1..=100 {
            fs::write(&path, "s".repeat(length)).unwrap();
            mark_private(&path, PrivatePath::All);
            counts.insert(entry_count());
        }
        let last = path.metadata().unwrap();
        fs::remove_file(&path).unwrap();

        assert_eq!(counts.len(), 1, "{counts:?}");
        assert_eq!(MARKED.read().versions[&file_id(&last)].length, 100);
    }
}
