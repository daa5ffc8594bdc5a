//! The thread that opens the folder, loads its index, deletes files, and closes the folder again.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use evenkeel_cache::{Journal, usable_memory};
use evenkeel_disk::store::{FolderLock, ObjectName, SHARDS, StoreError};
use evenkeel_state::{Limit, Registry, uptime};

use super::level::{DiskLevel, OPEN_POLL_INTERVAL, Phase, addresses};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the old process of an upgrade may keep the folder before that is reported.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// For so long, the index loads before the first lookup. A small cache is then complete.
const EAGER_LOAD_TIME: Duration = Duration::from_millis(250);
/// How long writes in progress may take when the folder is closed, before and after new blocks are refused.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(750);
/// After a reboot, the container that contributes a pool may start this much later than the process.
const POOL_TIMEOUT: Duration = Duration::from_mins(10);
const SWEEP_BATCH: usize = 64;
/// After a search of all files, the next one waits so many times as long as that has taken.
const SWEEP_REST_FACTOR: u32 = 10;

/// Gives the cache of a registry a second level in a folder, until it is closed or dropped.
#[derive(Debug)]
pub struct DiskCache {
    level: Arc<DiskLevel>,
    control: Arc<Control>,
    thread: JoinHandle<()>,
}

/// What has happened before a [`DiskCache`] opens its folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStart {
    /// The process has started, and no purge can have passed it by.
    Alone,
    /// The old process of an upgrade passes the folder on, if it has that.
    Upgrade,
    /// Other nodes, or this process, may have applied purges without the folder.
    MissedPurges,
}

#[derive(Debug, Default)]
struct Control {
    has_tried: OnceLock<()>,
    /// Set to end the thread: true if the folder has got all removals.
    stop: OnceLock<bool>,
}

impl DiskCache {
    /// Returns at once. The folder is opened in the background, with further tries if that fails.
    ///
    /// # Errors
    /// No thread can be started.
    pub fn start(
        registry: &Arc<Registry>,
        folder: PathBuf,
        size: u64,
        start: DiskStart,
    ) -> io::Result<Self> {
        let level = DiskLevel::new(folder);
        let control = Arc::<Control>::default();
        set_limits(&level, registry, size);

        let folder_thread = FolderThread {
            level: Arc::clone(&level),
            registry: Arc::clone(registry),
            control: Arc::clone(&control),
            has_lost_journal: false,
            next_shard: 0,
            sweep: None,
            next_sweep: Instant::now(),
        };
        let work = evenkeel_telemetry::log::inherit(move || folder_thread.run(start));
        let thread = thread::Builder::new().name("cache".into()).spawn(work)?;

        level.folder_thread.get_or_init(|| thread.thread().clone());
        registry.cache().set_second_level(Some(Arc::clone(&level) as _));
        Ok(Self { level, control, thread })
    }

    /// Whether the first try to open the folder has ended.
    pub fn has_tried(&self) -> bool {
        self.control.has_tried.get().is_some()
    }

    /// Applies a new size, and the present `cache.memory`.
    pub fn resize(&self, registry: &Registry, size: u64) {
        set_limits(&self.level, registry, size);
        self.thread.thread().unpark();
    }

    /// Begins to leave the folder to the next process. If it is dropped without this call, that process
    /// validates all responses.
    pub fn close(&self) {
        self.stop(true);
    }

    /// Whether the folder is free for another process.
    pub fn is_closed(&self) -> bool {
        self.thread.is_finished()
    }

    fn stop(&self, has_all_removals: bool) {
        self.control.stop.get_or_init(|| has_all_removals);
        self.thread.thread().unpark();
    }
}

impl Drop for DiskCache {
    fn drop(&mut self) {
        self.stop(false);
    }
}

/// The index may take half of the cache's memory.
fn set_limits(level: &DiskLevel, registry: &Registry, size: u64) {
    let memory = usable_memory(registry.snapshot().config.cache.memory);
    level.store.set_limits(size, memory / 2);
}

struct FolderThread {
    level: Arc<DiskLevel>,
    registry: Arc<Registry>,
    control: Arc<Control>,
    has_lost_journal: bool,
    next_shard: usize,
    sweep: Option<Sweep>,
    next_sweep: Instant,
}

/// A search for the files that removals up to a serial number cover.
struct Sweep {
    serial: u64,
    last: ObjectName,
    begun: Instant,
}

impl FolderThread {
    fn run(mut self, start: DiskStart) {
        let Some(_lock) = self.open_with_retries(start) else {
            if self.level.has_early_removals() {
                tracing::warn!(
                    "the folder of the cache has missed purges; repeat them once it can be used"
                );
            }
            self.level.close();
            return;
        };

        while self.control.stop.get().is_none() {
            match self.step() {
                Ok(true) => {}
                Ok(false) => thread::park_timeout(TICK_INTERVAL),
                Err(error) => {
                    self.level.store.report(error);
                    thread::park_timeout(TICK_INTERVAL);
                }
            }
        }

        if let Err(error) = self.close() {
            tracing::warn!(%error, "the folder of the cache was not closed, so the next start validates its responses");
        }
    }

    /// `None` if the thread is to end first.
    fn open_with_retries(&mut self, mut start: DiskStart) -> Option<FolderLock> {
        let store = Arc::clone(&self.level.store);
        let begun = Instant::now();

        while self.control.stop.get().is_none() {
            let is_first = self.control.has_tried.get().is_none();
            let opened = store.lock().and_then(|lock| {
                // An old process that has no lock has applied its purges only to memory.
                if is_first && start == DiskStart::Upgrade {
                    start = DiskStart::MissedPurges;
                }
                self.open(start).map(|()| lock)
            });

            let awaits_handover = start == DiskStart::Upgrade && begun.elapsed() < HANDOVER_TIMEOUT;
            let pause = match opened {
                Ok(lock) => {
                    store.clear_faults();
                    if self.has_lost_journal {
                        store.report(StoreError::JournalLost);
                    }

                    self.control.has_tried.get_or_init(|| ());
                    return Some(lock);
                }
                Err(StoreError::Locked) if awaits_handover => OPEN_POLL_INTERVAL,
                Err(error) => {
                    store.report(error);
                    TICK_INTERVAL
                }
            };

            self.control.has_tried.get_or_init(|| ());
            thread::park_timeout(pause);
        }
        None
    }

    fn open(&mut self, start: DiskStart) -> Result<(), StoreError> {
        let store = Arc::clone(&self.level.store);
        let mut journal = match store.read_journal()?.as_deref().map(Journal::decode) {
            Some(Some(stored)) => stored,
            // The journal is intact, but of another version, and so are the objects.
            Some(None) => store.delete_objects().map(|()| Journal::default())?,
            None => self.recover_journal()?,
        };
        journal.begin(start == DiskStart::MissedPurges);
        store.begin_journal(&journal.encode(false))?;
        self.update_pools(&mut journal);

        // A later step reports a failure.
        let begun = Instant::now();
        while begun.elapsed() < EAGER_LOAD_TIME && self.load_next_shard().unwrap_or(false) {}

        let mut phase = self.level.phase.lock();
        if let Phase::Opening(early) = &mut *phase {
            early.drain(..).for_each(|removal| journal.remove(removal));
        }
        *phase = Phase::Open(journal);
        Ok(())
    }

    /// Makes a journal for the objects that the folder has.
    fn recover_journal(&mut self) -> Result<Journal, StoreError> {
        let store = Arc::clone(&self.level.store);
        for shard in 0..SHARDS {
            store.load(shard)?;

            // With a fault, requests do not wait for the folder to be opened.
            if !self.has_lost_journal && store.usage().objects > 0 {
                self.has_lost_journal = true;
                store.report(StoreError::JournalLost);
            }
        }
        if !self.has_lost_journal {
            return Ok(Journal::default());
        }

        let serial = self.find_highest_serial()?;
        let snapshot = self.registry.snapshot();
        let pools = snapshot.pools.values().map(|pool| (pool.name().to_string(), addresses(pool)));
        Ok(Journal::recover(serial, pools.collect()))
    }

    /// Reads every record, since a validation gives a response a higher number than its file has.
    fn find_highest_serial(&self) -> Result<u64, StoreError> {
        let DiskLevel { store, copies, .. } = &*self.level;
        let mut highest = 0;
        let mut last = ObjectName::default();

        while let Some(name) = store.list_after(last, 1).pop() {
            if self.control.stop.get().is_some() {
                return Err(StoreError::Gone);
            }

            match copies.open(self.registry.cache(), store, name) {
                Ok(open) => highest = highest.max(open.copy.record().validated),
                Err(StoreError::Gone | StoreError::Damaged) => {}
                Err(error) => return Err(error),
            }
            last = name;
        }
        Ok(highest)
    }

    /// Returns true if more work is due at once.
    fn step(&mut self) -> Result<bool, StoreError> {
        self.level.with_journal(|journal| self.update_pools(journal));
        let usage = self.level.store.usage();
        self.registry.cache().set_second_index_bytes(usage.index_bytes);

        if usage.is_index_full {
            self.registry.limits().report(Limit::CacheIndex, "");
        }
        if self.level.with_journal(Journal::take_overflow) == Some(true) {
            self.registry.limits().report(Limit::CachePurges, "");
        }

        let written = self.level.write_journal();
        self.level.store.tidy()?;
        written?;

        Ok(self.load_next_shard()? || self.sweep_next_files()?)
    }

    fn update_pools(&self, journal: &mut Journal) {
        let snapshot = self.registry.snapshot();
        let has_sources = snapshot.base.docker.is_some() || snapshot.base.kubernetes.is_some();
        let awaits_pools = has_sources && uptime() < POOL_TIMEOUT;

        for name in journal.pools() {
            let pool = snapshot.pools.get(name.as_str());
            if pool.is_none() && awaits_pools {
                continue;
            }
            journal.update_pool(&name, pool.map(|pool| addresses(pool)));
        }
    }

    /// Returns false if all are loaded.
    fn load_next_shard(&mut self) -> Result<bool, StoreError> {
        if self.next_shard == SHARDS {
            return Ok(false);
        }

        self.level.store.load(self.next_shard)?;
        self.next_shard += 1;
        Ok(true)
    }

    /// Returns false if no search is due.
    fn sweep_next_files(&mut self) -> Result<bool, StoreError> {
        let level = &self.level;
        let now = Instant::now();
        if self.sweep.is_none() && now >= self.next_sweep {
            let serial = level.with_journal(|journal| journal.unswept()).flatten();
            self.sweep =
                serial.map(|serial| Sweep { serial, last: ObjectName::default(), begun: now });
        }
        let Some(sweep) = &mut self.sweep else { return Ok(false) };

        let names = level.store.list_after(sweep.last, SWEEP_BATCH);
        for name in names.iter().copied().filter(|name| name.serial < sweep.serial) {
            match level.copies.open(self.registry.cache(), &level.store, name) {
                Ok(open) if level.is_valid(&open.copy)? => {}
                Ok(_) | Err(StoreError::Gone) => level.store.remove(name),
                Err(error) => return Err(error),
            }
        }

        if let Some(last) = names.last() {
            sweep.last = *last;
            return Ok(true);
        }

        level.store.sync_deletions()?;
        level.with_journal(|journal| journal.set_swept(sweep.serial));
        self.next_sweep = now + sweep.begun.elapsed() * SWEEP_REST_FACTOR;
        self.sweep = None;
        Ok(true)
    }

    fn close(&self) -> Result<(), StoreError> {
        let store = &self.level.store;
        let Some(mut journal) = self.level.close() else { return Ok(()) };
        self.update_pools(&mut journal);

        self.wait_for_jobs();
        store.close();
        self.wait_for_jobs();

        let deleted = store.sync_deletions();
        let is_closed = deleted.is_ok() && self.control.stop.get() == Some(&true);
        store.write_journal(&journal.encode(is_closed)).and(deleted)
    }

    fn wait_for_jobs(&self) {
        let begun = Instant::now();
        while self.level.store.has_jobs() && begun.elapsed() < CLOSE_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
