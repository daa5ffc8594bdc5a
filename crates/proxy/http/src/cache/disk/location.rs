//! Reads and writes the response for one key.
//!
//! A copy gets its serial number first, and is then confirmed: its response must still be in memory, and
//! its pool must not have been deployed. So a removal either covers that number, or undoes the copy.

use std::borrow::Cow;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Instant, SystemTime};

use evenkeel_cache::{
    Body, DiskKey, Entry, NewEntry, Record, ResponseCache, Sender, StoredCopy, range_validator,
};
use evenkeel_disk::store::{BLOCK_BYTES, ObjectName, OpenObject, SmallObject, StoreError};
use evenkeel_http1::Head;
use evenkeel_net::rt;
use evenkeel_state::Pool;

use super::copy::OpenCopy;
use super::job::{DISK_TIMEOUT, run_on_disk};
use super::level::{DiskLevel, OPEN_POLL_INTERVAL, addresses};
use crate::sources::origin::Dialled;

/// Returns the bytes of the block with this number.
type ReadBlock<'r> = dyn Fn(u64) -> Result<Cow<'r, [u8]>, StoreError> + 'r;

/// Where on the disk the response to a request belongs.
#[derive(Debug, Clone)]
pub(crate) struct DiskLocation {
    pub(crate) level: Arc<DiskLevel>,
    pub(crate) cache: Arc<ResponseCache>,
    pub(crate) key: DiskKey,
    pub(crate) pool: Arc<Pool>,
    /// The pool's content version in the key for memory.
    pub(crate) version: u64,
}

/// A response that has been read from the disk.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) response: NewEntry,
    /// It is cheap to read again, and has not been asked for recently. So it need not displace
    /// anything in memory.
    pub(crate) is_for_one_request: bool,
}

impl DiskLocation {
    /// Whether a new response would be accepted now.
    pub(crate) fn is_writable(&self) -> bool {
        self.level.is_open() && self.level.store.is_writable()
    }

    /// The largest body.
    pub(crate) fn max_length(&self) -> u64 {
        self.level.store.max_length()
    }

    /// Returns false if [`DiskLocation::load`] would find nothing. Waits if the folder is just being opened.
    pub(crate) async fn may_have_response(&self) -> bool {
        let begun = Instant::now();
        while self.level.is_opening() {
            if begun.elapsed() > DISK_TIMEOUT {
                self.level.store.report(StoreError::Slow);
            }
            rt::sleep(OPEN_POLL_INTERVAL).await;
        }

        let store = &self.level.store;
        self.level.is_open() && store.may_have(self.key.url_hash(), self.key.context_hash())
    }

    /// The newest response for a request. A small body is read into memory.
    pub(crate) async fn load(&self, request: &Head, max_bytes: u64) -> Option<Loaded> {
        let location = self.clone();
        let request = request.clone();
        let read = move || location.read(&request, max_bytes);

        let response = run_on_disk(&self.level.store, read).await??;
        Some(Loaded { response, is_for_one_request: false })
    }

    /// The same without a disk thread. `None` unless the response is small, and the kernel has it in memory.
    pub(crate) fn load_small(&self, request: &Head, max_bytes: u64) -> Option<Loaded> {
        let DiskLevel { store, copies, .. } = &*self.level;
        for name in store.find_loaded(self.key.url_hash(), self.key.context_hash())? {
            let small = SmallObject::read(store, name)?;
            let open = copies.open_with(&self.cache, name, &|| small.open(store)).ok()?;
            if !self.check_copy(&open, request).ok()? {
                continue;
            }

            let body = self.new_body(&open, max_bytes, &|_| Ok(small.content().into())).ok()?;
            let is_for_one_request = !body.is_in_blocks() && !self.level.is_second_read(name);
            return Some(Loaded { response: self.new_response(&open, body)?, is_for_one_request });
        }
        None
    }

    /// Gives a new response a copy without any blocks. [`DiskLocation::confirm`] must follow.
    pub(crate) fn create(&self, entry: &Entry) -> Option<OpenCopy> {
        self.create_copy(entry, false)
    }

    /// The same for a copy that lookups skip until it is revealed.
    pub(crate) fn create_hidden(&self, entry: &Entry) -> Option<OpenCopy> {
        self.create_copy(entry, true)
    }

    fn create_copy(&self, entry: &Entry, is_hidden: bool) -> Option<OpenCopy> {
        let length = entry.body.length()?;
        let serial = self.next_serial()?;
        let name =
            ObjectName { group: self.key.url_hash(), variant: self.key.context_hash(), serial };

        let create = |metadata| OpenObject::create(&self.level.store, name, length, metadata);
        let open =
            self.level.copies.create(&self.cache, self.record(entry, serial), is_hidden, create)?;
        entry.body.set_copy(Arc::clone(&open.copy) as _);
        Some(open)
    }

    /// Discards the copy, and returns false, if its response has been removed or deployed away.
    pub(crate) fn confirm(&self, entry: &Arc<Entry>, open: &OpenCopy) -> bool {
        let is_current =
            self.cache.contains(entry) && self.pool.live.content_version.get() == self.version;
        if !is_current {
            open.copy.discard();
        }
        is_current
    }

    /// Writes a response that is complete in memory, in the background.
    pub(crate) fn save(&self, entry: &Arc<Entry>) {
        if entry.body.complete().is_none() || entry.body.copy().is_some() {
            return;
        }
        let Some(open) = self.create(entry).filter(|open| self.confirm(entry, open)) else {
            return;
        };

        // The copy adds to the weight of the response.
        self.cache.update_body(entry);

        let body = Arc::clone(&entry.body);
        drop(self.level.store.spawn(move || {
            let written = write_blocks(&open.file, body.complete().unwrap_or_default());
            written.inspect_err(|_| open.copy.discard())
        }));
    }

    /// Writes the new head and lifetime of a response that its target has confirmed.
    pub(crate) fn renew(&self, entry: &Arc<Entry>) {
        // Each use of such a response needs a validation, also with its old record.
        if entry.freshness.lifetime().is_zero() || !self.is_writable() {
            return;
        }

        let Some(open) = OpenCopy::of(&entry.body) else { return self.save(entry) };
        let Some(serial) = self.next_serial() else { return };

        // A file whose record has no sender may have no room for one.
        let mut record = self.record(entry, serial);
        record.sender.clone_from(&open.copy.record().sender);
        open.copy.set_record(record);

        let write = move || open.file.write_metadata(open.copy.record().encode());
        drop(self.level.store.spawn(write));
    }

    pub(super) fn next_serial(&self) -> Option<u64> {
        let name = self.pool.name().as_str();
        self.level.with_journal(|journal| journal.next_serial(name, || addresses(&self.pool)))
    }

    fn record(&self, entry: &Entry, serial: u64) -> Record {
        let pool = self.pool.name().as_str();
        Record::new(entry, &self.key, pool, serial, Instant::now(), SystemTime::now())
    }

    /// This blocks.
    fn read(&self, request: &Head, max_bytes: u64) -> Result<Option<NewEntry>, StoreError> {
        let DiskLevel { store, copies, .. } = &*self.level;
        for name in store.find(self.key.url_hash(), self.key.context_hash())? {
            let open = match copies.open(&self.cache, store, name) {
                Err(StoreError::Gone) => continue,
                opened => opened?,
            };

            if !self.check_copy(&open, request)? {
                continue;
            }

            let read_block = |block| open.file.read_block(block).map(Cow::Owned);
            let body = self.new_body(&open, max_bytes, &read_block)?;
            return Ok(self.new_response(&open, body));
        }
        Ok(None)
    }

    /// Returns true if a copy is the response to this request. A copy that no request can use is discarded.
    fn check_copy(&self, open: &OpenCopy, request: &Head) -> Result<bool, StoreError> {
        if !self.level.is_valid(&open.copy)? {
            open.copy.discard();
            return Ok(false);
        }

        let record = open.copy.record();
        if open.copy.is_hidden() || !record.is_for(&self.key, request) {
            return Ok(false);
        }

        // Without a validator, the missing blocks can never be added.
        let is_usable = open.copy.object.is_complete() || range_validator(&record.head).is_some();
        if !is_usable {
            open.copy.discard();
        }
        Ok(is_usable)
    }

    /// A body in memory if it is complete and fits there, and otherwise one in blocks.
    fn new_body(
        &self,
        open: &OpenCopy,
        max_bytes: u64,
        read_block: &ReadBlock<'_>,
    ) -> Result<Arc<Body>, StoreError> {
        let object = &open.copy.object;
        let writer = self.cache.new_body(Some(object.length()), max_bytes.min(BLOCK_BYTES));
        let Some(mut writer) = writer.ok().filter(|_| object.is_complete()) else {
            return Ok(self.cache.new_body_in_blocks(object.length()));
        };

        // The writer has room for the whole body, so it does not wait.
        let bytes = read_block(0)?;
        let _ = writer.poll_write(&mut Context::from_waker(Waker::noop()), &bytes);
        writer.finish(Ok(()));
        Ok(Arc::clone(writer.body()))
    }

    /// `None` if the copy has been removed meanwhile.
    fn new_response(&self, open: &OpenCopy, body: Arc<Body>) -> Option<NewEntry> {
        let object = &open.copy.object;
        let record = open.copy.record();
        body.set_copy(Arc::clone(&open.copy) as _);
        object.touch();

        let mut freshness = record.freshness(Instant::now(), SystemTime::now());
        if self.level.with_journal(|journal| journal.needs_validation(&record)) != Some(false) {
            freshness = freshness.needing_validation();
        }

        let sender = record.sender.clone().unwrap_or_else(|| Arc::new(any_sender(&self.pool)));
        let response = NewEntry { head: record.head.clone(), body, freshness, sender };
        object.exists().then_some(response)
    }
}

/// Stands for the sender of a record that names none, which may be any target of the pool.
fn any_sender(pool: &Pool) -> Sender {
    let all = || pool.targets.iter().map(|target| Dialled::of(target));
    Sender {
        id: None,
        names: all().flat_map(|dialled| dialled.names).cloned().collect(),
        addresses: all().flat_map(|dialled| dialled.addresses).copied().collect(),
    }
}

fn write_blocks(file: &OpenObject, bytes: &[u8]) -> Result<(), StoreError> {
    if bytes.is_empty() {
        return file.write_block(0, bytes);
    }

    let mut blocks = (0..).zip(bytes.chunks(BLOCK_BYTES as usize));
    blocks.try_for_each(|(number, block)| file.write_block(number, block))
}
