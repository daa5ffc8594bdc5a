//! Reads a file again only if it has changed. Reading blocks.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// An OS error message without the error number.
pub fn describe_io_error(error: &io::Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// A file, and what identifies its version.
#[derive(Debug, Clone)]
pub struct WatchedFile {
    path: PathBuf,
    stamp: Option<FileStamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
}

impl WatchedFile {
    /// Does not read the file yet.
    pub fn new(path: PathBuf) -> Self {
        Self { path, stamp: None }
    }

    /// The path as it was given.
    pub fn path(&self) -> &Path {
        &self.path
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
        let stamp = FileStamp {
            inode: about.ino(),
            bytes: about.len(),
            modified: (about.mtime(), about.mtime_nsec()),
        };
        if self.stamp == Some(stamp) {
            return Ok(None);
        }
        let mut text = Vec::new();
        // If it is replaced from here on, its stamp will differ next time.
        File::open(&self.path)?.take(max).read_to_end(&mut text)?;
        self.stamp = Some(stamp);
        Ok(Some(text))
    }
}
