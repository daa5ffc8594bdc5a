//! Lets a worker open a file that a disk thread has checked, without waiting for a disk.
//!
//! Its path is resolved again each time, from the kernel's memory alone, and must lead to the same
//! unchanged file. So nothing outdated is served, and no descriptor is held between requests.

use std::fs::{File, Metadata};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_net::{allow_descriptor, files};
use rustix::io::Errno;

use crate::folder::READ;
use crate::private::mark_count;
use crate::reader::SharedFile;

/// The worker also closes the file, which frees its blocks if it was deleted meanwhile.
const MAX_BYTES: u64 = 1 << 20;

/// A version of a file on a local file system.
#[derive(Debug)]
pub struct KnownFile {
    /// In the root.
    path: PathBuf,
    /// The same, with the root before it.
    full_path: PathBuf,
    /// The full path has turned out to lead through a symbolic link.
    has_links: AtomicBool,
    version: Version,
}

#[derive(Debug, PartialEq, Eq)]
struct Version {
    device: u64,
    inode: u64,
    length: u64,
    /// Unlike the time of modification, no program can set it, and it also covers permissions and links.
    changed: Duration,
    /// A later mark may have made the file private.
    marks: u64,
}

impl KnownFile {
    /// `None` if only a disk thread may open it. This blocks.
    pub fn new(root: &Path, path: &Path, file: &File, metadata: &Metadata) -> Option<Self> {
        let version = Version::of(metadata);

        // A second change within one step of the file system's clock would go unnoticed.
        let step =
            Duration::from_millis(if version.changed.subsec_nanos() == 0 { 2000 } else { 50 });
        let is_settled =
            UNIX_EPOCH.elapsed().is_ok_and(|now| now.saturating_sub(version.changed) > step);

        let is_suitable = is_settled
            && version.length <= MAX_BYTES
            && files::is_local(file)
            && files::read_cached(file, &mut [0], 0).is_ok();
        is_suitable.then(|| Self {
            path: path.to_owned(),
            full_path: root.join(path),
            has_links: AtomicBool::new(false),
            version,
        })
    }

    /// `None` if it has changed, or a disk thread must find that out.
    pub fn open(&self, root: &Path) -> Option<SharedFile> {
        let file = self.resolve(root).ok()?;
        allow_descriptor(&file).ok()?;

        let file = File::from(file);
        (Version::of(&file.metadata().ok()?) == self.version).then(|| self.share(file))
    }

    /// Prepares an open descriptor of this file for a worker.
    pub fn share(&self, file: File) -> SharedFile {
        SharedFile::small_and_local(file)
    }

    /// The disk thread has found the path to be in the root, and only a link can change that.
    fn resolve(&self, root: &Path) -> Result<OwnedFd, Errno> {
        if !self.has_links.load(Relaxed) {
            match files::open_cached_without_links(&self.full_path, READ) {
                Err(Errno::LOOP) => self.has_links.store(true, Relaxed),
                result => return result,
            }
        }
        files::open_cached(root, &self.path, READ)
    }
}

impl Version {
    fn of(file: &Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
            length: file.len(),
            changed: Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec() as u32),
            marks: mark_count(),
        }
    }
}
