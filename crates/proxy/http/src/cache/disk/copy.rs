//! One response on the disk, for as long as anything in memory refers to it.

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Instant;

use evenkeel_cache::{Body, Record, ResponseCache, StoredCopy, Transfers};
use evenkeel_disk::store::{
    BLOCK_BYTES, Object, ObjectName, OpenObject, SmallObject, Store, StoreError,
};
use parking_lot::Mutex;

use super::job::run_on_disk;

/// What a record and the entry in [`Copies`] take besides the head, roughly.
const OVERHEAD_BYTES: usize = 768;

type ReadObject<'r> = dyn Fn() -> Result<(Arc<OpenObject>, Vec<u8>), StoreError> + 'r;

#[derive(Debug)]
pub(crate) struct DiskCopy {
    pub(crate) object: Arc<Object>,
    pub(crate) transfers: Arc<Transfers>,
    record: Mutex<Arc<Record>>,
    created: Instant,
    /// The seconds from then to the last use that the index knows of.
    touched_s: AtomicU64,
    /// It is still being written, and no lookup may find it.
    is_hidden: AtomicBool,
    copies: Arc<Copies>,
}

/// A copy that cannot be evicted while this exists.
#[derive(Debug, Clone)]
pub(crate) struct OpenCopy {
    pub(crate) copy: Arc<DiskCopy>,
    pub(crate) file: Arc<OpenObject>,
}

/// The copies in memory. An object has at most one, so that all its readers share its transfers.
#[derive(Debug, Default)]
pub(super) struct Copies(Mutex<HashMap<ObjectName, Weak<DiskCopy>>>);

impl DiskCopy {
    pub(crate) fn of(body: &Body) -> Option<&Self> {
        (&**body.copy()? as &dyn Any).downcast_ref()
    }

    /// Whether the bytes of this body were on the disk alone, and have been removed.
    pub(crate) fn is_lost(body: &Body) -> bool {
        body.is_in_blocks() && !Self::of(body).is_some_and(|copy| copy.object.exists())
    }

    /// The content, if it is small and the kernel has it in memory.
    pub(crate) fn read_small(&self) -> Option<SmallObject> {
        SmallObject::read(self.object.store(), self.object.name())
    }

    /// Notes a use. The index is locked for that at most once per second.
    pub(crate) fn touch(&self, now: Instant) {
        let seconds = now.saturating_duration_since(self.created).as_secs();
        if self.touched_s.load(Relaxed) < seconds {
            self.touched_s.store(seconds, Relaxed);
            self.object.touch();
        }
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.is_hidden.load(Relaxed)
    }

    pub(crate) fn reveal(&self) {
        self.is_hidden.store(false, Relaxed);
    }

    pub(super) fn record(&self) -> Arc<Record> {
        Arc::clone(&self.record.lock())
    }

    pub(super) fn set_record(&self, record: Record) {
        *self.record.lock() = Arc::new(record);
    }
}

impl StoredCopy for DiskCopy {
    fn discard(&self) {
        self.object.store().remove(self.object.name());
    }

    fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.object.memory_bytes() + self.record().head.capacity()
    }
}

impl Drop for DiskCopy {
    fn drop(&mut self) {
        let name = self.object.name();
        let mut copies = self.copies.0.lock();
        if copies.get(&name).is_some_and(|known| known.strong_count() == 0) {
            copies.remove(&name);
        }
    }
}

impl OpenCopy {
    /// `None` if the body has no copy, or that has been removed.
    pub(crate) fn of(body: &Body) -> Option<Self> {
        let copy: Arc<dyn Any + Send + Sync> = Arc::clone(body.copy()?) as _;
        Self::open(copy.downcast().ok()?)
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        self.copy.object.store()
    }

    /// Writes to its file on a disk thread. The copy outlives the write, even if the caller does not.
    pub(crate) async fn write(
        &self,
        job: impl FnOnce(&OpenObject) -> Result<(), StoreError> + Send + 'static,
    ) -> Option<()> {
        let open = self.clone();
        let write = move || {
            // A closure takes only the fields that it names.
            let Self { file, copy: _copy } = open;
            job(&file)
        };
        run_on_disk(self.store(), write).await
    }

    fn open(copy: Arc<DiskCopy>) -> Option<Self> {
        Some(Self { file: copy.object.open()?, copy })
    }
}

impl Copies {
    /// Adds an object to the store. Lookups find its copy, and so never miss its file.
    pub(super) fn create(
        self: &Arc<Self>,
        cache: &Arc<ResponseCache>,
        record: Record,
        is_hidden: bool,
        create: impl FnOnce(Vec<u8>) -> Option<Arc<OpenObject>>,
    ) -> Option<OpenCopy> {
        let metadata = record.encode();
        let mut copies = self.0.lock();
        let open = self.new_copy(cache, create(metadata)?, record);
        open.copy.is_hidden.store(is_hidden, Relaxed);

        copies.insert(open.copy.object.name(), Arc::downgrade(&open.copy));
        Some(open)
    }

    /// Opens an object of the index. This blocks.
    pub(super) fn open(
        self: &Arc<Self>,
        cache: &Arc<ResponseCache>,
        store: &Arc<Store>,
        name: ObjectName,
    ) -> Result<OpenCopy, StoreError> {
        self.open_with(cache, name, &|| OpenObject::read(store, name))
    }

    /// The same with another way to get the object and its metadata, unless it has a copy already.
    pub(super) fn open_with(
        self: &Arc<Self>,
        cache: &Arc<ResponseCache>,
        name: ObjectName,
        read: &ReadObject<'_>,
    ) -> Result<OpenCopy, StoreError> {
        let known = self.0.lock().get(&name).and_then(Weak::upgrade);
        if let Some(copy) = known {
            return OpenCopy::open(copy).ok_or(StoreError::Gone);
        }

        let (file, metadata) = read()?;
        let Some(record) = Record::decode(&metadata) else {
            file.object().store().remove(name);
            return Err(StoreError::Damaged);
        };

        // Another thread may have read the same file meanwhile.
        let mut copies = self.0.lock();
        if let Some(copy) = copies.get(&name).and_then(Weak::upgrade) {
            drop(copies);
            return OpenCopy::open(copy).ok_or(StoreError::Gone);
        }

        let open = self.new_copy(cache, file, record);
        copies.insert(name, Arc::downgrade(&open.copy));
        Ok(open)
    }

    fn new_copy(
        self: &Arc<Self>,
        cache: &Arc<ResponseCache>,
        file: Arc<OpenObject>,
        record: Record,
    ) -> OpenCopy {
        let copy = DiskCopy {
            object: Arc::clone(file.object()),
            transfers: cache.new_transfers(file.object().length(), BLOCK_BYTES),
            record: Mutex::new(Arc::new(record)),
            created: Instant::now(),
            touched_s: AtomicU64::new(0),
            is_hidden: AtomicBool::new(false),
            copies: Arc::clone(self),
        };
        OpenCopy { copy: Arc::new(copy), file }
    }
}
