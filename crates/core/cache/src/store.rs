//! The store that all workers share.
//!
//! A hit takes the read lock of one shard of the index. Every change also holds the lock of the
//! [fetches](crate::fetches), so that a response cannot be stored between the two halves of a purge, and
//! no fetch begins for a response that has just arrived.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use evenkeel_http1::Head;
use parking_lot::{Mutex, MutexGuard, RwLock};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use crate::body::{Body, BodyWriter};
use crate::disk::transfers::{Evict, Transfers};
use crate::entry::{Entry, NewEntry};
use crate::fetches::{FetchEnd, FetchId, FetchKey, FetchWaiter, Fetches};
use crate::fields::write_selector;
use crate::memory::{Memory, Reservation};
use crate::purge::Purge;
use crate::resource::{Marker, Resource, Variants};
use crate::second_level::{Removal, SecondLevel};
use crate::status::CacheDetail;

/// Few, because all variants of a URL must fit into one.
const SHARDS: usize = 4;
/// The index leaves one of so many parts of the memory to bodies that are being received, and to evicted
/// ones that are still being sent. That is also the limit for one body.
const MEMORY_PARTS: u64 = 8;
/// A 32-bit process has only 2 or 3 GiB of addresses, and aborts when it runs out of them.
const MAX_BYTES_WITH_32_BITS: u64 = 1 << 30;

/// How many bytes of a configured limit the cache may use on this processor.
pub fn usable_memory(configured: u64) -> u64 {
    if usize::BITS == 32 { configured.min(MAX_BYTES_WITH_32_BITS) } else { configured }
}

type Index = Cache<Arc<[u8]>, Arc<Resource>, ByWeight, RandomState>;

#[derive(Debug, Clone)]
struct ByWeight;

impl Weighter<Arc<[u8]>, Arc<Resource>> for ByWeight {
    fn weight(&self, _: &Arc<[u8]>, resource: &Arc<Resource>) -> u64 {
        resource.weight
    }
}

/// The stored responses of all routes.
#[derive(Debug)]
pub struct ResponseCache {
    /// Made for the first response.
    index: OnceLock<Index>,
    fetches: Mutex<Fetches>,
    memory: Arc<Memory>,
    configured_limit: AtomicU64,
    /// See [`ResponseCache::set_available`].
    available: AtomicU64,
    hasher: RandomState,
    second_level: RwLock<Option<Arc<dyn SecondLevel>>>,
    /// The memory of the index of the second level.
    second_index: Reservation,
}

/// What selects a response.
#[derive(Debug, Clone, Copy)]
pub struct RequestKey<'r> {
    /// The client's URL, from [`write_url`](crate::write_url).
    pub url: &'r [u8],
    /// Everything else that must be equal, whatever `Vary` says.
    pub context: &'r [u8],
    /// The request as its target gets it.
    pub head: &'r Head,
}

/// What the store has for a request.
#[derive(Debug, Default)]
pub struct Lookup {
    resource: Option<Arc<Resource>>,
    position: Option<usize>,
}

impl Lookup {
    /// The response, fresh or not.
    pub fn entry(&self) -> Option<&Arc<Entry>> {
        self.entries().get(self.position?)
    }

    /// The `fwd` of `Cache-Status`, if the request is forwarded.
    pub fn miss_kind(&self) -> &'static str {
        match self.position {
            Some(_) => "stale",
            None if self.entries().is_empty() => "uri-miss",
            None if self.entries().iter().all(|entry| entry.varying.is_empty()) => "miss",
            None => "vary-miss",
        }
    }

    fn entries(&self) -> &[Arc<Entry>] {
        self.resource.as_ref().map_or(&[], |resource| &resource.variants.entries)
    }
}

/// What a request has to do after a miss.
#[derive(Debug)]
pub enum FetchRole {
    /// Fetch the response, also for others.
    Fetch(FetchTicket),
    /// Wait for another request.
    Wait(FetchWaiter),
    /// Repeat the lookup, which is outdated.
    Repeat,
}

impl Evict for ResponseCache {
    fn evict(&self, bytes: u64) {
        Self::evict(self, bytes);
    }
}

impl ResponseCache {
    /// An empty store with this much memory.
    pub fn new(limit: u64, hasher: RandomState) -> Self {
        let usable = usable_memory(limit);
        let memory = Arc::new(Memory { limit: usable.into(), ..Memory::default() });
        Self {
            index: OnceLock::new(),
            fetches: Mutex::default(),
            second_level: RwLock::default(),
            second_index: Reservation::new(&memory, 0),
            memory,
            configured_limit: limit.into(),
            available: u64::MAX.into(),
            hasher,
        }
    }

    /// Changes the limit, and evicts what exceeds it.
    pub fn set_limit(&self, limit: u64) {
        self.configured_limit.store(limit, Relaxed);
        self.apply_limits();
    }

    /// Sets how much memory the process can spare for stored responses, and evicts what exceeds it.
    pub fn set_available(&self, bytes: u64) {
        self.available.store(bytes, Relaxed);
        self.apply_limits();
    }

    /// Where responses are kept besides memory.
    pub fn second_level(&self) -> Option<Arc<dyn SecondLevel>> {
        self.second_level.read().clone()
    }

    /// Replaces the second level, which gets all later removals.
    pub fn set_second_level(&self, level: Option<Arc<dyn SecondLevel>>) {
        *self.second_level.write() = level;
        self.set_second_index_bytes(0);
    }

    /// Sets how much of the memory the index of the second level takes, and evicts what no longer fits.
    pub fn set_second_index_bytes(&self, bytes: u64) {
        let _locked = self.lock();
        self.second_index.resize(bytes as usize);
        if let Some(index) = self.index.get() {
            index.set_capacity(self.index_capacity());
        }
    }

    /// Whether the available memory keeps the limit below the configured one.
    pub fn is_restricted(&self) -> bool {
        self.limit() < self.configured_limit.load(Relaxed)
    }

    fn apply_limits(&self) {
        let _locked = self.lock();
        let available = self.available.load(Relaxed);
        let with_transfers = available.saturating_add(available / (MEMORY_PARTS - 1));
        let usable = usable_memory(self.configured_limit.load(Relaxed));
        let limit = with_transfers.min(usable);
        if self.memory.limit.swap(limit, Relaxed) == limit {
            return;
        }

        if let Some(index) = self.index.get() {
            index.set_capacity(self.index_capacity());
        }
    }

    /// The limit of its memory.
    pub fn limit(&self) -> u64 {
        self.memory.limit.load(Relaxed)
    }

    /// The memory in use.
    pub fn used(&self) -> u64 {
        self.memory.used.load(Relaxed)
    }

    /// How many fresh responses were dropped because their URL had too many.
    pub fn dropped_variants(&self) -> u64 {
        self.memory.dropped_variants.load(Relaxed)
    }

    /// The largest body that it takes.
    pub fn max_body_bytes(&self) -> u64 {
        self.limit() / MEMORY_PARTS
    }

    /// Finds the newest response for a request. It allocates nothing if `scratch` has room.
    pub fn lookup(&self, key: RequestKey<'_>, scratch: &mut Vec<u8>) -> Lookup {
        let resource = self.index.get().and_then(|index| index.get(key.url));
        let mut lookup = Lookup { resource, position: None };

        let is_match = |entry: &Arc<Entry>| {
            *entry.context == *key.context && entry.is_selected_by(key.head, scratch)
        };
        lookup.position = lookup.entries().iter().position(is_match);
        lookup
    }

    /// Why the last response to such a request was not stored, if that was recently.
    pub fn last_refusal(
        &self,
        lookup: &Lookup,
        key: RequestKey<'_>,
        now: Instant,
    ) -> Option<CacheDetail> {
        lookup.resource.as_ref()?.variants.marker(self.hasher.hash_one(key.context), now)
    }

    /// Lets the first of all requests for a response fetch it.
    pub fn share_fetch(
        self: &Arc<Self>,
        lookup: &Lookup,
        key: RequestKey<'_>,
        now: Instant,
    ) -> FetchRole {
        // Another variant shows which fields the response will probably depend on.
        let mut selector = Vec::new();
        if let Some(other) = lookup.entries().iter().find(|entry| *entry.context == *key.context) {
            write_selector(&mut selector, &other.varying, key.head);
        }
        let number = self.hasher.hash_one((key.context, selector));
        let fetch_key = FetchKey { url: key.url.into(), number };

        let mut fetches = self.lock();
        if self.peek(key.url).as_ref().map(Arc::as_ptr) != lookup.resource.as_ref().map(Arc::as_ptr)
        {
            return FetchRole::Repeat;
        }
        match fetches.join(&fetch_key) {
            Some(waiter) => FetchRole::Wait(waiter),
            None => FetchRole::Fetch(self.ticket(fetches.begin(fetch_key, Some(now)), key)),
        }
    }

    /// Begins a fetch that no other request waits for.
    pub fn own_fetch(self: &Arc<Self>, key: RequestKey<'_>) -> FetchTicket {
        let begun = self.lock().begin_own(key.url.into());
        self.ticket(begun, key)
    }

    /// The right to store a response in another form later; `None` if it has been removed already.
    pub fn successor(self: &Arc<Self>, entry: &Arc<Entry>, request: &Head) -> Option<FetchTicket> {
        let ticket =
            self.own_fetch(RequestKey { url: &entry.url, context: &entry.context, head: request });
        self.contains(entry).then_some(ticket)
    }

    /// Whether another request waits for this fetch.
    pub fn is_awaited(&self, id: &FetchId) -> bool {
        self.lock().is_awaited(id)
    }

    /// Begins a body of up to `max_bytes`.
    ///
    /// # Errors
    /// Its `length` is too large, or that much memory is not free.
    pub fn new_body(&self, length: Option<u64>, max_bytes: u64) -> Result<BodyWriter, CacheDetail> {
        BodyWriter::new(&self.memory, length, max_bytes, self.max_body_bytes())
    }

    /// A body whose bytes are not kept in memory.
    pub fn new_body_in_blocks(&self, length: u64) -> Arc<Body> {
        Arc::new(Body::in_blocks(length, Reservation::new(&self.memory, 0)))
    }

    /// The transfers of such a body, whose blocks count as memory of this cache.
    pub fn new_transfers(self: &Arc<Self>, length: u64, block_bytes: u64) -> Arc<Transfers> {
        Arc::new(Transfers::new(&self.memory, Arc::<Self>::downgrade(self), length, block_bytes))
    }

    /// Evicts responses of at least so many bytes, if there are that many.
    pub(crate) fn evict(&self, bytes: u64) {
        let Some(index) = self.index.get() else { return };
        let _locked = self.lock();
        index.set_capacity(index.weight().saturating_sub(bytes));
        index.set_capacity(self.index_capacity());
    }

    /// Whether a response is stored. If so, any later removal discards the copy that its body has now.
    pub fn contains(&self, entry: &Arc<Entry>) -> bool {
        let _locked = self.lock();
        let resource = self.peek(&entry.url);
        resource.is_some_and(|own| own.variants.entries.iter().any(|own| Arc::ptr_eq(own, entry)))
    }

    /// Removes the responses of a pool from the second level, and calls `change_keys`, which must make
    /// those in memory unreachable. No response is stored between the two steps.
    pub fn retire_pool(&self, pool: &str, change_keys: impl FnOnce()) {
        let _locked = self.lock();
        if let Some(level) = self.second_level() {
            level.remove(Removal::Pool(pool.to_owned()));
        }
        change_keys();
    }

    /// Accounts for a body that has become complete, or has got a compressed form.
    pub fn update_body(&self, entry: &Arc<Entry>) {
        self.edit(&self.lock(), &entry.url, |variants| variants.remove_superseded(entry));
    }

    /// Removes a response whose body has failed.
    pub fn remove(&self, entry: &Arc<Entry>) {
        self.edit(&self.lock(), &entry.url, |variants| variants.remove(entry));
    }

    /// Removes a response whose body has overflowed, and the one that it was to replace.
    pub fn refuse(&self, entry: &Arc<Entry>, detail: CacheDetail, now: Instant) {
        let marker = self.marker(&entry.context, detail, now);
        self.edit(&self.lock(), &entry.url, |variants| {
            variants.remove_superseded(entry);
            variants.remove(entry);
            variants.mark(marker);
        });
    }

    /// Removes all responses for a URL, and returns their number.
    pub fn invalidate(&self, url: &[u8]) -> usize {
        let mut fetches = self.lock();
        fetches.purge_url(&url.into());

        let copies = self.second_level().map_or(0, |level| level.invalidate(url));
        let removed = self.index.get().and_then(|index| index.remove(url));
        removed.map_or(0, |(_, resource)| resource.variants.entries.len()).max(copies)
    }

    /// Removes responses, and returns their number. It may visit all of them, but locks only for one at
    /// a time. With a second level, it blocks until the purge is durable.
    pub fn purge(&self, purge: &Purge) -> usize {
        let count = match purge.listed_urls() {
            Some(urls) => urls.iter().map(|url| self.invalidate(url)).sum(),
            None => self.search_and_purge(&Arc::new(purge.clone())),
        };

        if let Some(level) = self.second_level() {
            level.flush();
        }
        count
    }

    fn search_and_purge(&self, purge: &Arc<Purge>) -> usize {
        let mut fetches = self.lock();
        fetches.purge(purge);
        if let Some(level) = self.second_level() {
            level.remove(Removal::Purge(Arc::clone(purge)));
        }
        drop(fetches);

        let mut count = 0;
        for (url, resource) in self.index.get().into_iter().flat_map(Index::iter) {
            if purge.covers_url(&url) {
                count += self.invalidate(&url);
            } else if resource.variants.entries.iter().any(|entry| purge.covers_tags(&entry.head)) {
                self.edit(&self.lock(), &url, |variants| {
                    let tagged =
                        variants.entries.extract_if(.., |entry| purge.covers_tags(&entry.head));
                    count += tagged.inspect(|entry| entry.body.discard_copy()).count();
                });
            }
        }
        count
    }

    fn ticket(self: &Arc<Self>, id: FetchId, request: RequestKey<'_>) -> FetchTicket {
        FetchTicket {
            cache: Arc::clone(self),
            id,
            context: request.context.into(),
            has_ended: false,
        }
    }

    fn marker(&self, context: &[u8], detail: CacheDetail, since: Instant) -> Marker {
        Marker { context_hash: self.hasher.hash_one(context), detail, since }
    }

    fn peek(&self, url: &[u8]) -> Option<Arc<Resource>> {
        self.index.get()?.peek(url)
    }

    /// Replaces what is known about a URL by a changed copy.
    fn edit(
        &self,
        _locked: &MutexGuard<'_, Fetches>,
        url: &Arc<[u8]>,
        change: impl FnOnce(&mut Variants),
    ) {
        let mut variants = self.peek(url).map(|old| old.variants.clone()).unwrap_or_default();
        change(&mut variants);

        let index = self.index.get_or_init(|| self.new_index());
        if variants.entries.is_empty() && variants.markers.is_empty() {
            index.remove(&**url);
            return;
        }

        // The index rejects an item that takes nearly all of its shard.
        let max_weight = self.index_capacity() / SHARDS as u64 * 7 / 8;
        let resource = Resource::new(url, variants, max_weight, &self.memory);
        index.insert(Arc::clone(url), Arc::new(resource));
    }

    #[expect(clippy::expect_used, reason = "the options are constant")]
    fn new_index(&self) -> Index {
        let options = OptionsBuilder::new()
            .shards(SHARDS)
            .weight_capacity(self.index_capacity())
            // New responses get a tenth, as in S3-FIFO, so that they last until their second request.
            .hot_allocation(0.9)
            .build()
            .expect("the options are valid");
        Index::with_options(options, ByWeight, self.hasher.clone(), DefaultLifecycle::default())
    }

    fn index_capacity(&self) -> u64 {
        // A cgroup can lower the limit, but responses from the second level still need room.
        let second_index = self.second_index.bytes().min(self.limit() / 2);
        (self.limit() - self.max_body_bytes()).saturating_sub(second_index)
    }

    fn lock(&self) -> MutexGuard<'_, Fetches> {
        self.fetches.lock()
    }
}

/// The right to store one response. If it is dropped instead, the fetch has failed.
#[derive(Debug)]
pub struct FetchTicket {
    cache: Arc<ResponseCache>,
    id: FetchId,
    context: Arc<[u8]>,
    has_ended: bool,
}

impl FetchTicket {
    /// Its identity, for [`ResponseCache::is_awaited`].
    pub fn id(&self) -> FetchId {
        self.id.clone()
    }

    /// Makes the entry for the response to this request.
    pub fn entry(&self, response: NewEntry, request: &Head) -> Arc<Entry> {
        let url = Arc::clone(&self.id.key.url);
        Arc::new(Entry::new(response, url, Arc::clone(&self.context), request, &self.cache.memory))
    }

    /// Stores the response.
    ///
    /// # Errors
    /// It was purged meanwhile.
    pub fn store(mut self, entry: &Arc<Entry>) -> Result<(), CacheDetail> {
        self.has_ended = true;
        let mut fetches = self.cache.lock();
        let fetch = fetches.take(&self.id);
        let fetch =
            fetch.filter(|fetch| !fetch.has_purged_tag(&entry.head)).ok_or(CacheDetail::Purged)?;

        self.cache.edit(&fetches, &self.id.key.url, |variants| {
            if !variants.markers.is_empty() {
                variants.unmark(self.cache.hasher.hash_one(&*self.context));
            }

            variants.entries.insert(0, Arc::clone(entry));
            if entry.body.is_settled() {
                variants.remove_superseded(entry);
            }
        });

        drop(fetches);
        fetch.end(FetchEnd::Changed);
        Ok(())
    }

    /// Records that the response must not be stored, and removes the one that it has `outdated`.
    pub fn refuse(mut self, detail: CacheDetail, outdated: Option<&Arc<Entry>>, now: Instant) {
        self.has_ended = true;
        let marker = self.cache.marker(&self.context, detail, now);
        let mut fetches = self.cache.lock();
        let Some(fetch) = fetches.take(&self.id) else { return };

        self.cache.edit(&fetches, &self.id.key.url, |variants| {
            variants.mark(marker);
            if let Some(entry) = outdated {
                variants.remove(entry);
            }
        });

        drop(fetches);
        fetch.end(FetchEnd::NotStored);
    }

    /// Ends a fetch whose response says nothing about those to other requests. Its waiters start again.
    pub fn withdraw(mut self) {
        self.end(FetchEnd::Changed);
    }

    fn end(&mut self, end: FetchEnd) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }

        let fetch = self.cache.lock().take(&self.id);
        if let Some(fetch) = fetch {
            fetch.end(end);
        }
    }
}

impl Drop for FetchTicket {
    fn drop(&mut self) {
        self.end(FetchEnd::Failed);
    }
}
