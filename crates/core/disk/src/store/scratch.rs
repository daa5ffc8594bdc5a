//! Content whose length is not known yet, so that it cannot be an object.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::faults::StoreError;
use super::layout::BLOCK_BYTES;
use super::name::ObjectName;
use super::space::Store;
use crate::threads::STORE_THREADS;

/// All scratch files together may take one of so many parts of the store. They evict objects, although
/// their content may be an endless stream that is never stored.
const STORE_PARTS: u64 = 16;

/// A deleted file that counts towards the size of its store.
#[derive(Debug)]
pub struct ScratchFile {
    store: Arc<Store>,
    name: ObjectName,
    /// `None` only while it is dropped, or if it could not be created.
    file: Option<File>,
    claimed_bytes: AtomicU64,
}

/// These methods block, and fail as the disk does.
impl ScratchFile {
    /// `serial` must be that of no object.
    pub fn create(store: &Arc<Store>, serial: u64) -> Result<Self, StoreError> {
        let name = ObjectName { group: serial, variant: 0, serial };
        store.index().create(name);
        let mut scratch =
            Self { store: Arc::clone(store), name, file: None, claimed_bytes: AtomicU64::new(0) };

        let created = store.folder.create(name);
        store.remove(name);
        scratch.file = Some(created.map_err(StoreError::Write)?);
        store.folder.delete(name).map_err(StoreError::Write)?;
        Ok(scratch)
    }

    /// Returns false if scratch files have no room for so many further bytes. This does not block.
    pub fn claim(&self, bytes: u64) -> bool {
        self.claimed_bytes.fetch_add(bytes, Relaxed);
        let total = self.store.scratch_bytes.fetch_add(bytes, Relaxed) + bytes;
        total <= self.store.max_length() / STORE_PARTS
    }

    /// Adds claimed bytes at its end.
    pub fn append(&self, bytes: &[u8]) -> Result<(), StoreError> {
        let offset = self.store.reserve(self.name, bytes.len() as u64)?;
        self.file()?.write_all_at(bytes, offset).map_err(StoreError::Write)
    }

    /// A block of its content, whose whole length is given.
    pub fn read_block(&self, block: u64, length: u64) -> Result<Vec<u8>, StoreError> {
        let offset = block * BLOCK_BYTES;
        let mut bytes = vec![0; length.saturating_sub(offset).min(BLOCK_BYTES) as usize];
        self.file()?.read_exact_at(&mut bytes, offset).map_err(StoreError::Read)?;
        Ok(bytes)
    }

    fn file(&self) -> Result<&File, StoreError> {
        self.file.as_ref().ok_or(StoreError::Gone)
    }
}

impl Drop for ScratchFile {
    /// Closing a deleted file can block.
    fn drop(&mut self) {
        self.store.scratch_bytes.fetch_sub(*self.claimed_bytes.get_mut(), Relaxed);

        let file = self.file.take();
        let store = Arc::clone(&self.store);
        let name = self.name;

        drop(STORE_THREADS.run_to_end(move || {
            drop(file);
            store.index().close(name);
        }));
    }
}
