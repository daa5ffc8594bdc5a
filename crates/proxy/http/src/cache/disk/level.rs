//! The store and the journal of one folder.

use std::any::Any;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

use evenkeel_cache::{DiskKey, DiskUsage, Journal, Removal, ResponseCache, SecondLevel};
use evenkeel_disk::store::{ObjectName, Store, StoreError};
use evenkeel_state::Pool;
use parking_lot::Mutex;

use super::copy::{Copies, DiskCopy};
use super::job::DISK_TIMEOUT;

/// How often those who wait for the folder to be opened look again.
pub(crate) const OPEN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A second read counts as such for about this many reads of other objects.
const RECENT_READS: u64 = 4096;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// After so long without a removal, the journal says that all are on the disk.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// After more removals before the folder is open, every response is validated instead.
const MAX_EARLY_REMOVALS: usize = 1024;

#[derive(Debug)]
pub(crate) struct DiskLevel {
    pub(super) store: Arc<Store>,
    pub(super) copies: Arc<Copies>,
    pub(super) phase: Mutex<Phase>,
    /// Held while the journal is written.
    writing: Mutex<WrittenJournal>,
    /// `None`: nothing was removed since the folder was opened.
    last_removal: Mutex<Option<Instant>>,
    pub(super) folder_thread: OnceLock<Thread>,
    hits: AtomicU64,
    /// The serial numbers of objects that workers have read once. Each has one possible place.
    recent_reads: Box<[AtomicU64]>,
    this: Weak<Self>,
}

#[derive(Debug, Default)]
struct WrittenJournal {
    has_failed: bool,
    /// It says that all removals are on the disk.
    is_closed: bool,
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The journal has not been read yet, so removals wait here.
    Opening(Vec<Removal>),
    Open(Journal),
    Closed,
}

impl DiskLevel {
    pub(super) fn new(folder: PathBuf) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            store: Store::new(folder),
            copies: Arc::default(),
            phase: Mutex::new(Phase::Opening(Vec::new())),
            writing: Mutex::default(),
            last_removal: Mutex::default(),
            folder_thread: OnceLock::new(),
            hits: AtomicU64::new(0),
            recent_reads: (0..RECENT_READS).map(|_| AtomicU64::new(0)).collect(),
            this: Weak::clone(this),
        })
    }

    /// `None` without `[cache.disk]`.
    pub(crate) fn of(cache: &ResponseCache) -> Option<Arc<Self>> {
        let level: Arc<dyn Any + Send + Sync> = cache.second_level()?;
        level.downcast().ok()
    }

    pub(crate) fn count_hit(&self) {
        self.hits.fetch_add(1, Relaxed);
    }

    /// Notes a read of this object, and returns true if it has had another one recently.
    pub(super) fn is_second_read(&self, name: ObjectName) -> bool {
        let place = &self.recent_reads[(name.serial % RECENT_READS) as usize];
        let is_second = place.load(Relaxed) == name.serial;

        place.store(if is_second { 0 } else { name.serial }, Relaxed);
        is_second
    }

    /// `None` unless the folder is open.
    pub(super) fn with_journal<T>(&self, work: impl FnOnce(&mut Journal) -> T) -> Option<T> {
        if let Phase::Open(journal) = &mut *self.phase.lock() { Some(work(journal)) } else { None }
    }

    pub(super) fn is_open(&self) -> bool {
        self.with_journal(|_| ()).is_some()
    }

    /// Whether the folder is about to be opened, as it is just after an upgrade.
    pub(super) fn is_opening(&self) -> bool {
        let is_opening = matches!(*self.phase.lock(), Phase::Opening(_));
        is_opening && self.store.usage().fault.is_none()
    }

    /// Whether removals wait for the folder to be opened.
    pub(super) fn has_early_removals(&self) -> bool {
        matches!(&*self.phase.lock(), Phase::Opening(early) if !early.is_empty())
    }

    /// Whether no removal covers a response.
    pub(super) fn is_valid(&self, copy: &DiskCopy) -> Result<bool, StoreError> {
        let record = copy.record();
        let serial = copy.object.name().serial;

        let purges = self.with_journal(|journal| journal.purges_for(&record, serial));
        Ok(purges.ok_or(StoreError::Gone)?.is_some_and(|purges| !purges.cover(&record)))
    }

    /// Writes the journal if it has changed. It counts as closed while nothing is being removed, so that a
    /// kill at such a time costs no validations. This blocks.
    pub(super) fn write_journal(&self) -> Result<(), StoreError> {
        let mut written = self.writing.lock();
        let is_quiet = self.last_removal.lock().is_none_or(|at| at.elapsed() >= QUIET_TIME);
        let is_closed = is_quiet
            && (written.is_closed
                || self.store.usage().is_loaded && self.store.sync_deletions().is_ok());

        let is_outdated = written.has_failed || is_closed != written.is_closed;
        let changed =
            self.with_journal(|own| (own.take_changes() || is_outdated).then(|| own.clone()));
        let Some(journal) = changed.flatten() else { return Ok(()) };

        let text = journal.encode(is_closed);
        let result = if written.is_closed && !is_closed {
            // If this fails, the journal that says `closed` is deleted.
            self.store.begin_journal(&text)
        } else {
            self.store.write_journal(&text)
        };
        written.has_failed = result.is_err();
        written.is_closed = is_closed || written.is_closed && written.has_failed;
        result
    }

    /// Ends all lookups and writes of the journal, and returns that.
    pub(super) fn close(&self) -> Option<Journal> {
        let _writing = self.writing.lock();
        match std::mem::replace(&mut *self.phase.lock(), Phase::Closed) {
            Phase::Open(journal) => Some(journal),
            Phase::Opening(_) | Phase::Closed => None,
        }
    }

    fn wake_folder_thread(&self) {
        if let Some(thread) = self.folder_thread.get() {
            thread.unpark();
        }
    }
}

impl SecondLevel for DiskLevel {
    fn invalidate(&self, url: &[u8]) -> usize {
        let count = self.store.remove_group(DiskKey::hash_of_url(url));
        if count > 0 {
            *self.last_removal.lock() = Some(Instant::now());
            self.wake_folder_thread();
        }
        count
    }

    fn remove(&self, removal: Removal) {
        *self.last_removal.lock() = Some(Instant::now());
        match &mut *self.phase.lock() {
            Phase::Opening(early) if early.len() < MAX_EARLY_REMOVALS => early.push(removal),
            Phase::Opening(early) if matches!(early.last(), Some(Removal::Unknown)) => {}
            Phase::Opening(early) => early.push(Removal::Unknown),
            Phase::Open(journal) => journal.remove(removal),
            Phase::Closed => {}
        }
        self.wake_folder_thread();
    }

    /// The work is left to another thread, so that a hung disk cannot hold up later purges.
    fn flush(&self) {
        let begun = Instant::now();
        while self.is_opening() && begun.elapsed() < DISK_TIMEOUT {
            std::thread::sleep(OPEN_POLL_INTERVAL);
        }
        let Some(this) = self.this.upgrade().filter(|_| self.is_open()) else { return };

        let (done, result) = sync_channel(1);
        drop(self.store.spawn(move || {
            let written = this.write_journal();
            let deleted = if this.is_open() { this.store.sync_deletions() } else { Ok(()) };

            let _ = done.send(());
            written.and(deleted)
        }));

        if result.recv_timeout(FLUSH_TIMEOUT).is_err() {
            self.store.report(StoreError::Slow);
        }
    }

    fn usage(&self) -> DiskUsage {
        let usage = self.store.usage();
        DiskUsage {
            bytes: usage.bytes,
            responses: usage.objects,
            hits: self.hits.load(Relaxed),
            evictions: usage.evictions,
            errors: usage.errors,
            is_loading: !usage.is_loaded || !self.is_open(),
            fault: usage.fault.map(|error| error.to_string()),
        }
    }
}

/// The targets by which the journal recognises the application of a pool.
pub(super) fn addresses(pool: &Pool) -> BTreeSet<String> {
    pool.config.targets.iter().map(|target| target.address.to_string()).collect()
}
