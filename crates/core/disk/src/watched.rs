//! Reads a file again only if it has changed. Reading blocks.

use std::fs::{File, Metadata};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The longest time for which a file system with fractions of seconds gives the same timestamp.
const FINE_TICK: Duration = Duration::from_millis(50);
/// The same for one with whole seconds, such as FAT.
const COARSE_TICK: Duration = Duration::from_secs(2);

/// An OS error message without the error number.
pub fn describe_io_error(error: &io::Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// A number that differs after any later change of the file. `None` if the file has changed so
/// recently that a further change could get the same timestamp.
pub fn file_version(about: &Metadata) -> Option<u64> {
    version_at(about, SystemTime::now())
}

fn version_at(about: &Metadata, now: SystemTime) -> Option<u64> {
    // Unlike the time of modification, `ctime` cannot be set by a program such as `cp -p`.
    let changed =
        Duration::new(about.ctime().try_into().ok()?, about.ctime_nsec().try_into().ok()?);
    let tick = if changed.subsec_nanos() == 0 { COARSE_TICK } else { FINE_TICK };
    let age = now.duration_since(SystemTime::UNIX_EPOCH).ok()?.checked_sub(changed)?;
    if age < tick {
        return None;
    }

    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    Some(hasher.hash_one((about.dev(), changed, FileStamp::of(about))))
}

/// A file, and what identifies its version.
#[derive(Debug, Clone)]
pub struct WatchedFile {
    path: PathBuf,
    stamp: Option<FileStamp>,
    version: Option<u64>,
}

/// Notices that a file has got new content which this process may not read. A process that has dropped its
/// privileges may still have the old content.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnreadableChanges {
    /// That of the first poll, or of the last one at which the file was readable.
    known: Option<FileStamp>,
}

impl UnreadableChanges {
    /// Whether the file has such content now.
    pub fn poll(&mut self, path: &Path) -> bool {
        let Some(about) = path.metadata().ok().filter(Metadata::is_file) else { return false };
        let stamp = FileStamp::of(&about);
        if *self.known.get_or_insert(stamp) == stamp {
            return false;
        }

        let is_denied =
            File::open(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
        if !is_denied {
            self.known = Some(stamp);
        }
        is_denied
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct FileStamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
}

impl FileStamp {
    fn of(about: &Metadata) -> Self {
        Self {
            inode: about.ino(),
            bytes: about.len(),
            modified: (about.mtime(), about.mtime_nsec()),
        }
    }
}

impl WatchedFile {
    /// Does not read the file yet.
    pub fn new(path: PathBuf) -> Self {
        Self { path, stamp: None, version: None }
    }

    /// The path as it was given.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The [`file_version`] of the content that was read last.
    pub fn version(&self) -> Option<u64> {
        self.version
    }

    /// Reads it again next time, even if it has not changed.
    pub fn invalidate(&mut self) {
        self.stamp = None;
    }

    /// At most `max` bytes of its content; `None` if it has not changed. Only a regular file is
    /// opened, because opening a pipe would block.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a regular file.
    pub fn read_changed(&mut self, max: u64) -> io::Result<Option<Vec<u8>>> {
        let about = std::fs::metadata(&self.path)?;
        if !about.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let stamp = FileStamp::of(&about);
        if self.stamp == Some(stamp) {
            return Ok(None);
        }
        let version = file_version(&about);
        let mut text = Vec::new();
        // If it is replaced from here on, its stamp will differ next time.
        File::open(&self.path)?.take(max).read_to_end(&mut text)?;
        self.stamp = Some(stamp);
        self.version = version;
        Ok(Some(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_a_version_only_once_its_timestamp_has_passed() {
        let about = std::env::current_exe().unwrap().metadata().unwrap();
        let changed = Duration::new(about.ctime() as u64, about.ctime_nsec() as u32);
        let after = |age| version_at(&about, SystemTime::UNIX_EPOCH + changed + age);

        assert_eq!(after(FINE_TICK / 2), None);
        assert!(after(COARSE_TICK).is_some());
        assert_eq!(after(COARSE_TICK), after(COARSE_TICK * 2));
    }
}
