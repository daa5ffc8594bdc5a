//! Keeps the index and the folder in step, and runs the jobs that block.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard, RwLock};

use super::faults::{Faults, SLOW_JOB, StoreError};
use super::folder::{FolderLock, StoreFolder};
use super::index::{BYTES_PER_OBJECT, Index, Reserved};
use super::layout::MAX_LENGTH;
use super::name::{ObjectName, SHARDS, shard_of};
use crate::threads::{DiskTask, STORE_THREADS};

/// The part of the size that is left to the journal and the subfolders.
const OVERHEAD_BYTES: u64 = 1 << 20;
/// That part covers a journal of this length. A longer one takes its room from the objects.
const USUAL_JOURNAL_BYTES: u64 = 256 << 10;
/// With more unfinished jobs, no object is created.
const MAX_JOBS_FOR_WRITING: usize = 1024;
/// If the file system is full, one of so many parts of the store is evicted.
const FULL_DISK_PARTS: u64 = 16;
/// So many files are added to the index with one lock, for which workers may wait.
const LOAD_BATCH: usize = 64;

/// The objects in one folder.
#[derive(Debug)]
pub struct Store {
    pub(super) folder: StoreFolder,
    index: Mutex<Index>,
    /// Held while a shard is read.
    loading: [Mutex<()>; SHARDS],
    /// Shared by the threads that delete a file, so that [`Store::sync_deletions`] can wait for them.
    deleting: RwLock<()>,
    /// One bit for each shard with deletions that are not durable yet.
    unsynced: AtomicU64,
    faults: Mutex<Faults>,
    errors: AtomicU64,
    jobs: AtomicUsize,
    /// The length of all scratch files together.
    pub(super) scratch_bytes: AtomicU64,
    is_closed: AtomicBool,
}

/// The figures of a [`Store`].
#[derive(Debug, Clone)]
pub struct StoreUsage {
    /// What its objects occupy on the disk.
    pub bytes: u64,
    /// How many it has.
    pub objects: u64,
    /// What its index takes in memory.
    pub index_bytes: u64,
    /// The memory for the index limits the number of objects.
    pub is_index_full: bool,
    /// All shards are in the index.
    pub is_loaded: bool,
    /// How many objects were deleted to make room.
    pub evictions: u64,
    /// How many operations have failed.
    pub errors: u64,
    /// The last failure, if that was recently.
    pub fault: Option<Arc<StoreError>>,
}

impl Store {
    /// Does not touch the folder yet.
    pub fn new(folder: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            folder: StoreFolder::new(folder),
            index: Mutex::new(Index::new()),
            loading: std::array::from_fn(|_| Mutex::new(())),
            deleting: RwLock::new(()),
            unsynced: AtomicU64::new(0),
            faults: Mutex::default(),
            errors: AtomicU64::new(0),
            jobs: AtomicUsize::new(0),
            scratch_bytes: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Sets the limits for the folder and for the memory of its index. [`Store::tidy`] evicts what
    /// exceeds them.
    pub fn set_limits(&self, size: u64, index_bytes: u64) {
        let mut index = self.index();
        index.max_bytes = size.saturating_sub(OVERHEAD_BYTES);
        index.max_objects = (index_bytes / BYTES_PER_OBJECT) as usize;
    }

    /// The length of the largest object.
    pub fn max_length(&self) -> u64 {
        let max_bytes = self.index().max_bytes;
        (max_bytes - max_bytes / 64).min(MAX_LENGTH)
    }

    /// Its present figures.
    pub fn usage(&self) -> StoreUsage {
        self.is_stalled();
        let fault = self.faults.lock().current(Instant::now());

        let index = self.index();
        StoreUsage {
            bytes: index.used_bytes,
            objects: index.len() as u64,
            index_bytes: index.len() as u64 * BYTES_PER_OBJECT,
            is_index_full: index.len() >= index.max_objects,
            is_loaded: index.is_complete(),
            evictions: index.evictions,
            errors: self.errors.load(Relaxed),
            fault,
        }
    }

    /// Records a failure, which may pause the use of the disk.
    pub fn report(&self, error: StoreError) {
        self.errors.fetch_add(u64::from(!matches!(error, StoreError::Gone)), Relaxed);
        self.faults.lock().record(error, Instant::now());
    }

    /// Forgets the failures so far.
    pub fn clear_faults(&self) {
        *self.faults.lock() = Faults::default();
    }

    /// Runs a job on a thread for stores, and records its failure. The job runs even if the task is
    /// dropped. Returns `None` while the disk is stalled.
    pub fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Option<DiskTask<Option<T>>> {
        if self.is_stalled() {
            return None;
        }

        self.jobs.fetch_add(1, SeqCst);
        let job = RunningJob(Arc::clone(self));
        Some(STORE_THREADS.run_to_end(move || work().map_err(|error| job.0.report(error)).ok()))
    }

    /// Runs work that a client waits for, and reports the disk if such work is often slow.
    pub fn timed<T>(&self, work: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let result = work();

        let took = begun.elapsed();
        if took >= SLOW_JOB {
            self.faults.lock().record_slow_job(took, begun + took);
        }
        result
    }

    /// Whether a job is queued or running.
    pub fn has_jobs(&self) -> bool {
        self.jobs.load(SeqCst) > 0
    }

    /// Whether new objects are accepted. The size is unknown until all shards are loaded.
    pub fn is_writable(&self) -> bool {
        if self.jobs.load(Relaxed) > MAX_JOBS_FOR_WRITING && !self.is_stalled() {
            self.report(StoreError::Busy);
            return false;
        }

        let is_paused = self.is_stalled() || !self.faults.lock().may_write(Instant::now());
        !is_paused && !self.is_closed() && self.index().is_complete()
    }

    /// Ends all changes to objects, so that another process can have the folder. Objects that are
    /// open can still be read.
    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    /// Returns false if [`Store::find`] would find nothing.
    pub fn may_have(&self, group: u64, variant: u64) -> bool {
        let index = self.index();
        !index.is_loaded(shard_of(group)) || index.listed(group).any(|name| name.variant == variant)
    }

    /// What [`Store::find`] would return; `None` if that would block.
    pub fn find_loaded(&self, group: u64, variant: u64) -> Option<Vec<ObjectName>> {
        let index = self.index();
        if !index.is_loaded(shard_of(group)) {
            return None;
        }

        let mut names: Vec<_> =
            index.listed(group).filter(|name| name.variant == variant).collect();
        names.reverse();
        Some(names)
    }

    /// Up to `count` objects that follow this name.
    pub fn list_after(&self, last: ObjectName, count: usize) -> Vec<ObjectName> {
        self.index().listed_after(last).take(count).collect()
    }

    /// Removes an object from the index. [`Store::tidy`] deletes its file.
    pub fn remove(&self, name: ObjectName) {
        self.index().remove(name);
    }

    /// The same for a group, even if its shard is not loaded yet. Returns how many were known.
    pub fn remove_group(&self, group: u64) -> usize {
        self.index().remove_group(group)
    }

    /// Whether jobs are refused after a timeout.
    pub fn is_stalled(&self) -> bool {
        self.faults.lock().is_stalled(self.has_jobs(), Instant::now())
    }

    /// Whether [`Store::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }
}

/// These methods block, and fail as the disk does. All but the first need the [`FolderLock`].
impl Store {
    /// Creates the folder if necessary, and locks it.
    pub fn lock(&self) -> Result<FolderLock, StoreError> {
        self.folder.lock()
    }

    /// `None` if the journal is missing or damaged.
    pub fn read_journal(&self) -> Result<Option<String>, StoreError> {
        self.folder.read_journal().map_err(StoreError::Read)
    }

    /// Replaces the journal of the last process. If that fails, it tries to delete that one, which would
    /// claim to have all removals.
    pub fn begin_journal(&self, text: &str) -> Result<(), StoreError> {
        // On a read-only file system, the deletion fails too.
        self.write_journal(text).inspect_err(|_| drop(self.folder.delete_journal()))
    }

    /// Replaces the journal durably.
    pub fn write_journal(&self, text: &str) -> Result<(), StoreError> {
        // While it is replaced, it exists twice.
        let excess = (text.len() as u64).saturating_sub(USUAL_JOURNAL_BYTES);
        self.index().set_journal_bytes(2 * excess);

        let write = || self.folder.write_journal(text).map_err(StoreError::Write);
        let result = write();
        if result.as_ref().is_err_and(StoreError::is_disk_full) {
            return self.free_disk_space().and_then(|()| write());
        }
        result
    }

    /// Deletes all files of objects, whatever their format.
    pub fn delete_objects(&self) -> Result<(), StoreError> {
        self.folder.delete_objects().map_err(StoreError::Write)
    }

    /// Reads a shard into the index, unless that was done before.
    pub fn load(&self, shard: usize) -> Result<(), StoreError> {
        let _loading = self.loading[shard].lock();
        if self.index().is_loaded(shard) {
            return Ok(());
        }

        for batch in self.folder.list(shard).map_err(StoreError::Read)?.chunks(LOAD_BATCH) {
            let mut index = self.index();
            batch.iter().for_each(|(name, length)| index.add_found(*name, *length));
        }
        self.index().set_loaded(shard);
        Ok(())
    }

    /// The objects with these hashes, the newest first.
    pub fn find(&self, group: u64, variant: u64) -> Result<Vec<ObjectName>, StoreError> {
        self.load(shard_of(group))?;
        Ok(self.find_loaded(group, variant).unwrap_or_default())
    }

    /// Deletes the files of removed objects, and evicts what exceeds the limits.
    pub fn tidy(&self) -> Result<(), StoreError> {
        let shards = self.index().shards_with_removals();
        shards.into_iter().try_for_each(|shard| self.load(shard))?;

        while self.delete_next(Index::exceeds_limits)? {}
        Ok(())
    }

    /// Like [`Store::tidy`], and makes all removals so far durable.
    pub fn sync_deletions(&self) -> Result<(), StoreError> {
        drop(self.deleting.write());
        self.tidy()?;
        drop(self.deleting.write());

        let unsynced = self.unsynced.swap(0, SeqCst);
        let mut shards = (0..SHARDS).filter(|shard| unsynced & (1 << shard) != 0);
        shards.try_for_each(|shard| self.folder.sync(shard)).map_err(|error| {
            self.unsynced.fetch_or(unsynced, SeqCst);
            StoreError::Write(error)
        })
    }

    /// Makes room at the end of an open object, and returns its offset.
    pub(super) fn reserve(&self, name: ObjectName, bytes: u64) -> Result<u64, StoreError> {
        loop {
            if self.is_closed() {
                return Err(StoreError::Gone);
            }

            let _deleting = self.deleting.read();
            let reserved = self.index().reserve(name, bytes);
            match reserved {
                Reserved::At(offset) => return Ok(offset),
                Reserved::AfterDeleting(other) => self.delete(other)?,
                Reserved::NoRoom => return Err(StoreError::NoRoom),
            }
        }
    }

    /// Evicts a part of the store. Otherwise a store that is larger than its file system would keep
    /// its first objects for ever.
    pub(super) fn free_disk_space(&self) -> Result<(), StoreError> {
        (0..SHARDS).try_for_each(|shard| self.load(shard))?;

        let used = self.index().used_bytes;
        let kept = used.saturating_sub(OVERHEAD_BYTES.max(used / FULL_DISK_PARTS));
        while self.delete_next(|index| index.used_bytes > kept)? {}
        Ok(())
    }

    /// Returns false if there is nothing to delete.
    fn delete_next(&self, may_evict: impl Fn(&Index) -> bool) -> Result<bool, StoreError> {
        let _deleting = self.deleting.read();
        let mut index = self.index();
        let may_evict = may_evict(&index);
        let Some(name) = index.next_to_delete(may_evict) else { return Ok(false) };

        drop(index);
        self.delete(name).map(|()| true)
    }

    fn delete(&self, name: ObjectName) -> Result<(), StoreError> {
        if let Err(error) = self.folder.delete(name) {
            self.index().set_undeleted(name);
            return Err(StoreError::Write(error));
        }

        self.unsynced.fetch_or(1 << shard_of(name.group), SeqCst);
        self.index().set_deleted(name);
        Ok(())
    }
}

/// Counts as a job until it is dropped.
struct RunningJob(Arc<Store>);

impl Drop for RunningJob {
    fn drop(&mut self) {
        self.0.jobs.fetch_sub(1, SeqCst);
    }
}
