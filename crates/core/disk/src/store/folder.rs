//! The files of a store. Everything here blocks, apart from [`StoreFolder::read_cached`].
//!
//! Only names that begin with `evenkeel-` are touched, so the folder may hold other files.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use evenkeel_net::files;
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::faults::StoreError;
use super::name::{ObjectName, shard_of};
use crate::replace::{FileAccess, ReplaceOptions, replace_file};

/// All that a store creates in its folder, with the temporary file of the journal.
pub const OWN_NAMES: [&str; 3] = [JOURNAL, "evenkeel-journal.new", OBJECTS];

const JOURNAL: &str = "evenkeel-journal";
const OBJECTS: &str = "evenkeel-objects";

/// The longest path of an object within the folder, so that it takes one allocation.
const MAX_OBJECT_PATH_BYTES: usize = 72;

/// The longest journal, which has room for two million targets.
const MAX_JOURNAL_BYTES: usize = 64 << 20;

/// The right to change a folder, which one process has at a time.
#[derive(Debug)]
pub struct FolderLock(File);

impl Drop for FolderLock {
    /// A child process that is just starting shares the descriptor, so closing it is not enough.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[derive(Debug)]
pub(super) struct StoreFolder {
    path: PathBuf,
    /// The file system and the kernel can read a file without waiting for the disk or a server.
    has_cached_reads: AtomicBool,
}

impl StoreFolder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, has_cached_reads: AtomicBool::new(false) }
    }

    pub(super) fn lock(&self) -> Result<FolderLock, StoreError> {
        create_folder(&self.path).map_err(StoreError::Write)?;
        let folder = File::open(&self.path).map_err(StoreError::Read)?;
        self.has_cached_reads.store(files::is_local(&folder), Relaxed);

        match folder.try_lock() {
            Ok(()) => Ok(FolderLock(folder)),
            Err(TryLockError::WouldBlock) => Err(StoreError::Locked),
            Err(TryLockError::Error(error)) => Err(StoreError::Write(error)),
        }
    }

    /// `None` if the journal is missing or damaged.
    pub(super) fn read_journal(&self) -> io::Result<Option<String>> {
        let Some(file) = unless_missing(File::open(self.journal()))? else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(2 * MAX_JOURNAL_BYTES as u64).read_to_end(&mut bytes)?;

        let parts = str::from_utf8(&bytes).ok().and_then(|all| all.rsplit_once("checksum "));
        let intact = parts.filter(|(text, checksum)| *checksum == checksum_line(text));
        Ok(intact.map(|(text, _)| text.to_owned()))
    }

    pub(super) fn write_journal(&self, text: &str) -> io::Result<()> {
        if text.len() > MAX_JOURNAL_BYTES {
            return Err(ErrorKind::FileTooLarge.into());
        }

        let options =
            ReplaceOptions { access: FileAccess::Owner, is_transient: false, is_only_writer: true };
        replace_file(&self.journal(), &format!("{text}checksum {}", checksum_line(text)), &options)
    }

    pub(super) fn delete_journal(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.journal()))?;
        File::open(&self.path)?.sync_all()
    }

    pub(super) fn delete_objects(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.objects()))?;
        File::open(&self.path)?.sync_all()
    }

    /// The objects of a shard, with the lengths of their files.
    pub(super) fn list(&self, shard: usize) -> io::Result<Vec<(ObjectName, u64)>> {
        let mut found = Vec::new();
        for entry in unless_missing(self.shard(shard).read_dir())?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_str().and_then(ObjectName::parse);

            if let Some(name) = name.filter(|name| shard_of(name.group) == shard)
                && let Some(metadata) = unless_missing(entry.metadata())?
            {
                // The index takes a length of 0 for an object without a file.
                found.push((name, metadata.len().max(1)));
            }
        }
        Ok(found)
    }

    pub(super) fn create(&self, name: ObjectName) -> io::Result<File> {
        let path = self.path(name);
        let create =
            || File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
        if let Some(file) = unless_missing(create())? {
            return Ok(file);
        }

        create_folder(&self.shard(shard_of(name.group)))?;
        create()
    }

    /// A file system that has become read-only still serves what it has.
    pub(super) fn open(&self, name: ObjectName) -> io::Result<File> {
        let path = self.path(name);
        File::options().read(true).write(true).open(&path).or_else(|_| File::open(&path))
    }

    /// The first `length` bytes of a file, if the kernel has its name and all of them in memory.
    pub(super) fn read_cached(&self, name: ObjectName, length: usize) -> Option<Vec<u8>> {
        if !self.has_cached_reads.load(Relaxed) {
            return None;
        }

        let mut bytes = vec![0; length];
        let read = files::open_own_cached(&self.path(name))
            .and_then(|file| files::read_cached(&file.into(), &mut bytes, 0));

        if matches!(read, Err(Errno::NOSYS | Errno::INVAL | Errno::OPNOTSUPP)) {
            self.has_cached_reads.store(false, Relaxed);
        }
        (read == Ok(length)).then_some(bytes)
    }

    pub(super) fn delete(&self, name: ObjectName) -> io::Result<()> {
        unless_missing(fs::remove_file(self.path(name))).map(drop)
    }

    /// Makes the deletions in a shard durable.
    pub(super) fn sync(&self, shard: usize) -> io::Result<()> {
        unless_missing(File::open(self.shard(shard)))?.map_or(Ok(()), |folder| folder.sync_all())
    }

    fn journal(&self) -> PathBuf {
        self.path.join(JOURNAL)
    }

    fn objects(&self) -> PathBuf {
        self.path.join(OBJECTS)
    }

    fn shard(&self, shard: usize) -> PathBuf {
        self.objects().join(format!("{shard:02x}"))
    }

    fn path(&self, name: ObjectName) -> PathBuf {
        let mut path = OsString::with_capacity(self.path.as_os_str().len() + MAX_OBJECT_PATH_BYTES);
        path.push(&self.path);
        // Writing to memory does not fail.
        let _ = write!(path, "/{OBJECTS}/{:02x}/{name}", shard_of(name.group));
        path.into()
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn checksum_line(text: &str) -> String {
    format!("{:016x}\n", xxh3_64(text.as_bytes()))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
